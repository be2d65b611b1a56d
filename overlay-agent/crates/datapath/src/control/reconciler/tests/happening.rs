//! Random events that an agent has to cope with.

use std::{net::IpAddr, rc::Rc, sync::Arc};

use overlay_model::{
    Encap, Exact, HostPolicy, MacAddress, OverlayAddress, PeerId, RouteEntry, UnderlayRoute, Xdp,
};
use proptest::prelude::*;

use super::world::{TUNNEL, World, attachment, desired, pools, underlay_address, vni};
use crate::control::{
    Datapath as _, Dependencies, Hook, HostNetwork as _, Key, OperationErrorKind, Program,
    Reconciler, Row, Table, UnderlayDevice,
    fake::{FakeHostNetwork, FakeUnderlay},
};

#[derive(Clone, Debug)]
pub(super) enum Happening {
    Want(Vec<(u8, bool)>, Vec<(u8, u8)>, Option<u32>),
    Move(u8, Option<u8>),
    UnderlayRoute(u8, Option<(u32, u32, bool)>),
    Attach(u32),
    Detach(u32),
    Break(Sabotage),
    FailAfter(u32),
    Restart,
}

/// One change behind the agent's back.
#[derive(Clone, Debug)]
pub(super) enum Sabotage {
    LoseEntry(prop::sample::Index),
    LoseTable(usize),
    AddEntry(u8),
    Spoil(prop::sample::Index),
    LoseHook(prop::sample::Index),
    LoseTunnel,
}

pub(super) fn happening() -> impl Strategy<Value = Happening> {
    let nodes = prop::collection::btree_map(1_u8..9, any::<bool>(), 0..6);
    let exact = prop::collection::btree_map(2_u8..9, 1_u8..9, 0..6);
    let wanted = (nodes, exact, prop::option::of(1280_u32..1500));
    prop_oneof![
        3 => wanted.prop_map(|(nodes, exact, mtu)| Happening::Want(
            nodes.into_iter().collect(),
            exact.into_iter().collect(),
            mtu,
        )),
        2 => (1_u8..9, prop::option::of((2_u32..5, 1280_u32..9000, any::<bool>())))
            .prop_map(|(node, way)| Happening::UnderlayRoute(node, way)),
        3 => (2_u8..9, prop::option::of(1_u8..9)).prop_map(|(last, at)| Happening::Move(last, at)),
        3 => (1_u32..9).prop_map(Happening::Attach),
        2 => (1_u32..9).prop_map(Happening::Detach),
        6 => sabotage().prop_map(Happening::Break),
        1 => (0_u32..6).prop_map(Happening::FailAfter),
        1 => Just(Happening::Restart),
    ]
}

pub(super) fn sabotage() -> impl Strategy<Value = Sabotage> {
    prop_oneof![
        2 => any::<prop::sample::Index>().prop_map(Sabotage::LoseEntry),
        1 => (0..Table::ALL.len()).prop_map(Sabotage::LoseTable),
        1 => (1_u8..9).prop_map(Sabotage::AddEntry),
        1 => any::<prop::sample::Index>().prop_map(Sabotage::Spoil),
        1 => any::<prop::sample::Index>().prop_map(Sabotage::LoseHook),
        1 => Just(Sabotage::LoseTunnel),
    ]
}

impl World {
    pub(super) fn happen(&mut self, happening: Happening) {
        match happening {
            Happening::Want(nodes, exact, mtu) => {
                let desired = desired(&nodes, mtu).into();
                let exact = exact
                    .into_iter()
                    .map(|(last, at)| (moving(last), at_node(at)));
                let exact = Arc::new(exact.collect());
                self.reconciler
                    .apply_desired(desired, exact, self.attachments.values())
                    .expect("room");
            }
            Happening::Move(last, at) => {
                let moved = (moving(last), at.map(at_node));
                self.reconciler.reroute(&[moved]).expect("room");
            }
            Happening::UnderlayRoute(node, way) => {
                let address = underlay_address(node);
                let way = way.map(|(ifindex, mtu, is_ethernet)| UnderlayRoute {
                    is_esp_in_udp: ifindex % 2 == 0,
                    only_offloads_device: false,
                    lacks_offload: false,
                    ifindex,
                    next_hop: address,
                    mtu,
                    is_ethernet,
                    other_devices: [0; 3],
                    outbound: HostPolicy::None,
                    inbound: HostPolicy::None,
                });
                match way {
                    Some(way) => drop(self.underlay_routes.borrow_mut().insert(address, way)),
                    None => drop(self.underlay_routes.borrow_mut().remove(&address)),
                }
                self.reconciler.refresh().expect("a look around");
            }
            Happening::Attach(number) => {
                let attachment = attachment(number);
                self.reconciler.add(&attachment).expect("room");
                self.attachments.insert(number, attachment);
            }
            Happening::Detach(number) => {
                if let Some(attachment) = self.attachments.remove(&number) {
                    self.reconciler.remove(&attachment).expect("a removal");
                }
            }
            Happening::FailAfter(writes) => self.fail_after(writes),
            Happening::Restart => self.restart(),
            Happening::Break(sabotage) => self.break_something(&sabotage),
        }
    }

