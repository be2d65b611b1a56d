//! Every route of the managers' port, called by every kind of caller, against running agents.

#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "most callers are treated alike"
)]

mod rows;

use std::{
    collections::BTreeSet,
    fs,
    net::IpAddr,
    time::{Duration, UNIX_EPOCH},
};

use overlay_cluster::{
    pki::{Authority, LIFETIME, SecretKey, identity_in_pem},
    server::Path,
};
use overlay_model::{NodeId, Role};
use overlay_tests::{
    Swarm, process,
    swarm::{self, AGREED, await_reply, text},
    traffic::Flood,
};
use serde_json::{Value, json};

use self::rows::{Body, Row, expected};
use crate::advice::{eventually, overlay};

const NAMES: [&str; 6] = ["leader", "manager", "victim", "worker", "removed", "other"];
const LEADER: usize = 0;
const MANAGER: usize = 1;
const VICTIM: usize = 2;
const WORKER: usize = 3;
const REMOVED: usize = 4;
/// The manager of another swarm.
const OTHER: usize = 5;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Caller {
    NoCertificate,
    Token(Role),
    OtherSwarm,
    Removed,
    /// A manager's.
    Expired,
    /// Of the removed node.
    ExpiredAndRemoved,
    Worker,
    Manager,
}

/// Those that can change something come last.
const CALLERS: [Caller; 9] = [
    Caller::NoCertificate,
    Caller::OtherSwarm,
    Caller::Removed,
    Caller::Expired,
    Caller::ExpiredAndRemoved,
    Caller::Token(Role::Worker),
    Caller::Token(Role::Manager),
    Caller::Worker,
    Caller::Manager,
];

struct Scene {
    swarm: Swarm,
    ids: Vec<NodeId>,
    network: String,
    /// The address of the victim's container.
    address: IpAddr,
    csr: String,
}

impl Scene {
    /// The managers' state, without the gossip keys: they change by themselves after a removal.
    fn state(&self) -> Value {
        let backup = overlay(&self.swarm[LEADER], &["swarm", "backup", "-"]).expect("a backup");
        let state = backup.splitn(3, '\n').nth(2).expect("a state");
        let mut values = serde_json::Deserializer::from_str(state).into_iter::<Value>();
        let mut cluster = values.next().expect("a state").expect("JSON")["cluster"].take();
        cluster.as_object_mut().expect("a swarm").remove("ring");
        cluster
    }

    fn place(caller: Caller) -> usize {
        match caller {
            Caller::NoCertificate | Caller::Token(_) | Caller::OtherSwarm => OTHER,
            Caller::Removed | Caller::ExpiredAndRemoved => REMOVED,
            Caller::Expired | Caller::Manager => MANAGER,
            Caller::Worker => WORKER,
        }
    }

    /// The caller's certificate and key.
    fn credentials(&self, caller: Caller) -> Option<String> {
        let place = Self::place(caller);
        match caller {
            Caller::NoCertificate | Caller::Token(_) => None,
            Caller::Expired | Caller::ExpiredAndRemoved => {
                let state = self.state();
                let material = text(&state, &["trust", "authority", "material"]).expect("a key");
                let (authority, key) = (
                    Authority::from_pem(material).expect("a CA"),
                    SecretKey::generate().expect("a key"),
                );
                let then =
                    UNIX_EPOCH.elapsed().expect("a clock").as_secs() - 2 * LIFETIME.as_secs();
                let issued = authority.issue(
                    &key.request().expect("a request"),
                    self.ids[place],
                    Role::Manager,
                    then,
                    LIFETIME,
                );
                Some(issued.expect("a certificate") + &key.to_pem())
            }
            Caller::OtherSwarm | Caller::Removed | Caller::Worker | Caller::Manager => {
                Some(stored(&self.swarm, place))
            }
        }
    }

    /// Checks that there is a row for every request and change that the leader knows.
    fn assert_complete(&self) {
        let rows = self.requests(MANAGER);
        for pointer in ["/request", "/request/Change"] {
            let name = |row: &Row| match &row.body {
                Body::Json(body) => body.pointer(pointer)?.as_object()?.keys().next().cloned(),
                Body::Bytes(_) => None,
            };
            let mut unknown = json!({"id": self.ids[OTHER], "request": {"Change": null}});
            *unknown.pointer_mut(pointer).expect("a field") = json!({"?": null});
            let (_, refusal) = send(
                &self.swarm,
                MANAGER,
                Some(&stored(&self.swarm, MANAGER)),
                Path::Request,
                unknown.to_string().as_bytes(),
            );
            let known = refusal.split('`').skip(3).step_by(2).map(str::to_owned);
            assert_eq!(
                known.collect::<BTreeSet<_>>(),
                rows.iter().filter_map(name).collect(),
                "{refusal}"
            );
        }
    }

