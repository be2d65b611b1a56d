//! Subnets for networks that Docker is about to create. Pure.

use std::{collections::BTreeMap, net::IpAddr, time::Duration};

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_cluster::state::{Family, smallest_free};
use overlay_docker::message::RequestPool;
use overlay_model::{
    Pool,
    subnet::{first_host, longest_prefix},
};
use tokio::time::Instant;

/// How long Docker may take from asking for a subnet to creating its network.
const OFFER_TIME: Duration = Duration::from_mins(1);

/// Subnets that Docker has got, until it has created their networks. Compose creates several at the same time.
#[derive(Debug, Default)]
pub(super) struct Offers(BTreeMap<IpNet, Offer>);

#[derive(Debug)]
struct Offer {
    /// `--ip-range`, which Docker does not repeat when it creates the network.
    range: Option<IpNet>,
    since: Instant,
}

impl Offers {
    /// Offers the requested subnet, or else one of `pools` that overlaps nothing `used`.
    pub(super) fn make(
        &mut self,
        call: &RequestPool,
        pools: &[Pool],
        mut used: Vec<IpNet>,
        now: Instant,
    ) -> Result<IpNet, ApiError> {
        self.0.retain(|_, offer| now < offer.since + OFFER_TIME);
        used.extend(self.0.keys());
        let subnet = call.subnet().map_or_else(|| free(call, pools, &used), Ok)?;
        let range = call.range();
        self.0.insert(subnet, Offer { range, since: now });
        Ok(subnet)
    }

    /// As with Docker's own address driver, the default gateway is the first address that a container could get.
    pub(super) fn gateway(&self, subnet: IpNet) -> IpAddr {
        let first = self.range(subnet).map(|range| range.network());
        let first = first.filter(|first| *first != subnet.network());
        first.unwrap_or_else(|| first_host(subnet))
    }

    pub(super) fn range(&self, subnet: IpNet) -> Option<IpNet> {
        self.0.get(&subnet)?.range
    }

    /// Docker has created the network of these subnets.
    pub(super) fn end(&mut self, subnets: &[IpNet]) {
        self.0.retain(|subnet, _| !subnets.contains(subnet));
    }
}

fn free(call: &RequestPool, pools: &[Pool], used: &[IpNet]) -> Result<IpNet, ApiError> {
    let family = if call.v6 { Family::Ipv6 } else { Family::Ipv4 };
    let sized = pools.iter().filter_map(|pool| {
        let mask_length = call.prefix_length().unwrap_or(pool.mask_length);
        let lengths = pool.net.prefix_len()..=longest_prefix(pool.net);
        lengths.contains(&mask_length).then_some(Pool {
            mask_length,
            ..*pool
        })
    });
    smallest_free(&sized.collect::<Vec<_>>(), family, used).ok_or_else(|| {
        let size = call
            .prefix_length()
            .map(|length| format!(" of size /{length}"));
        ApiError::conflict(format!(
            "the cluster's address pools have no free {} subnet{}",
            family.name(),
            size.unwrap_or_default()
        ))
        .with_help("specify one with --subnet")
    })
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, from_value, json};

    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn offer(offers: &mut Offers, call: Value, now: Instant) -> String {
        let pools = [("172.28.0.0/16", 24), ("fd00:9::/48", 64)].map(|(text, mask_length)| Pool {
            net: net(text),
            mask_length,
        });
        let used = vec![net("172.28.0.0/24")];
        let made = offers.make(&from_value(call).unwrap(), &pools, used, now);
        made.map_or_else(|error| error.error, |subnet| subnet.to_string())
    }

    #[test]
    fn networks_that_are_created_together_get_different_subnets_of_the_pools() {
        let (mut offers, now) = (Offers::default(), Instant::now());

        for (call, expected) in [
            (json!({}), "172.28.1.0/24"),
            (json!({}), "172.28.2.0/24"),
            (json!({"Pool": "0.0.0.0/26"}), "172.28.3.0/26"),
            (json!({"Pool": "0.0.0.0/20"}), "172.28.16.0/20"),
            (json!({"V6": true}), "fd00:9::/64"),
            (json!({"V6": true, "Pool": "::/80"}), "fd00:9:0:1::/80"),
            (json!({"Pool": "10.9.0.0/24"}), "10.9.0.0/24"),
            (
                json!({"Pool": "0.0.0.0/8"}),
                "the cluster's address pools have no free IPv4 subnet of size /8",
            ),
            (
                json!({"Pool": "0.0.0.0/32"}),
                "the cluster's address pools have no free IPv4 subnet of size /32",
            ),
        ] {
            assert_eq!(offer(&mut offers, call, now), expected);
        }

        offers.end(&[net("172.28.2.0/24")]);
        assert_eq!(offer(&mut offers, json!({}), now), "172.28.2.0/24");
        assert_eq!(
            offer(&mut offers, json!({}), now + OFFER_TIME),
            "172.28.1.0/24"
        );
    }

    #[test]
    fn the_gateway_is_the_first_address_of_the_range() {
        for (range, gateway) in [
            ("", "10.9.0.1"),
            ("10.9.0.0/25", "10.9.0.1"),
            ("10.9.0.128/25", "10.9.0.128"),
        ] {
            let mut offers = Offers::default();
            let call = json!({"Pool": "10.9.0.0/24", "SubPool": range});
            let subnet = net(&offer(&mut offers, call, Instant::now()));

            assert_eq!(offers.gateway(subnet).to_string(), gateway);
            assert_eq!(offers.range(subnet), range.parse().ok());
        }
    }
}