    pub(super) fn break_something(&mut self, sabotage: &Sabotage) {
        let mut state = self.datapath.state.borrow_mut();
        let keys: Vec<Key> = state.rows.keys().copied().collect();
        let hooks: Vec<Hook> = state.hooks.keys().copied().collect();
        match sabotage {
            Sabotage::LoseEntry(index) => {
                if !keys.is_empty() {
                    state.steal(*index.get(&keys));
                }
            }
            Sabotage::LoseTable(table) => {
                let lost = keys
                    .into_iter()
                    .filter(|key| key.table() == Table::ALL[*table]);
                lost.for_each(|key| state.steal(key));
            }
            Sabotage::AddEntry(last) => {
                let place = OverlayAddress {
                    vni: vni(9),
                    address: IpAddr::from([10, 9, 0, *last]),
                };
                let entry = RouteEntry {
                    peer: PeerId(99),
                    mac: None,
                };
                let row = Row::Route(place, entry);
                state.rows.insert(row.key(), row);
                state.stolen.insert(Key::Peer(entry.peer));
            }
            Sabotage::Spoil(index) => {
                if let Some(row) = state.rows.values_mut().nth(index.index(keys.len().max(1))) {
                    spoil(row);
                }
            }
            Sabotage::LoseHook(index) => {
                if !hooks.is_empty() {
                    state.hooks.remove(index.get(&hooks));
                }
            }
            Sabotage::LoseTunnel => {
                self.tunnel.set(0);
                let tunnel = Hook {
                    program: Program::FromTunnel,
                    ifindex: state.tunnel,
                };
                state.hooks.remove(&tunnel);
            }
        }
    }

    /// Tables fill up in the middle of a sync, and have space again later.
    pub(super) fn fail_after(&mut self, writes: u32) {
        self.datapath.state.borrow_mut().writes_left = Some(writes);
        let outcome = self.sync();
        self.datapath.state.borrow_mut().writes_left = None;
        if let Err(error) = outcome {
            assert_eq!(error.kind, OperationErrorKind::Full);
        }
    }

    /// Another agent takes over what this one leaves.
    pub(super) fn restart(&mut self) {
        let desired = Arc::clone(self.reconciler.desired());
        let host_network = FakeHostNetwork {
            tunnel: Rc::clone(&self.tunnel),
            next_ifindex: self.tunnel.get().max(TUNNEL).max(self.gateway.get() + 1),
            held: Rc::default(),
            taken: Rc::default(),
            gateway: Rc::clone(&self.gateway),
        };
        let mut underlay = FakeUnderlay {
            own_device: Some(UnderlayDevice {
                ifindex: 2,
                mtu: 1500,
                is_ethernet: true,
                is_virtual: false,
            }),
            ..FakeUnderlay::default()
        };
        underlay.underlay_routes = Rc::clone(&self.underlay_routes);
        let datapath = self.datapath.clone();
        let mut ports = Dependencies {
            datapath,
            underlay,
            host_network,
        };
        let (tunnel, _) = ports.host_network.ensure_tunnel().unwrap();
        ports.datapath.retarget(tunnel).unwrap();
        self.reconciler = Reconciler::new(ports, desired, Encap::Auto, tunnel)
            .with_transit_pools(pools())
            .with_xdp(Xdp::Auto);
        self.sync().expect("a first sync");
    }
}

/// An address outside of all blocks.
fn moving(last: u8) -> OverlayAddress {
    OverlayAddress {
        vni: vni(7),
        address: IpAddr::from([10, 1, 201, last]),
    }
}

fn at_node(number: u8) -> Exact {
    Exact {
        node: underlay_address(number),
        mac: None,
    }
}

pub(super) fn spoil(row: &mut Row) {
    match row {
        Row::Peer(_, entry) => entry.mtu += 1,
        Row::Network(_, entry) => entry.mtu += 1,
        Row::Endpoint(_, entry) => entry.mtu += 1,
        Row::Route(_, entry) | Row::Block(_, entry) => {
            entry.mac = Some(MacAddress([2, 0, 0, 0, 0, 99]));
        }
        Row::Namespace(_, entry) => *entry = entry.without(vni(7)),
        Row::Interface(_, entry) => entry.ipv6 = Some(IpAddr::from([0; 16])),
        Row::Backend(_, entry) => entry.service += 1,
        Row::Ring(_, slots) => slots[0] = 0,
        Row::Vip(_, entry) => entry.service += 1,
        Row::Port(_, entry) => entry.target += 1,
        Row::OwnAddress(_, ifindex) => *ifindex += 1,
        Row::Listener(_, listener) => *listener += 1,
        Row::Node((), entry) => entry.dns_ifindex += 1,
        Row::PortRange(_, entry) => entry.first += 1,
        Row::Rule(_, set) => *set += 1,
        Row::Identity(_, entry) => entry.stack += 1,
        Row::LocalTask(_, backend) => backend.0 += 1,
        Row::Holder(_, stamp) | Row::BackendStamp(_, stamp) => *stamp += 1,
        Row::BridgePort(_, entry) => entry.endpoint += 1,
        Row::ReplyPath(_, entry) => entry.ifindex += 1,
        Row::Policy(_, entry) => entry.is_audited ^= true,
        Row::PeerAddress(..)
        | Row::Ports(..)
        | Row::PeerDevice(..)
        | Row::Transit(..)
        | Row::LocalMac(..)
        | Row::Client(..)
        | Row::Lan(..)
        | Row::OwnRange(..) => {}
    }
}