    /// Sends every row as a caller. Returns what was not as expected.
    fn call_all(&self, caller: Caller) -> Vec<String> {
        let (place, credentials) = (Self::place(caller), self.credentials(caller));
        let token = match caller {
            Caller::Token(Role::Worker) => self.swarm.token(swarm::Role::Worker),
            Caller::Token(Role::Manager) => self.swarm.token(swarm::Role::Manager),
            _ => overlay(
                &self.swarm[OTHER],
                &["swarm", "join-token", "-q", "manager"],
            )
            .map_err(anyhow::Error::msg),
        };
        let token = json!(token.expect("a token").trim());
        let mut paths = Path::ALL;
        paths.sort_by_key(|path| *path == Path::Request);
        let mut wrong = Vec::new();
        for (path, row) in paths.into_iter().flat_map(|path| {
            self.rows(path, place)
                .into_iter()
                .map(move |row| (path, row))
        }) {
            let body = match &row.body {
                Body::Json(body) => {
                    let mut body = body.clone();
                    body["token"] = token.clone();
                    body.to_string().into_bytes()
                }
                Body::Bytes(bytes) => bytes.clone(),
            };
            let (status, answer) = send(&self.swarm, place, credentials.as_deref(), path, &body);
            let wanted = expected(caller, &row);
            if status != wanted || !self.is_callers_own(caller, path, status, &answer) {
                let body = String::from_utf8_lossy(&body);
                wrong.push(format!(
                    "{caller:?} {path:?}: {status} for {wanted}: {answer:.200} to {body:.200}"
                ));
            }
        }
        wrong
    }

    /// Whether an answer gives the caller nothing of another node.
    fn is_callers_own(&self, caller: Caller, path: Path, status: u16, answer: &str) -> bool {
        let own = self.ids[Self::place(caller)];
        let parsed: Value = serde_json::from_str(answer).unwrap_or_default();
        if let Some(certificate) = parsed["certificate"].as_str() {
            let identity = identity_in_pem(certificate).expect("a certificate");
            return match caller {
                Caller::Token(role) => identity.role == role && !self.ids.contains(&identity.node),
                _ => {
                    identity.node == own
                        && (identity.role == Role::Worker) == (caller == Caller::Worker)
                }
            };
        }
        if let Some(lease) = parsed.pointer("/reply/Leases/0/node") {
            return *lease == json!(own);
        }
        if matches!(path, Path::Raft(_)) && status == 409 {
            return answer.contains("does not match its certificate");
        }
        !answer.contains("PRIVATE KEY") && !answer.contains("SWMTKN")
    }
}

fn stored(swarm: &Swarm, place: usize) -> String {
    let file = swarm[place].data_dir().join("swarm/certificates/node.pem");
    fs::read_to_string(file).expect("credentials")
}

/// Sends one request from a host to the leader.
fn send(
    swarm: &Swarm,
    place: usize,
    credentials: Option<&str>,
    path: Path,
    body: &[u8],
) -> (u16, String) {
    let [pem, data] = ["caller.pem", "body"].map(|name| swarm.session().directory().join(name));
    let mut curl = swarm[place].namespace().command("curl");
    curl.args([
        "--silent",
        "--insecure",
        "--noproxy",
        "*",
        "--write-out",
        "\n%{http_code}",
    ]);
    if let Some(credentials) = credentials {
        fs::write(&pem, credentials).expect("a file");
        curl.arg("--cert").arg(pem);
    }
    if path == Path::Watch {
        curl.args(["--max-time", "2"]);
    } else {
        fs::write(&data, body).expect("a file");
        curl.args(["--data-binary", &format!("@{}", data.display())]);
    }
    curl.arg(format!(
        "https://{}:2377{}",
        swarm[LEADER].machine().address(),
        path.as_str()
    ));
    let output = process::capture(&mut curl).expect("curl").stdout;
    let (body, status) = output.rsplit_once('\n').expect("a status");
    (status.parse().expect("a number"), body.to_owned())
}

