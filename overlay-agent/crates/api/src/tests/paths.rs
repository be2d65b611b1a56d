//! Methods, paths and queries are public: an `overlay` of another version uses them, too.

use crate::{
    Call, fake,
    types::{
        AttachRequest, Audit, BackupOptions, Diagnose, Drain, GetGossipKeys, GetJoinToken,
        GetNetwork, GetNode, GetRootCa, GetService, GetStats, GetStatus, GetTraffic, ListEndpoints,
        ListNetworks, ListNodeEndpoints, ListNodes, ListServices, ListTasks, NetworkConnect,
        NetworkCreate, NetworkPrune, NetworkRemove, NodeRemove, NodeUpdate, RotateGossipKeys,
        RotateJoinToken, RotateRootCa, ServiceCreate, ServiceRemove, ServiceUpdate, SwarmInit,
        SwarmJoin, SwarmLeave, SwarmRelocate, SwarmRestore, SwarmUpdate, TaskAttach,
    },
};

fn line<C: Call>(mut call: C) -> String {
    fake::line(&mut call)
}

/// A request with a body, or with nothing but a name.
fn plain<C: Call>() -> String {
    format!("{} {}", C::METHOD, C::PATH)
}

#[test]
fn queries_have_what_is_chosen() {
    let name = || "a/b".to_owned();
    let inspect = |verbose| GetNetwork {
        name: name(),
        verbose,
    };
    let drain = |network: Option<&str>| Drain {
        name: name(),
        network: network.map(str::to_owned),
        inode: None,
    };
    let remove = |force| NodeRemove {
        name: name(),
        force,
    };
    for (line, expected) in [
        (line(GetStatus { verbose: false }), "GET /status"),
        (
            line(GetStatus { verbose: true }),
            "GET /status?verbose=true",
        ),
        (line(drain(None)), "POST /endpoints/a%2Fb/drain"),
        (
            line(drain(Some("c d"))),
            "POST /endpoints/a%2Fb/drain?network=c%20d",
        ),
        (
            line(super::detach("a", Some("b"))),
            "DELETE /endpoints/a?network=b",
        ),
        (line(inspect(false)), "GET /networks/a%2Fb"),
        (line(inspect(true)), "GET /networks/a%2Fb?verbose=true"),
        (
            line(super::explain("a", "b", None)),
            "GET /explain?destination=b&source=a",
        ),
        (line(remove(false)), "DELETE /nodes/a%2Fb"),
        (line(remove(true)), "DELETE /nodes/a%2Fb?force=true"),
        (line(SwarmLeave { force: false }), "POST /swarm/leave"),
        (
            line(SwarmLeave { force: true }),
            "POST /swarm/leave?force=true",
        ),
        (
            line(BackupOptions { force: true }),
            "GET /swarm/backup?force=true",
        ),
        (line(NetworkPrune {}), "POST /prune"),
        (
            line(SwarmUpdate {
                key_rotation_s: Some(600),
                ..SwarmUpdate::default()
            }),
            "POST /swarm/update {key_rotation_s:600}",
        ),
    ] {
        assert_eq!(line, expected);
    }
}

#[test]
fn every_request_has_its_path() {
    for (line, expected) in [
        (plain::<ListEndpoints>(), "GET /endpoints"),
        (plain::<AttachRequest>(), "POST /endpoints"),
        (plain::<ListNetworks>(), "GET /networks"),
        (plain::<NetworkCreate>(), "POST /networks"),
        (plain::<NetworkRemove>(), "DELETE /networks/{name}"),
        (plain::<NetworkConnect>(), "POST /networks/{name}/endpoints"),
        (plain::<GetStats>(), "GET /stats"),
        (plain::<GetTraffic>(), "GET /traffic"),
        (plain::<Diagnose>(), "GET /doctor"),
        (plain::<Audit>(), "POST /audit"),
        (plain::<SwarmInit>(), "POST /swarm/init"),
        (plain::<SwarmJoin>(), "POST /swarm/join"),
        (plain::<SwarmRelocate>(), "POST /swarm/relocate"),
        (plain::<SwarmRestore>(), "POST /swarm/restore"),
        (plain::<GetJoinToken>(), "GET /swarm/join-token/{name}"),
        (plain::<RotateJoinToken>(), "POST /swarm/join-token/{name}"),
        (plain::<GetRootCa>(), "GET /swarm/ca"),
        (plain::<RotateRootCa>(), "POST /swarm/ca"),
        (plain::<GetGossipKeys>(), "GET /swarm/keys"),
        (plain::<RotateGossipKeys>(), "POST /swarm/keys"),
        (plain::<ListNodes>(), "GET /nodes"),
        (plain::<GetNode>(), "GET /nodes/{name}"),
        (plain::<NodeUpdate>(), "POST /nodes/{name}"),
        (plain::<ListNodeEndpoints>(), "GET /nodes/{name}/endpoints"),
        (plain::<ListServices>(), "GET /services"),
        (plain::<ServiceCreate>(), "POST /services"),
        (plain::<GetService>(), "GET /services/{name}"),
        (plain::<ServiceUpdate>(), "POST /services/{name}"),
        (plain::<ServiceRemove>(), "DELETE /services/{name}"),
        (plain::<ListTasks>(), "GET /services/{name}/tasks"),
        (plain::<TaskAttach>(), "POST /services/{name}/tasks"),
    ] {
        assert_eq!(line, expected);
    }
}
