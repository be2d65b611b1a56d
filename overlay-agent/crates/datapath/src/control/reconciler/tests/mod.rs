//! Whatever happens to the desired state, the underlay and the kernel: one audit later they agree, and at no time
//! does an entry name something that is not there.

mod happening;
mod world;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use overlay_model::{
    Balanced, BridgePort, OverlayAddress, Protocol, PublishMode, PublishedPort, ServiceId, Task,
};
use proptest::prelude::*;

use self::{
    happening::{Happening, Sabotage, happening},
    world::{World, attachment, desired, vni},
};
use crate::control::{
    Action, DriftKind, Hook, Key, OperationErrorKind, Program, Repair, Table, Tables,
};

proptest! {
    #[test]
    fn one_audit_converges_whatever_happened(happenings in prop::collection::vec(happening(), 1..24)) {
        let mut world = World::new(desired(&[(1, true)], None));
        world.sync().expect("a first sync");

        for happening in happenings {
            world.happen(happening);
        }
        world.audit();

        world.assert_converged();
        prop_assert_eq!(world.audit(), []);
    }

    #[test]
    fn a_sync_converges_without_an_audit(happenings in prop::collection::vec(happening(), 1..8)) {
        let mut world = World::new(desired(&[(1, true)], None));
        for happening in happenings {
            world.happen(happening);
        }
        world.restart();

        world.assert_converged();
    }
}

#[test]
fn a_second_sync_writes_nothing() {
    let mut world = World::new(desired(&[(1, true), (2, true)], None));
    world.sync().unwrap();
    world.happen(Happening::Move(5, Some(2)));
    let writes = world.datapath.state.borrow().writes;

    assert_eq!(world.sync().unwrap(), 0);

    assert_eq!(world.datapath.state.borrow().writes, writes);
}

#[test]
fn a_deleted_gateway_is_recreated_and_the_tables_updated() {
    let mut world = World::new(desired(&[(1, true)], None));
    world.sync().unwrap();
    world.gateway.set(0);

    let repairs = world.audit();

    assert!(
        repairs
            .iter()
            .any(|repair| repair.kind == DriftKind::Gateway)
    );
    world.assert_converged();
    assert_eq!(world.audit(), []);
}

#[test]
fn every_repair_is_counted_once_and_named() {
    let mut world = World::new(desired(&[(1, true)], None));
    world.sync().unwrap();
    world.happen(Happening::Move(5, Some(1)));
    let hook = Hook {
        program: Program::FromUnderlay,
        ifindex: 2,
    };
    {
        let mut state = world.datapath.state.borrow_mut();
        let route = OverlayAddress {
            vni: vni(7),
            address: IpAddr::from([10, 1, 201, 5]),
        };
        state.rows.remove(&Key::Route(route));
        state.hooks.remove(&hook);
    }

    let repairs = world.audit();

    assert_eq!(
        repairs,
        [
            Repair {
                kind: DriftKind::Entry(Table::Route),
                object: "10.1.201.5 in vni 7".to_owned(),
                action: Action::Added,
            },
            Repair {
                kind: DriftKind::Hook(Program::FromUnderlay),
                object: "interface 2".to_owned(),
                action: Action::Added,
            },
        ]
    );
    assert_eq!(world.audit(), []);
}

#[test]
fn a_driver_that_refuses_is_tried_once_and_nothing_else_suffers() {
    let mut world = World::new(desired(&[(1, true)], None));
    world.datapath.state.borrow_mut().rejected_attempts = Some(0);

    world.sync().unwrap();
    let repairs = [world.audit(), world.audit()];

    assert_eq!(repairs, [[], []]);
    assert_eq!(world.datapath.state.borrow().rejected_attempts, Some(1));
    let stand = world.reconciler.xdp_status();
    assert!(
        !stand.is_used() && stand.refused.values().any(|why| why.contains("no XDP")),
        "{stand:?}"
    );
    world.assert_converged();
}

#[test]
fn a_failed_attachment_leaves_nothing() {
    let mut world = World::new(desired(&[], None));
    world.sync().unwrap();
    let before = Tables::read(&world.datapath).unwrap();
    let hooks = world.datapath.state.borrow().hooks.clone();
    world.datapath.state.borrow_mut().writes_left = Some(1);

    let error = world.reconciler.add(&attachment(3)).unwrap_err();

    world.datapath.state.borrow_mut().writes_left = None;
    assert_eq!(error.kind, OperationErrorKind::Full);
    assert_eq!(world.datapath.state.borrow().hooks, hooks);
    world.audit();
    assert_eq!(Tables::read(&world.datapath).unwrap(), before);
}

