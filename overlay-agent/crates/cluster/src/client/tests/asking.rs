//! Requests, whichever manager leads.

use std::{net::SocketAddr, time::Duration};

use bytes::Bytes;
use overlay_model::{NodeId, Role};
use tokio::time::timeout;

use super::{client, closed_port, id, lease, options, options_in};
use crate::{
    client::{Client, ClientError},
    consensus::{self, RaftCall},
    pki::{
        Credentials, LIFETIME, SecretKey, TrustBundle,
        testing::{DAY, NOW, World, tls},
        tls::PeerError,
    },
    server::{
        Counter, Limits,
        fake::{Cluster, FakeRequest},
        testing::{TestServer, fixed, node, short},
    },
    underlay::lab::Lab,
};

#[tokio::test]
async fn the_leader_is_found_and_remembered() {
    let cluster = Cluster::new();
    let first = TestServer::open(&cluster, Limits::default()).await;
    let second = TestServer::open(&cluster, Limits::default()).await;
    cluster.state().leader = Some(second.address);
    let client = client(&cluster, Role::Worker, &[first.address, second.address]);

    for number in 0..5 {
        let _reply: String = client.request(id(number), &lease()).await.unwrap();
    }

    assert_eq!(first.counters.get(Counter::Accepted), 1);
    assert_eq!(
        second.counters.get(Counter::Accepted),
        1,
        "one connection for all"
    );
    assert_eq!(cluster.state().done.len(), 5);
}

#[tokio::test]
async fn a_request_waits_for_an_election_and_is_done_once() {
    let cluster = Cluster::new();
    let servers = [
        TestServer::open(&cluster, Limits::default()).await,
        TestServer::open(&cluster, Limits::default()).await,
    ];
    cluster.state().leader = Some(closed_port().await);
    let client = client(
        &cluster,
        Role::Worker,
        &servers.each_ref().map(|server| server.address),
    );
    let electing = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        cluster.state().leader = Some(servers[1].address);
    };

    let request = lease();
    let (reply, ()) = tokio::join!(client.request::<_, String>(id(1), &request), electing);
    let again: String = client.request(id(1), &request).await.unwrap();

    assert_eq!(reply.unwrap(), again);
    assert_eq!(cluster.state().done.len(), 1);
}

#[tokio::test]
async fn when_a_manager_is_gone_the_next_one_is_asked() {
    let cluster = Cluster::new();
    let first = TestServer::open(&cluster, Limits::default()).await;
    let second = TestServer::open(&cluster, Limits::default()).await;
    let client = client(&cluster, Role::Worker, &[first.address, second.address]);
    let _reply: String = client.request(id(1), &lease()).await.unwrap();

    drop(first);
    cluster.state().leader = Some(second.address);
    let _reply: String = client.request(id(2), &lease()).await.unwrap();

    drop(second);
    let error = client
        .request::<_, String>(id(3), &lease())
        .await
        .unwrap_err();
    assert!(matches!(error, ClientError::All { .. }), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
    let lonely = super::client(&cluster, Role::Worker, &[]);
    let error = lonely
        .request::<_, String>(id(3), &lease())
        .await
        .unwrap_err();
    assert!(matches!(error, ClientError::NoManager), "{error}");
}

#[tokio::test]
async fn a_connection_that_was_closed_meanwhile_is_replaced() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, short()).await;
    let client = client(&cluster, Role::Worker, &[server.address]);
    let _reply: String = client.request(id(1), &lease()).await.unwrap();

    tokio::time::sleep(Duration::from_millis(600)).await;
    let _reply: String = client.request(id(2), &lease()).await.unwrap();

    assert_eq!(server.counters.get(Counter::Accepted), 2);
    assert_eq!(
        server.counters.get(Counter::TooSlow),
        0,
        "to rest is no incident"
    );
    assert_eq!(cluster.state().done.len(), 2);
}

#[tokio::test]
async fn refusals_come_with_their_messages() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, Limits::default()).await;
    let worker = client(&cluster, Role::Worker, &[server.address]);
    let request = FakeRequest::CreateNetwork("red".to_owned());

    let error = worker
        .request::<_, String>(id(1), &request)
        .await
        .unwrap_err();

    assert!(
        error
            .to_string()
            .starts_with("This node is not a swarm manager."),
        "{error}"
    );
    assert_eq!(server.counters.get(Counter::Accepted), 1);
    let expired = cluster
        .state()
        .world
        .node_since(Role::Worker, NOW - 100 * DAY, LIFETIME);
    let expired = Client::new(fixed(expired), vec![server.address], options());
    let error = expired
        .request::<_, String>(id(1), &lease())
        .await
        .unwrap_err();
    assert!(
        error.to_string().contains("the current time is Nov 22"),
        "{error}"
    );
}

#[tokio::test]
async fn managers_of_other_clusters_and_with_wrong_clocks_are_named() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, Limits::default()).await;
    let foreign = World::with_cluster(2).node(Role::Worker);
    let foreign = Client::new(fixed(foreign), vec![server.address], options());

    let error = foreign
        .request::<_, String>(id(1), &lease())
        .await
        .unwrap_err();
    let ClientError::Untrusted { source, .. } = error else {
        panic!("{error}");
    };
    assert_eq!(source, PeerError::Untrusted);

    let old = cluster
        .state()
        .world
        .node_since(Role::Manager, NOW - 100 * DAY, LIFETIME);
    server.tls.send_replace(tls(old));
    let client = client(&cluster, Role::Worker, &[server.address]);
    let error = client
        .request::<_, String>(id(1), &lease())
        .await
        .unwrap_err();
    let ClientError::Untrusted { source, .. } = error else {
        panic!("{error}");
    };
    assert!(source.to_string().contains("expired on Nov 12"), "{source}");

    let mut forged = World::new();
    let both = forged.bundle.to_pem() + &cluster.state().world.bundle.to_pem();
    let both = TrustBundle::from_pem(&both).unwrap();
    let forged = forged.node(Role::Worker).with_bundle(both).unwrap();
    server.tls.send_replace(tls(node(&cluster, Role::Manager)));
    let forged = Client::new(fixed(forged), vec![server.address], options());
    let error = forged
        .request::<_, String>(id(1), &lease())
        .await
        .unwrap_err();
    assert!(
        matches!(error, ClientError::CertificateRejected { .. }),
        "{error:?}"
    );
}

