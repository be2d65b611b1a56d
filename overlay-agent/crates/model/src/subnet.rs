//! Rules for subnets of containers and for the addresses in them.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

/// Longest prefixes that leave a gateway and a container.
const LONGEST_IPV4: u8 = 30;
const LONGEST_IPV6: u8 = 126;

/// Least MTU of a network with IPv6 (RFC 8200, 5) and of one without (RFC 1122, 3.3.3).
const LEAST_MTU_IPV6: u32 = 1280;
const LEAST_MTU_IPV4: u32 = 576;

/// The longest prefix of this subnet's family that leaves space for a gateway and a container.
pub fn longest_prefix(net: IpNet) -> u8 {
    match net {
        IpNet::V4(_) => LONGEST_IPV4,
        IpNet::V6(_) => LONGEST_IPV6,
    }
}

/// Whether two subnets overlap, which means that one contains the other.
pub fn overlap(one: IpNet, other: IpNet) -> bool {
    one.contains(&other) || other.contains(&one)
}

/// Why containers cannot have a subnet's addresses; `None` if they can. Some would look like IPv4 addresses in the
/// tables.
pub fn unfit_for_containers(net: IpNet) -> Option<&'static str> {
    let v4 = |a, b, c, d, length| Ipv4Net::new_assert(Ipv4Addr::new(a, b, c, d), length).into();
    let v6 = |first, length| {
        Ipv6Net::new_assert(Ipv6Addr::new(first, 0, 0, 0, 0, 0, 0, 0), length).into()
    };
    let mapped = Ipv6Net::new_assert(Ipv4Addr::UNSPECIFIED.to_ipv6_mapped(), 96).into();
    let loopback = Ipv6Net::new_assert(Ipv6Addr::LOCALHOST, 128).into();
    let reserved: [(IpNet, &'static str); 8] = [
        (v4(0, 0, 0, 0, 8), "reserved addresses (0.0.0.0/8)"),
        (v4(127, 0, 0, 0, 8), "loopback addresses (127.0.0.0/8)"),
        (v4(224, 0, 0, 0, 4), "multicast addresses (224.0.0.0/4)"),
        (v4(240, 0, 0, 0, 4), "reserved addresses (240.0.0.0/4)"),
        (mapped, "IPv4-mapped addresses (::ffff:0:0/96)"),
        (loopback, "the loopback address (::1)"),
        (v6(0xfe80, 10), "link-local addresses (fe80::/10)"),
        (v6(0xff00, 8), "multicast addresses (ff00::/8)"),
    ];
    let hit = reserved.into_iter().find(|(range, _)| overlap(net, *range));
    hit.map(|(_, what)| what)
}

/// Why no host can have an address of a subnet: `network` or `broadcast`. IPv6 has only the first (RFC 4291, 2.6.1).
pub fn not_a_host(address: IpAddr, subnet: IpNet) -> Option<&'static str> {
    if address == subnet.network() {
        Some("network")
    } else if address == subnet.broadcast() && address.is_ipv4() {
        Some("broadcast")
    } else {
        None
    }
}

/// The first host address of a subnet, which is the default gateway.
pub fn first_host(subnet: IpNet) -> IpAddr {
    match subnet {
        IpNet::V4(net) => Ipv4Addr::from_bits(net.network().to_bits() | 1).into(),
        IpNet::V6(net) => Ipv6Addr::from_bits(net.network().to_bits() | 1).into(),
    }
}

/// The least MTU of a network with these subnets, bytes, and the family that requires it.
pub fn least_mtu(subnets: &[IpNet]) -> (&'static str, u32) {
    if subnets.iter().any(|net| net.addr().is_ipv6()) {
        ("IPv6", LEAST_MTU_IPV6)
    } else {
        ("IPv4", LEAST_MTU_IPV4)
    }
}

/// The lower and the upper half of a block; `None` for a single address.
pub fn halves(block: IpNet) -> Option<[IpNet; 2]> {
    let half = |address| Some(IpNet::new(address, block.prefix_len() + 1).ok()?.trunc());
    Some([half(block.network())?, half(block.broadcast())?])
}

/// What is left of `whole` without `part`, in as few blocks as possible, the largest first.
pub fn without(whole: IpNet, part: IpNet) -> Vec<IpNet> {
    if !overlap(whole, part) {
        return vec![whole];
    }
    let mut rest = Vec::new();
    let mut around = whole;
    while !part.contains(&around)
        && let Some([lower, upper]) = halves(around)
    {
        let (with, other) = if upper.contains(&part) {
            (upper, lower)
        } else {
            (lower, upper)
        };
        rest.push(other);
        around = with;
    }
    rest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rest_of_a_block() {
        let net = |text: &str| text.parse::<IpNet>().unwrap();
        for (part, expected) in [
            ("10.1.0.0/28", "[]"),
            ("10.1.0.0/24", "[]"),
            ("10.1.0.16/29", "[10.1.0.0/28]"),
            ("10.1.0.8/29", "[10.1.0.0/29]"),
            (
                "10.1.0.5/32",
                "[10.1.0.8/29, 10.1.0.0/30, 10.1.0.6/31, 10.1.0.4/32]",
            ),
        ] {
            let rest = without(net("10.1.0.0/28"), net(part));

            assert_eq!(format!("{rest:?}"), expected, "{part}");
        }
    }
}