#[test]
fn a_bridge_port_passes_from_one_endpoint_to_another_and_goes_with_the_last() {
    const PORT: u32 = 500;
    let mut world = World::new(desired(&[], None));
    world.sync().unwrap();
    let [mut first, mut second] = [3, 4].map(attachment);
    for endpoint in [&mut first, &mut second] {
        world.reconciler.add(endpoint).unwrap();
        endpoint.bridge_port = Some(BridgePort {
            mac: None,
            ifindex: PORT,
            addresses: Vec::new(),
        });
        world.reconciler.update_policies([&*endpoint]).unwrap();
    }
    let holder = |world: &World| {
        let entry = Tables::read(&world.datapath)
            .unwrap()
            .bridge_ports
            .get(&PORT)
            .copied();
        let state = world.datapath.state.borrow();
        let hooks = state.hooks.keys().filter(|hook| hook.ifindex == PORT);
        (entry.map(|it| it.endpoint), hooks.count())
    };

    world.reconciler.remove(&first).unwrap();
    assert_eq!(holder(&world), (Some(second.host_ifindex), 2));

    world.reconciler.remove(&second).unwrap();
    assert_eq!(holder(&world), (None, 0));
}

#[test]
fn a_full_table_holds_up_nobody_else() {
    let mut world = World::new(desired(&[(1, true)], None));
    world.sync().unwrap();
    let place = |last| OverlayAddress {
        vni: vni(7),
        address: IpAddr::from([10, 1, 200, last]),
    };
    let task = Task {
        node: None,
        stamp: 1,
        is_open: true,
    };
    let service = Balanced {
        vips: BTreeSet::from([place(1)]),
        tasks: BTreeMap::from([(place(2), task)]),
        ..Balanced::default()
    };
    world.datapath.state.borrow_mut().full = Some(Table::Vip);

    let change = (ServiceId::from_random(1), Some(service));
    world.reconciler.balance(&[change]).unwrap();

    assert_eq!(
        world.reconciler.omitted_entries(),
        BTreeMap::from([(Table::Vip, 1)])
    );
    let tables = world.reconciler.tables().unwrap();
    assert_eq!((tables.vips.len(), tables.backends.len()), (0, 1));

    world.audit();
    assert_eq!(world.reconciler.omitted_entries().len(), 1, "still full");
    world.datapath.state.borrow_mut().full = None;
    world.audit();
    assert!(world.reconciler.omitted_entries().is_empty());
    assert_eq!(world.reconciler.tables().unwrap().vips.len(), 1);
}

#[test]
fn an_endpoint_has_its_port_again_after_a_service_has_used_it() {
    let mut world = World::new(desired(&[(1, true)], None));
    let port = PublishedPort {
        protocol: Protocol::Tcp,
        published: 8080,
        target: 80,
        mode: PublishMode::Ingress,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    };
    let mut endpoint = attachment(3);
    endpoint.ports = vec![port.clone()];
    world.attachments.insert(3, endpoint);
    world.sync().unwrap();
    let ports = |world: &World| Tables::read(&world.datapath).unwrap().ports;
    let own = ports(&world);
    let service = Balanced {
        ports: BTreeSet::from([port]),
        port_network: Some(vni(7)),
        ..Balanced::default()
    };
    let id = ServiceId::from_random(1);

    world.reconciler.balance(&[(id, Some(service))]).unwrap();
    world.audit();
    let shared = ports(&world);
    world.reconciler.balance(&[(id, None)]).unwrap();
    world.audit();

    assert!(!shared.is_empty() && shared.values().all(|entry| !entry.is_local()));
    assert_eq!(ports(&world), own);
}

#[test]
fn a_lost_vxlan_device_comes_back_under_every_hook() {
    let mut world = World::new(desired(&[(1, true)], None));
    world.sync().unwrap();
    world.happen(Happening::Attach(1));
    world.happen(Happening::Break(Sabotage::LoseTunnel));

    let repairs = world.audit();

    assert_eq!(repairs.len(), 1, "{repairs:?}");
    assert_eq!(repairs[0].kind, DriftKind::Tunnel);
    world.assert_converged();
}

#[test]
fn a_vxlan_device_that_vanishes_during_an_audit_gets_its_program_again() {
    let mut world = World::new(desired(&[(1, true)], None));
    world.sync().unwrap();
    let ifindex = world.tunnel.get();
    world.happen(Happening::Break(Sabotage::LoseTunnel));
    // The audit still finds the device, but cannot attach to it any more.
    world.tunnel.set(ifindex);
    world.datapath.state.borrow_mut().tunnel = 0;
    world.audit();
    world.datapath.state.borrow_mut().tunnel = ifindex;

    let repairs = world.audit();

    let program = DriftKind::Hook(crate::control::Program::FromTunnel);
    assert!(
        repairs.iter().any(|repair| repair.kind == program),
        "{repairs:?}"
    );
    world.assert_converged();
}
