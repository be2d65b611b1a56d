//! Address pools, from which networks get their subnets.

use std::net::{Ipv4Addr, Ipv6Addr};

use ipnet::{IpNet, Ipv4Net, Ipv6Net};
use serde::{Deserialize, Serialize};

use super::ClusterId;

/// An address range that is divided into subnets of one size.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct Pool {
    pub net: IpNet,
    /// Prefix length of each subnet.
    pub mask_length: u8,
}

impl Pool {
    /// 10.0.0.0/8 in /24.
    pub fn default_ipv4() -> Self {
        Self {
            net: Ipv4Net::new_assert(Ipv4Addr::new(10, 0, 0, 0), 8).into(),
            mask_length: 24,
        }
    }

    /// A unique local /48 (RFC 4193) in /64, with a global ID derived from the cluster's identifier.
    pub fn default_ipv6(cluster: ClusterId) -> Self {
        let global = cluster.bits() >> 88;
        let first = (0xfd << 120) | (global << 80);
        Self {
            net: Ipv6Net::new_assert(Ipv6Addr::from_bits(first), 48).into(),
            mask_length: 64,
        }
    }
}