fn scene() -> (Scene, Flood, [overlay_tests::Container; 2]) {
    let swarm = Swarm::apart(&NAMES).expect("hosts");
    for place in [LEADER, OTHER] {
        swarm.init(place).expect("a swarm");
    }
    swarm
        .join(MANAGER, swarm::Role::Manager)
        .expect("a manager");
    for place in [VICTIM, WORKER, REMOVED] {
        swarm.join(place, swarm::Role::Worker).expect("a worker");
    }
    let id = |host: &overlay_tests::Host| {
        let status = host.status().expect("a status");
        text(&status, &["cluster", "node_id"])
            .expect("a node")
            .parse()
            .expect("an identifier")
    };
    let ids = swarm.hosts().iter().map(id).collect();
    overlay(&swarm[LEADER], &["node", "rm", "--force", "removed"]).expect("removed");
    let network = overlay(
        &swarm[LEADER],
        &["network", "create", "--attachable", "blue"],
    )
    .expect("a network");
    // The leader has no endpoint there, so it has to find out who has an address.
    let (target, eth0) = swarm.guest(VICTIM, "blue", "target").expect("a container");
    let (witness, _) = swarm.guest(VICTIM, "blue", "witness").expect("a container");
    let address = eth0.need_v4().expect("an address").into();
    await_reply(&witness, address, AGREED).expect("a reply");
    let flood =
        Flood::start(witness.namespace(), address, Duration::from_millis(50)).expect("pings");
    let csr = SecretKey::generate()
        .and_then(|key| key.request())
        .expect("a request");
    let network = network.trim().to_owned();
    (
        Scene {
            swarm,
            ids,
            network,
            address,
            csr,
        },
        flood,
        [target, witness],
    )
}

#[test]
fn no_caller_of_the_managers_port_gets_more_than_its_own() {
    let (scene, flood, _containers) = scene();
    scene.assert_complete();
    let lease = json!({"id": scene.ids[VICTIM], "request": {"LeaseBlocks": {"network": scene.network, "families": ["Ipv4"]}}});
    let (status, _) = send(
        &scene.swarm,
        VICTIM,
        Some(&stored(&scene.swarm, VICTIM)),
        Path::Request,
        lease.to_string().as_bytes(),
    );
    assert_eq!(status, 200);
    let mut wrong = Vec::new();

    for caller in CALLERS {
        let before = scene.state();
        wrong.extend(scene.call_all(caller));

        // The leader may have changed if a manager has left.
        eventually(|| overlay(&scene.swarm[LEADER], &["swarm", "backup", "-"]));
        let after = scene.state();
        let place = Scene::place(caller);
        let others = scene.ids.iter().filter(|id| **id != scene.ids[place]);
        let mut kept: Vec<String> = others.map(|id| format!("/members/{id}")).collect();
        kept.extend(["/trust", "/services", "/times", "/networks/by_name"].map(str::to_owned));
        match caller {
            Caller::Worker | Caller::Token(_) => kept.push("/settings".to_owned()),
            Caller::Manager => {}
            _ => kept.push(String::new()),
        }
        for pointer in kept {
            assert_eq!(
                after.pointer(&pointer),
                before.pointer(&pointer),
                "{pointer} after {caller:?}"
            );
        }
    }

    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    let count = flood.stop().expect("the flood's end");
    assert!(count.is_complete(), "{count:?}");
}

#[test]
fn a_worker_gets_the_keys_and_can_take_names_and_all_free_addresses() {
    let mut swarm = Swarm::start(&NAMES[..2], 1).expect("a swarm");
    swarm
        .network("blue", &["--subnet", "10.9.0.0/27"])
        .expect("a network");
    let (_db, _) = swarm.guest(LEADER, "blue", "db").expect("a container");
    let namesake = overlay_tests::Container::new(swarm.session(), "namesake").expect("a container");
    let path = namesake.namespace().path().display().to_string();
    overlay(
        &swarm[1],
        &[
            "attach",
            "--netns",
            &path,
            "--network",
            "blue",
            "--name",
            "db",
        ],
    )
    .expect("the same name");
    // It would give unused addresses back.
    swarm.host_mut(1).stop_agent().expect("a stop");
    let send = |path, body: Value| {
        send(
            &swarm,
            1,
            Some(&stored(&swarm, 1)),
            path,
            body.to_string().as_bytes(),
        )
    };
    let blue = swarm[LEADER]
        .overlay_json(&["network", "inspect", "blue"])
        .expect("a network");

    let (_, view) = send(Path::Watch, json!({}));
    let refusal = (0..64).find_map(|number| {
        let request = json!({"LeaseBlocks": {"network": blue[0]["id"], "families": ["Ipv4"]}});
        let (status, answer) = send(
            Path::Request,
            json!({"id": NodeId::from_random(number), "request": request}),
        );
        (status != 200).then_some(answer)
    });

    let backup = overlay(&swarm[LEADER], &["swarm", "backup", "-"]).expect("a backup");
    let mut secrets = view
        .split("\"secret\":")
        .skip(1)
        .filter_map(|rest| rest.split_inclusive(']').next());
    assert!(secrets.any(|secret| backup.contains(secret)), "{view}");
    assert!(refusal.expect("an end").contains("no available"));
}
