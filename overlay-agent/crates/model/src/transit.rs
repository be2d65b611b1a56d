//! Transit addresses, which replace containers' addresses in traffic to the outside.
//!
//! Each endpoint has a position, saved with its attachment. The position is the same in the pools of both families,
//! so that one number identifies the endpoint in either.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};

use crate::subnet::overlap;

/// Ranges for pools on hosts without a range of Docker's, for each address family the best first.
///
/// Nobody on the internet or in a private network has an address of 240.0.0.0/4 (RFC 1112), while others use every private
/// range: the shared address space is Tailscale's and carriers', 198.18.0.0/15 that of proxies that invent addresses, and
/// offices and containers are in 10.0.0.0/8, 172.16.0.0/12 and 192.168.0.0/16. Some programs use 240.0.0.0/8. The last two
/// ranges are better than none.
///
/// For IPv6 there are unique local prefixes (RFC 4193) whose bytes spell the name. The last one is for hosts on which all
/// of `fd00::/8` leads elsewhere.
const RANGES: [IpNet; 10] = [
    v4(250, 111, 16),
    v4(251, 111, 16),
    v4(252, 111, 16),
    v4(249, 111, 16),
    v4(198, 19, 16),
    v4(100, 127, 16),
    v6(0xfd6f, 0),
    v6(0xfd6f, 1),
    v6(0xfd6f, 2),
    v6(0xfc6f, 0),
];

/// Ranges that programs share without routes to all of it. Whoever has one address there may use any other, or drop its
/// packets.
const SHARED_RANGES: [IpNet; 2] = [v4(100, 64, 10), v4(198, 18, 15)];

/// The range that rules for containers usually name.
const DOCKERS_USUAL: IpNet = v4(172, 16, 12);

/// Shorter prefixes lead to the internet, like a default route: VPNs divide that into parts.
const LEAST_LENGTH: u8 = 8;

/// The pools of transit addresses, at most one of each family.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct TransitPools {
    /// For IPv4.
    pub ipv4: Option<IpNet>,
    /// For IPv6.
    pub ipv6: Option<IpNet>,
    /// Whether the host keeps the addresses of 0.4.0.
    pub are_legacy: bool,
    /// The range of Docker's that has the IPv4 pool.
    pub docker_range: Option<IpNet>,
    /// The address at which Docker's containers know their host, unless that keeps the addresses of 0.4.0.
    pub docker_host: Option<IpAddr>,
    /// `None` on a host without it, and where Docker's rules for it allow no exception.
    pub bridge: Option<DockerBridge>,
}

/// `docker_gwbridge`. The agent's gateway becomes a port of it, so that the host's firewall sees its packets there.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct DockerBridge {
    pub ifindex: u32,
    pub is_up: bool,
    /// Whether it has an IPv6 address.
    pub has_ipv6: bool,
    /// Whether the gateway is a port already. A full bridge refuses it.
    pub is_joined: bool,
    /// The address to which Docker translates the clients of its routing mesh, once the gateway is a port.
    pub sandbox: Option<Ipv4Addr>,
}

impl TransitPools {
    /// The best ranges of both address families.
    pub fn usual() -> Self {
        let first = |is_ipv4| {
            let mut ranges = RANGES.into_iter();
            ranges.find(|range| range.addr().is_ipv4() == is_ipv4)
        };
        Self {
            ipv4: first(true),
            ipv6: first(false),
            ..Self::default()
        }
    }

    /// Whether forward rules must be shown an alias, because they would not take the IPv4 pool for containers.
    pub fn need_alias(self) -> bool {
        let is_foreign = |pool| !DOCKERS_USUAL.contains(&pool);
        self.are_legacy || self.docker_range.is_none() && self.ipv4.is_some_and(is_foreign)
    }

    /// Whether the host's firewall sees the gateway's packets at Docker's bridge.
    pub fn are_on_bridge(self) -> bool {
        self.bridge.is_some_and(|it| it.is_joined)
    }

    /// See [`DockerBridge::sandbox`].
    pub fn sandbox(self) -> Option<Ipv4Addr> {
        self.bridge?.sandbox
    }

    /// The pools that exist, IPv4 first.
    pub fn iter(self) -> impl Iterator<Item = IpNet> {
        self.ipv4.into_iter().chain(self.ipv6)
    }

    /// The last position that has an address in every pool; 0 without pools.
    pub fn last(self) -> u32 {
        self.iter().map(last_transit_position).min().unwrap_or(0)
    }

    /// The transit address that replaces `address` of the endpoint at a position.
    pub fn address_for(self, address: IpAddr, position: Option<u32>) -> Option<IpAddr> {
        let pool = match address {
            IpAddr::V4(_) => self.ipv4,
            IpAddr::V6(_) => self.ipv6,
        };
        transit_address(pool?, position?)
    }
}

