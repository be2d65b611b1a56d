use std::{
    collections::BTreeSet,
    fmt::Debug,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use ipnet::IpNet;
use overlay_common::{endpoint::EndpointKey, socket::Namespace};
use overlay_model::{
    BackendEntry, BackendId, ClientKey, Encap, EndpointEntry, InterfaceEntry, LaneUse,
    NamespaceEntry, NetworkEntry, NodeEntry, OverlayAddress, PeerEntry, PeerId, PortEntry, PortKey,
    PortPrefix, Protocol, RangeEntry, RingSpan, RouteEntry, VipEntry, Vni,
};
use proptest::prelude::*;

use super::*;
use crate::control::planner;

/// Any address but `::`, which stands for none, and the IPv4 addresses spelt as IPv6.
fn address() -> impl Strategy<Value = IpAddr> {
    let v4 = any::<u32>().prop_map(|bits| IpAddr::V4(Ipv4Addr::from(bits)));
    let v6 = any::<u128>().prop_map(|bits| IpAddr::V6(Ipv6Addr::from(bits)));
    let is_plain = |address: &IpAddr| match address {
        IpAddr::V4(_) => true,
        IpAddr::V6(v6) => !v6.is_unspecified() && v6.to_ipv4_mapped().is_none(),
    };
    prop_oneof![v4, v6].prop_filter("one spelling", is_plain)
}

fn vni() -> impl Strategy<Value = Vni> {
    (1_u32..1 << 24).prop_map(|number| Vni::try_from(number).unwrap())
}

fn protocol() -> impl Strategy<Value = Protocol> {
    prop_oneof![
        Just(Protocol::Tcp),
        Just(Protocol::Udp),
        Just(Protocol::Sctp)
    ]
}

fn mac() -> impl Strategy<Value = MacAddress> {
    let nonzero = any::<[u8; 6]>().prop_filter("no mac", |bytes| bytes != &[0; 6]);
    nonzero.prop_map(MacAddress)
}

fn net() -> impl Strategy<Value = IpNet> {
    (address(), 0_u8..=128).prop_map(|(address, length)| {
        let longest = if address.is_ipv4() { 32 } else { 128 };
        IpNet::new(address, length % (longest + 1)).unwrap().trunc()
    })
}

fn survives<T: Codec + Debug + PartialEq>(value: T) -> Result<(), TestCaseError> {
    prop_assert_eq!(T::decode(value.encode()), Some(value));
    Ok(())
}

proptest! {
    #[test]
    fn peers_survive(
        (local, remote, next_hop) in (address(), address(), prop::option::of(address())),
        ifindex: u32,
        mtu: u32,
        (encap, is_gso_by_device) in prop_oneof![(Just(Encap::Native), any::<bool>()), Just((Encap::Device, false))],
        is_esp_in_udp: bool,
    ) {
        let lacks_offload = encap == Encap::Native && !is_gso_by_device && mtu % 2 == 0;
        survives(PeerEntry { lacks_offload, local, remote, next_hop, ifindex, mtu, encap, is_esp_in_udp, is_gso_by_device })?;
    }

    #[test]
    fn peer_addresses_survive(address in address(), number: u32) {
        survives(address)?;
        survives(PeerId(number))?;
    }

    #[test]
    fn networks_survive(
        gateway_ipv4 in prop::option::of(address()),
        gateway_ipv6 in prop::option::of(address()),
        mtu: u32,
        is_internal: bool,
        lanes in prop::sample::select(&[LaneUse::Never, LaneUse::WithoutOffload, LaneUse::Always]),
        is_encrypted: bool,
    ) {
        survives(NetworkEntry { gateway_ipv4, gateway_ipv6, mtu, is_internal, lanes, is_encrypted })?;
    }

    #[test]
    fn routes_survive(
        (vni, address) in (vni(), address()),
        number: u32,
        mac in prop::option::of(mac()),
    ) {
        survives(OverlayAddress { vni, address })?;
        survives(RouteEntry { peer: PeerId(number), mac })?;
    }

    #[test]
    fn blocks_survive(vni in vni(), net in net()) {
        survives((vni, net))?;
    }

    #[test]
    fn interfaces_survive(
        vni in vni(),
        ipv4 in prop::option::of(address()),
        ipv6 in prop::option::of(address()),
        mac in mac(),
        transit_ipv4 in prop::option::of(address()),
        transit_ipv6 in prop::option::of(address()),
        is_encrypted: bool,
        (is_unchecked, is_presumed_router) in any::<(bool, bool)>(),
        has_policy: bool,
        (has_shortcut, has_docker_gateway) in any::<(bool, bool)>(),
    ) {
        survives(InterfaceEntry {
            gateway: Some([10, 2, 0, 1].into()),
            vni,
            ipv4,
            ipv6,
            mac,
            transit_ipv4,
            transit_ipv6,
            is_encrypted,
            is_unchecked,
            is_presumed_router,
            has_policy,
            has_shortcut,
            has_docker_gateway,
        })?;
    }

    #[test]
    fn endpoints_survive(
        ifindex: u32,
        mtu: u32,
        mac in mac(),
        (balanced, is_encrypted, is_unchecked, passes_host_end) in any::<(bool, bool, bool, bool)>(),
    ) {
        survives(EndpointEntry { ifindex, mac, mtu, balanced, is_encrypted, is_unchecked, passes_host_end })?;
    }

    #[test]
    fn services_survive(
        (vni, address) in (vni(), address()),
        peer in prop::option::of(1_u32..),
        (backend, service, first, size) in (1_u32.., any::<u32>(), any::<u32>(), any::<u32>()),
    ) {
        let peer = peer.map(PeerId);
        survives(BackendId(backend))?;
        let next = peer.map(|_| BackendId(backend));
        survives(BackendEntry { place: OverlayAddress { vni, address }, peer, service, next })?;
        for is_by_client in [false, true] {
            survives(VipEntry { ring: RingSpan { first, size }, service, is_by_client })?;
        }
    }

    #[test]
    fn nodes_survive(
        (gateway_far, gateway_near, front) in any::<(u32, u32, Option<std::net::Ipv4Addr>)>(),
        gateway_mac in prop::option::of(mac()),
        ingress in prop::option::of(vni()),
    ) {
        survives(NodeEntry {
            may_redirect: true,
            direct: [overlay_model::DirectPath::DirectReturn, overlay_model::DirectPath::None],
        dns_ifindex: 12,
            gateway_far,
            gateway_near,
            gateway_mac,
            front,
            ingress,
        })?;
    }

    #[test]
    fn ports_survive(
        (address, protocol) in (address(), protocol()),
        (number, following, target, first) in (1_u16.., any::<u16>(), 1_u16.., any::<u16>()),
        (everywhere, here) in any::<((u32, u32), (u32, u32))>(),
        (service, vni) in (any::<u32>(), vni()),
        (is_direct_return, is_host, is_encrypted, is_restricted, is_by_client, is_dockers, has_remote_tasks) in any::<(bool, bool, bool, bool, bool, bool, bool)>(),
        clients in any::<([u8; 16], u8)>(),
    ) {
        let key = PortKey { address, protocol, port: number, following };
        survives(key)?;
        let (client, length) = clients;
        let clients = if address.is_ipv4() {
            let [a, b, c, d, ..] = client;
            IpNet::new([a, b, c, d].into(), length % 33)
        } else {
            IpNet::new(client.into(), length % 129)
        };
        let clients = clients.unwrap().trunc();
        let decoded = ClientKey::decode(ClientKey { port: key, clients }.encode());
        prop_assert_eq!(decoded, Some(ClientKey { port: key, clients }));
        survives(RangeEntry { first, following })?;
        for prefix in PortPrefix::all_of(&key, &BTreeSet::new()) {
            prop_assert_eq!(PortPrefix::decode(prefix.encode()), Some(prefix));
        }
        let span = |(first, size)| RingSpan { first, size };
        survives(PortEntry {
            everywhere: span(everywhere),
            here: span(here),
            service,
            vni,
            first,
            following,
            target,
            is_direct_return,
            is_host,
            is_encrypted,
            is_restricted,
            is_by_client,
            is_dockers,
            has_remote_tasks,
        })?;
    }

    #[test]
    fn no_port_key_is_misread(bytes: [u8; 24]) {
        let key = overlay_common::service::PortKey {
            address: overlay_common::address::Address::from_v6(bytes[..16].try_into().unwrap()),
            port: [bytes[16], bytes[17]],
            protocol: bytes[18],
            _reserved: bytes[19],
            following: bytes[20..22].try_into().unwrap(),
            _unused: bytes[22..].try_into().unwrap(),
        };
        if let Some(decoded) = PortKey::decode(key) {
            prop_assert_eq!(decoded.encode(), key);
        }
    }

    #[test]
    fn namespaces_survive(networks in prop::collection::vec(vni(), 0..20), flags: (bool, bool)) {
        let mut entry = NamespaceEntry::new(networks);
        (entry.is_host, entry.is_dockers) = flags;
        survives(entry)?;
    }

    #[test]
    fn no_block_key_is_misread(prefix in 0_u32..200, vni: [u8; 4], bytes: [u8; 16]) {
        let key = aya::maps::lpm_trie::Key::new(
            prefix,
            overlay_common::route::BlockKey { vni, address: bytes },
        );
        if let Some(block) = <(Vni, IpNet)>::decode(key) {
            let again = block.encode();
            prop_assert_eq!(again.prefix_len(), prefix);
            prop_assert_eq!(again.data(), key.data());
        }
    }
}

#[test]
fn what_no_agent_writes_is_invalid() {
    let address = overlay_common::address::Address::from_v4([10, 1, 0, 5]);
    let entry = NamespaceEntry::HOST.encode();

    assert_eq!(Vni::decode(0), None);
    assert_eq!(
        OverlayAddress::decode(EndpointKey::new(1 << 24, address)),
        None
    );
    assert_eq!(BackendId::decode(0), None);
    assert_eq!(<()>::decode(1), None);
    assert_eq!(
        NamespaceEntry::decode(Namespace { count: 1, ..entry }),
        None
    );
    assert_eq!(
        NamespaceEntry::decode(Namespace { count: 99, ..entry }),
        None
    );
}

#[test]
fn plans_and_programs_count_the_same_overhead() {
    assert_eq!(planner::OVERHEAD_V4, overlay_common::peer::OVERHEAD_V4);
    assert_eq!(planner::OVERHEAD_V6, overlay_common::peer::OVERHEAD_V6);
}

#[test]
fn plans_and_programs_mean_the_same_by_a_ring_of_one() {
    assert_eq!(RingSpan::SINGLE, overlay_common::service::RING_SINGLE);
}

#[test]
fn every_address_of_a_family_is_a_key_of_its_own() {
    let key = |address: &str| PortKey {
        address: address.parse().unwrap(),
        protocol: Protocol::Tcp,
        port: 80,
        following: 0,
    };

    let v4 = key("0.0.0.0").encode();
    let v6 = key("::").encode();

    assert_eq!(v4.address, overlay_common::service::EVERY_IPV4);
    assert_eq!(v6.address, overlay_common::service::EVERY_IPV6);
    assert_ne!(v4, v6);
}

#[test]
fn entries_and_programs_hold_the_same_number_of_networks() {
    let capacity = overlay_common::socket::NAMESPACE_NETWORKS;
    assert_eq!(overlay_model::NAMESPACE_NETWORKS, capacity);
}

#[test]
fn a_block_of_ipv4_is_a_long_prefix_of_its_mapped_address() {
    let vni = Vni::try_from(0x01_0203).unwrap();

    let block: IpNet = "10.1.0.64/26".parse().unwrap();
    let key = (vni, block).encode();

    assert_eq!(key.prefix_len(), 32 + 96 + 26);
    assert_eq!(key.data().vni, [0, 1, 2, 3]);
    assert_eq!(
        key.data().address,
        [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 255, 255, 10, 1, 0, 64]
    );
}