#[tokio::test]
async fn a_renewed_certificate_has_the_role_of_now() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, Limits::default()).await;
    let credentials = node(&cluster, Role::Worker);
    cluster
        .state()
        .roles
        .insert(credentials.identity().node, Role::Manager);
    let client = Client::new(fixed(credentials.clone()), vec![server.address], options());
    let key = SecretKey::generate().unwrap();

    let renewed = client.renew(key.request().unwrap()).await.unwrap();

    let new = Credentials::new(key, &renewed.certificate, renewed.bundle);
    let identity = new.unwrap().identity();
    assert_eq!(identity.role, Role::Manager);
    assert_eq!(identity.node, credentials.identity().node);
    assert_eq!(server.counters.get(Counter::Renewed), 1);
}

#[tokio::test]
async fn managers_call_each_other() {
    let cluster = Cluster::new();
    let server = TestServer::open(&cluster, Limits::default()).await;
    let manager = client(&cluster, Role::Manager, &[]);
    let calls = (0..8u8).map(async |number| {
        let body = Bytes::from(vec![number; 1 << 20]);
        let second = Duration::from_secs(5);
        let answer = manager.raft(
            server.node,
            server.address,
            RaftCall::Append,
            body.clone(),
            second,
        );
        assert!(answer.await.unwrap().ends_with(&body));
    });

    futures_util::future::join_all(calls).await;

    assert_eq!(server.counters.get(Counter::Accepted), 8);
    let gone = closed_port().await;
    let refused = manager.raft(
        NodeId::from_random(9),
        gone,
        RaftCall::Vote,
        Bytes::new(),
        Duration::from_secs(1),
    );
    assert!(matches!(refused.await, Err(ClientError::Connect { .. })));
}

#[tokio::test]
async fn nothing_is_sent_to_another_manager_than_the_one_that_is_meant() {
    let cluster = Cluster::new();
    let first = TestServer::open(&cluster, Limits::default()).await;
    let second = TestServer::open(&cluster, Limits::default()).await;
    let manager = client(&cluster, Role::Manager, &[]);
    let second_long = Duration::from_secs(1);
    let call = async |address| {
        let body = Bytes::from_static(b"x");
        manager
            .raft(second.node, address, RaftCall::Append, body, second_long)
            .await
    };

    let refused = call(first.address).await;

    let Err(ClientError::OtherManager { found, wanted, .. }) = refused else {
        panic!("{refused:?}");
    };
    assert_eq!((found, wanted), (first.node, second.node));
    call(second.address).await.unwrap();
    // From now on its address is known, whatever is reported.
    call(first.address).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn consensus_works_over_300_ms_of_round_trip() {
    let cluster = Cluster::new();
    let lab = Lab::default();
    let address: SocketAddr = "192.0.2.1:2377".parse().unwrap();
    lab.assign(address.ip(), 1);
    lab.assign("192.0.2.2".parse().unwrap(), 2);
    lab.delay(Duration::from_millis(150));
    let listener = lab.host(1).listen(address).await.unwrap();
    let server = TestServer::open_on(&cluster, Limits::default(), (listener, address));
    let options = options_in(&lab, 2);
    let manager = Client::new(fixed(node(&cluster, Role::Manager)), Vec::new(), options);
    let time_limit = consensus::Timing::default().heartbeat;

    let mut answered = 0;
    for _call in 0..20 {
        // As openraft does: the future is dropped after a heartbeat.
        let body = Bytes::from_static(b"x");
        let call = RaftCall::Append;
        let sent = manager.raft(server.node, address, call, body, Duration::from_secs(5));
        answered += u32::from(matches!(timeout(time_limit, sent).await, Ok(Ok(_))));
    }

    // The first calls wait for the handshakes.
    assert!(answered >= 16, "{answered}");
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_moved_is_found_however_late_it_answers_there() {
    let cluster = Cluster::new();
    let lab = Lab::default();
    let reported: SocketAddr = "192.0.2.1:2377".parse().unwrap();
    let there: SocketAddr = "192.0.2.9:2377".parse().unwrap();
    lab.assign(there.ip(), 1);
    lab.assign("192.0.2.2".parse().unwrap(), 2);
    let options = options_in(&lab, 2);
    let manager = Client::new(fixed(node(&cluster, Role::Manager)), Vec::new(), options);
    let ask = async |node| {
        let body = Bytes::from_static(b"x");
        let time_limit = Duration::from_secs(1);
        let sent = manager.raft(node, reported, RaftCall::Append, body, time_limit);
        sent.await.is_ok()
    };
    let listener = lab.host(1).listen(there).await.unwrap();
    let server = TestServer::open_on(&cluster, Limits::default(), (listener, there));
    lab.assign(there.ip(), 3);
    manager.observe_address(server.node, there);
    assert!(!ask(server.node).await && !ask(server.node).await);

    lab.assign(there.ip(), 1);

    assert!(ask(server.node).await || ask(server.node).await);
    assert!(
        ask(server.node).await,
        "where it was found it is asked at once"
    );
}