/// The network that keeps a pool from being used, among those to which the host has routes.
pub fn transit_conflict(pool: IpNet, others: &[IpNet]) -> Option<IpNet> {
    let is_shared_with = |other: IpNet| {
        let mut ranges = SHARED_RANGES.iter();
        ranges.any(|range| range.contains(&pool) && range.contains(&other))
    };
    let mut conflicts = others.iter().copied().filter(|other| {
        other.prefix_len() >= LEAST_LENGTH && (overlap(pool, *other) || is_shared_with(*other))
    });
    conflicts.next()
}

/// The best range for another pool of the same address family; `None` if none is free.
pub fn free_transit_pool(pool: IpNet, others: &[IpNet]) -> Option<IpNet> {
    let mut ranges = RANGES.into_iter().filter(|range| {
        range.addr().is_ipv4() == pool.addr().is_ipv4()
            && transit_conflict(*range, others).is_none()
    });
    ranges.next()
}

/// The end of a range of Docker's, which assigns addresses from the beginning. `None` if half of it is too small for the endpoints
/// of a dense host.
pub fn upper_transit_pool(range: IpNet) -> Option<IpNet> {
    let length = (range.prefix_len() + 1).max(17);
    (length <= 18).then(|| IpNet::new_assert(range.broadcast(), length).trunc())
}

const fn v4(first: u8, second: u8, length: u8) -> IpNet {
    IpNet::V4(Ipv4Net::new_assert(
        Ipv4Addr::new(first, second, 0, 0),
        length,
    ))
}

const fn v6(first: u16, fourth: u16) -> IpNet {
    let address = Ipv6Addr::new(first, 0x7665, 0x726c, fourth, 0, 0, 0, 0);
    IpNet::V6(Ipv6Net::new_assert(address, 64))
}

/// The address at a position of a pool, counted from the pool's own address, which has position 0 and is never
/// assigned. `None` beyond the pool's end, which excludes the broadcast address of an IPv4 pool.
pub fn transit_address(pool: IpNet, position: u32) -> Option<IpAddr> {
    if position == 0 || position > last_transit_position(pool) {
        return None;
    }
    Some(match pool {
        IpNet::V4(pool) => Ipv4Addr::from_bits(pool.network().to_bits() + position).into(),
        IpNet::V6(pool) => {
            Ipv6Addr::from_bits(pool.network().to_bits() + u128::from(position)).into()
        }
    })
}

/// The position of an address in a pool; `None` if [`transit_address`] never returns the address.
pub fn transit_position(pool: IpNet, address: IpAddr) -> Option<u32> {
    let distance = match (pool, address) {
        (IpNet::V4(pool), IpAddr::V4(address)) => {
            u128::from(address.to_bits()).checked_sub(pool.network().to_bits().into())
        }
        (IpNet::V6(pool), IpAddr::V6(address)) => {
            address.to_bits().checked_sub(pool.network().to_bits())
        }
        (IpNet::V4(_), IpAddr::V6(_)) | (IpNet::V6(_), IpAddr::V4(_)) => None,
    };
    let position = u32::try_from(distance?).ok()?;
    (1..=last_transit_position(pool))
        .contains(&position)
        .then_some(position)
}

