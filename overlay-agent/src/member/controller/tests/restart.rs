//! The agent restarts on a node that has endpoints.

use super::*;

#[tokio::test(start_paused = true)]
async fn a_restarted_agent_claims_what_it_finds() {
    let mut view = view(5);
    view.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1), lease("10.1.0.3/32", 1, 4)]);

    let world = World::new(view, &[attachment(1), attachment(2)]);
    world.run_until_idle().await;

    assert_eq!(
        world.announce.take(),
        [
            "subscribe 4096",
            "claim 4096 10.1.0.2 for c1 by 1",
            "claim 4096 10.1.0.3 for c2 by 4"
        ]
    );
}

/// The first message of the gossip has all claims: the others never miss an endpoint.
#[tokio::test(start_paused = true)]
async fn a_run_of_the_gossip_begins_with_what_was_here_before() {
    let mut view = view(5);
    view.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1)]);
    let here: Vec<_> = [1, 2].map(|number| Arc::new(attachment(number))).into();
    let mut cluster = Cluster::new(id(1), Arc::new(view));
    cluster.set_present(here.iter().map(|endpoint| endpoint.vni).collect());
    let endpoints = here.iter().map(|endpoint| &endpoint.id);
    let tasks = Tasks::resumed(endpoints, cluster.this(), cluster.view());
    let begun = claims(&cluster, &tasks, here.iter(), &BTreeMap::new());
    assert!(begun.keys().eq(&[place("10.1.0.2"), place("10.1.0.3")]));

    // Meanwhile the namespace of the second has gone.
    let world = World::resumed(cluster, &[attachment(1)], begun);
    world.run_until_idle().await;

    assert_eq!(
        world.announce.take(),
        [
            "subscribe 4096",
            "claim 4096 10.1.0.2 for c1 by 1",
            "claim 4096 10.1.0.3 for c2 by 1",
            "withdraw 4096 10.1.0.3",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn a_network_whose_endpoints_ended_with_the_host_goes_and_its_lease_is_released() {
    let mut view = view(5);
    let block = lease("10.1.0.0/26", 1, 1);
    view.leases = BTreeSet::from([block]);
    let mut cluster = Cluster::new(id(1), Arc::new(view));
    cluster.set_present([blue()].into());

    let world = World::resumed(cluster, &[], BTreeMap::new());
    time::sleep(idle::KEEP_UNUSED + Duration::from_mins(1)).await;

    assert!(world.plan().desired.networks.is_empty());
    assert_eq!(world.leases.state().returned, [block]);
}
