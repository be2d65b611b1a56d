//! Requests and watches while managers are silent, in virtual time.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use overlay_model::Role;
use tokio::time::{Instant, sleep, timeout};

use super::{id, lease, options_in};
use crate::{
    client::{Client, ClientError, Timing, Watched},
    server::{
        Limits,
        fake::Cluster,
        testing::{TestServer, fixed, node},
    },
    underlay::lab::Lab,
};

const WORKER: u8 = 9;

fn address(host: u8) -> SocketAddr {
    SocketAddr::from(([192, 0, 2, host], 2377))
}

/// Managers on the hosts 1 to 3, and a client with an idle connection to each. The first one leads.
async fn connected(cluster: &Arc<Cluster>, lab: &Lab) -> (Client, Vec<TestServer>) {
    lab.assign(address(WORKER).ip(), WORKER.into());
    let options = options_in(lab, WORKER.into());
    let credentials = fixed(node(cluster, Role::Worker));
    let client = Client::new(credentials, [3, 2, 1].map(address).to_vec(), options);
    let mut servers = Vec::new();
    for host in [3, 2, 1] {
        let address = address(host);
        lab.assign(address.ip(), host.into());
        let listener = lab.host(host.into()).listen(address).await.unwrap();
        servers.push(TestServer::open_on(
            cluster,
            Limits::default(),
            (listener, address),
        ));
        cluster.state().leader = Some(address);
        ask(&client, host.into()).await.unwrap();
    }
    (client, servers)
}

/// How long the request took.
async fn ask(client: &Client, number: u128) -> Result<Duration, ClientError> {
    let begun = Instant::now();
    let _reply: String = client.request(id(number), &lease()).await?;
    Ok(begun.elapsed())
}

#[tokio::test(start_paused = true)]
async fn idle_connections_to_hosts_without_power_cost_a_second_each() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    lab.cable(1, false);
    lab.cable(3, false);
    cluster.state().leader = Some(address(2));

    assert_eq!(ask(&client, 10).await.unwrap().as_secs(), 2);
    assert_eq!(ask(&client, 11).await.unwrap().as_secs(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_request_to_a_silent_leader_reaches_the_next_leader() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    lab.cable(1, false);
    let electing = async {
        sleep(Duration::from_secs(2)).await;
        cluster.state().leader = Some(address(2));
    };

    let (took, ()) = tokio::join!(ask(&client, 10), electing);

    assert_eq!(took.unwrap().as_secs(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_slow_leader_is_waited_for() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    lab.cable(1, false);
    let returning = async {
        sleep(Duration::from_secs(8)).await;
        lab.cable(1, true);
    };

    let (took, ()) = tokio::join!(ask(&client, 10), returning);

    assert_eq!(took.unwrap().as_secs(), 8);
    assert_eq!(cluster.state().done.len(), 4);
}

#[tokio::test(start_paused = true)]
async fn after_silence_of_all_the_request_may_be_done_and_each_is_named_once() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    lab.cable(WORKER.into(), false);
    let begun = Instant::now();

    let error = ask(&client, 10).await.unwrap_err();

    assert_eq!(begun.elapsed(), Timing::default().total);
    assert!(error.may_be_done());
    for host in 1..=3 {
        let named = error
            .to_string()
            .matches(&address(host).to_string())
            .count();
        assert_eq!(named, 1, "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn silence_after_a_refusal_leaves_the_outcome_open() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    cluster.state().leader = Some(address(4));
    let unplugging = async {
        sleep(Duration::from_secs(3)).await;
        lab.cable(WORKER.into(), false);
    };

    let (asked, ()) = tokio::join!(ask(&client, 10), unplugging);

    let error = asked.unwrap_err();
    assert!(error.refusal().is_some() && error.may_be_done(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_request_that_found_no_connection_is_not_done() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    lab.cable(WORKER.into(), false);
    // Uses up the idle connections.
    ask(&client, 10).await.unwrap_err();

    let error = ask(&client, 11).await.unwrap_err();

    assert!(!error.may_be_done(), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_node_sees_its_own_change_although_the_watched_manager_is_silent() {
    let (cluster, lab) = (Cluster::new(), Lab::default());
    let (client, _servers) = connected(&cluster, &lab).await;
    let mut watch = client.watch::<String>(None);
    assert!(matches!(watch.next().await, Watched::Connected { manager } if manager == address(1)));
    lab.cable(1, false);
    cluster.state().leader = Some(address(2));
    ask(&client, 10).await.unwrap();
    cluster.publish("red");
    let begun = Instant::now();

    client.expect_change(1);

    assert!(matches!(watch.next().await, Watched::Lost { .. }));
    assert!(matches!(watch.next().await, Watched::Connected { manager } if manager == address(2)));
    assert!(matches!(watch.next().await, Watched::Change(change) if change.change == "red"));
    assert!(begun.elapsed() < Duration::from_secs(1));
    // A command may leave the view as it is.
    client.expect_change(2);
    assert!(timeout(Duration::from_mins(1), watch.next()).await.is_err());
}
