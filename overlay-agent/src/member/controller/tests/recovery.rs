//! Managers that have lost leases or networks.

use super::*;

#[tokio::test(start_paused = true)]
async fn an_address_that_the_managers_have_lost_is_requested_again() {
    let mut before = view(5);
    before.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1)]);
    let world = World::new(before, &[attachment(1)]);
    world.run_until_idle().await;
    world.announce.take();
    assert_eq!(world.leases.state().asked, 0);

    world.leases.state().index = 1 << 32;
    world.send(SwarmEvent::View(Arc::new(view(1 << 32))));
    world.run_until_idle().await;
    assert!(world.owner.lock().isolated.is_empty(), "it goes on");
    assert_eq!(world.leases.state().asked, 1, "at once");
    time::sleep(Duration::from_secs(35)).await;

    assert_eq!(world.leases.state().asked, 1);
    assert_eq!(
        world.announce.take(),
        ["claim 4096 10.1.0.2 for c1 by 4294967297"]
    );
}

#[tokio::test(start_paused = true)]
async fn an_address_that_another_node_has_is_left_to_the_gossip() {
    let world = World::new(view(5), &[attachment(1)]);
    let claim = Claim {
        origin: overlay_model::policy::Origin::Plain,
        vni: blue(),
        address: ip("10.1.0.2"),
        name: "other".to_owned(),
        endpoint: "ff".to_owned(),
        mac: None,
        aliases: Vec::new(),
        task: None,
        index: 9,
    };
    world.send(SwarmEvent::Claims(vec![(
        place("10.1.0.2"),
        Some((id(2), claim)),
    )]));
    world.run_until_idle().await;
    let asked = world.leases.state().asked;

    time::sleep(Duration::from_mins(1)).await;

    assert_eq!(world.leases.state().asked, asked);
}

#[tokio::test(start_paused = true)]
async fn endpoints_do_not_join_another_network_with_the_same_vni() {
    let mut before = view(5);
    before.leases = BTreeSet::from([lease("10.1.0.0/26", 1, 1)]);
    let world = World::new(before.clone(), &[attachment(1)]);
    world.run_until_idle().await;

    let mut after = ClusterView { index: 6, ..before };
    let other = network("green", blue(), true);
    let other = ClusterNetwork {
        id: NetworkId::from_random(77),
        ..other
    };
    after.networks.insert(blue(), other);
    world.send(SwarmEvent::View(Arc::new(after)));
    world.run_until_idle().await;

    assert_eq!(world.owner.lock().isolated, ["network blue was removed"]);
}

#[tokio::test(start_paused = true)]
async fn a_fixed_address_stays_with_its_node_until_a_manager_answers() {
    let fixed = lease("10.1.0.100/32", 1, 1);
    let mut before = view(5);
    before.leases = BTreeSet::from([fixed]);
    let world = World::new(before.clone(), &[]);
    world.leases.state().is_unreachable = true;
    time::sleep(Duration::from_secs(20)).await;

    let permit = world.handle.admit("blue", None).await.unwrap();
    let exact = LeaseRequest::Exact(fixed.block.addr());
    assert_eq!(world.handle.lease(blue(), exact).await, Ok(()));
    drop(permit);
    time::sleep(Duration::from_secs(15)).await;

    world.leases.state().is_unreachable = false;
    world.send(SwarmEvent::View(Arc::new(before)));
    world.run_until_idle().await;
    assert_eq!(world.leases.state().returned, [fixed]);
}

#[tokio::test(start_paused = true)]
async fn an_endpoint_without_a_lease_gets_it_a_second_after_a_manager_answers() {
    let world = World::new(view(5), &[]);
    world.leases.state().is_unreachable = true;
    let permit = world.handle.admit("blue", None).await.unwrap();
    world.attach(1);
    drop(permit);
    time::sleep(Duration::from_millis(3500)).await;
    let unanswered = world.leases.state().asked;

    world.leases.state().is_unreachable = false;
    time::sleep(Duration::from_secs(1)).await;
    assert_eq!(world.leases.state().asked, unanswered + 1);

    time::sleep(Duration::from_mins(1)).await;
    assert_eq!(world.leases.state().asked, unanswered + 1);
}