/// The last position of a pool; 0 if the pool is too small for any.
pub fn last_transit_position(pool: IpNet) -> u32 {
    let host_bits = u32::from(pool.max_prefix_len() - pool.prefix_len());
    let addresses = 1_u128.checked_shl(host_bits).unwrap_or(u128::MAX);
    let unusable = match pool {
        // The pool's own address and the broadcast address.
        IpNet::V4(_) => 2,
        IpNet::V6(_) => 1,
    };
    u32::try_from(addresses.saturating_sub(unusable)).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    #[test]
    fn a_pool_is_the_end_of_a_large_range() {
        for (range, pool) in [
            ("172.18.0.0/16", Some("172.18.128.0/17")),
            ("10.0.0.0/8", Some("10.255.128.0/17")),
            ("10.9.0.0/17", Some("10.9.64.0/18")),
            ("10.9.0.0/18", None),
            ("10.9.0.1/32", None),
        ] {
            let found = upper_transit_pool(range.parse().unwrap());
            assert_eq!(found.map(|it| it.to_string()).as_deref(), pool);
        }
    }

    #[test]
    fn a_pool_keeps_clear_of_whoever_shares_its_range() {
        let conflict = |pool: &str, other: &str| transit_conflict(net(pool), &[net(other)]);
        for (pool, other, is_conflict) in [
            ("100.127.0.0/16", "100.127.3.4/32", true),
            ("100.127.0.0/16", "100.64.0.9/32", true),
            ("100.127.0.0/16", "100.100.100.200/32", true),
            ("100.127.0.0/16", "100.0.0.0/8", true),
            ("100.127.0.0/16", "10.1.0.0/16", false),
            // VPNs divide the default route.
            ("250.111.0.0/16", "128.0.0.0/1", false),
            ("250.111.0.0/16", "100.64.0.9/32", false),
            ("250.111.0.0/16", "250.0.0.0/8", true),
            ("fd6f:7665:726c::/64", "fd00::/8", true),
            ("fd6f:7665:726c::/64", "8000::/1", false),
            ("fd6f:7665:726c::/64", "fd7a:115c:a1e0::1/128", false),
        ] {
            let expected = is_conflict.then(|| net(other));
            assert_eq!(conflict(pool, other), expected, "{pool} and {other}");
        }
    }

    #[test]
    fn a_pool_moves_to_the_best_free_range_of_its_family() {
        let free = |pool: &str, others: &[&str]| {
            let others: Vec<IpNet> = others.iter().map(|other| net(other)).collect();
            free_transit_pool(net(pool), &others).map(|range| range.to_string())
        };

        let usual = TransitPools::usual();
        assert_eq!(
            free("100.127.0.0/16", &[]),
            usual.ipv4.map(|it| it.to_string())
        );
        assert_eq!(free("fd00::/64", &[]), usual.ipv6.map(|it| it.to_string()));
        let second = free("100.127.0.0/16", &["250.0.0.0/8"]);
        assert_eq!(second.as_deref(), Some("251.111.0.0/16"));
        let away = free("fd00::/64", &["fd00::/8"]);
        assert_eq!(away.as_deref(), Some("fc6f:7665:726c::/64"));
        let all = [
            "240.0.0.0/8",
            "249.0.0.0/8",
            "250.0.0.0/8",
            "251.0.0.0/8",
            "252.0.0.0/8",
            "198.18.0.1/32",
            "100.64.0.1/32",
        ];
        assert_eq!(free("100.127.0.0/16", &all), None);
    }

    #[test]
    fn one_position_has_an_address_in_each_family() {
        let address = |pool, position| transit_address(net(pool), position).unwrap().to_string();

        assert_eq!(address("100.127.0.0/16", 1), "100.127.0.1");
        assert_eq!(address("100.127.0.0/16", 258), "100.127.1.2");
        assert_eq!(address("fd6f:7665:726c::/64", 1), "fd6f:7665:726c::1");
        assert_eq!(
            address("fd6f:7665:726c::/64", 65_537),
            "fd6f:7665:726c::1:1"
        );
    }

    #[test]
    fn a_pool_ends() {
        for (pool, last) in [
            ("100.127.0.0/16", 65_534),
            ("192.0.2.0/30", 2),
            ("192.0.2.0/31", 0),
            ("192.0.2.0/32", 0),
            ("0.0.0.0/0", u32::MAX - 1),
            ("2001:db8::/126", 3),
            ("2001:db8::/128", 0),
            ("2001:db8::/64", u32::MAX),
            ("::/0", u32::MAX),
        ] {
            let pool = net(pool);

            assert_eq!(last_transit_position(pool), last, "{pool}");
            assert_eq!(transit_address(pool, 0), None, "{pool}");
            assert_eq!(transit_address(pool, last).is_some(), last > 0, "{pool}");
            if let Some(behind) = last.checked_add(1) {
                assert_eq!(transit_address(pool, behind), None, "{pool}");
            }
        }
    }

    #[test]
    fn an_address_leads_back_to_its_position() {
        for pool in [
            "100.127.0.0/16",
            "192.0.2.0/30",
            "fd6f:7665:726c::/64",
            "2001:db8::/126",
        ] {
            let pool = net(pool);
            let last = last_transit_position(pool);
            for position in [1, 2, last / 2 + 1, last] {
                let address = transit_address(pool, position).unwrap();

                assert_eq!(transit_position(pool, address), Some(position), "{address}");
            }
        }
    }

    #[test]
    fn an_address_elsewhere_has_no_position() {
        let v4 = net("100.127.0.0/16");
        let v6 = net("fd6f:7665:726c::/64");
        for address in [
            "100.126.255.255",
            "100.127.0.0",
            "100.127.255.255",
            "100.128.0.1",
            "::1",
        ] {
            assert_eq!(
                transit_position(v4, address.parse().unwrap()),
                None,
                "{address}"
            );
        }
        for address in [
            "fd6f:7665:726c::",
            "fd6f:7665:726c:0:1::",
            "fd6f:7665:726d::1",
            "100.127.0.1",
        ] {
            assert_eq!(
                transit_position(v6, address.parse().unwrap()),
                None,
                "{address}"
            );
        }
    }
}
