//! Default address pools, and which of their subnets are free.

use ipnet::IpNet;
use overlay_model::{
    ClusterId, Pool,
    subnet::{longest_prefix, overlap, unfit_for_containers},
};

use super::{
    ChangeRefusal, Family,
    family::{bits, size},
};

fn check(pool: Pool) -> Result<(), ChangeRefusal> {
    let Pool { net, mask_length } = pool;
    if net != net.trunc() {
        return Err(ChangeRefusal::HostBits { net });
    }
    if let Some(what) = unfit_for_containers(net) {
        let what = what.to_owned();
        return Err(ChangeRefusal::NotForContainers { net, what });
    }
    if mask_length < net.prefix_len() || mask_length > longest_prefix(net) {
        let longest = longest_prefix(net);
        return Err(ChangeRefusal::MaskLength {
            net,
            mask_length,
            longest,
        });
    }
    Ok(())
}

/// Checks the pools of a new cluster, and adds the default for each family without one.
pub(super) fn complete(
    mut pools: Vec<Pool>,
    cluster: ClusterId,
) -> Result<Vec<Pool>, ChangeRefusal> {
    for (position, pool) in pools.iter().enumerate() {
        check(*pool)?;
        let before = pools.iter().take(position);
        if let Some(other) = before
            .map(|other| other.net)
            .find(|o| overlap(*o, pool.net))
        {
            return Err(ChangeRefusal::PoolsOverlap {
                net: pool.net,
                other,
            });
        }
    }
    for default in [Pool::default_ipv4(), Pool::default_ipv6(cluster)] {
        let family = Family::of(default.net);
        if !pools.iter().any(|pool| Family::of(pool.net) == family) {
            pools.push(default);
        }
    }
    Ok(pools)
}

/// The lowest subnet, of the first pool that has one, that overlaps none of `used`.
pub fn smallest_free(pools: &[Pool], family: Family, used: &[IpNet]) -> Option<IpNet> {
    let mut used: Vec<(u128, u128)> = used
        .iter()
        .filter(|net| Family::of(**net) == family)
        .map(|net| (bits(net.network()), bits(net.broadcast())))
        .collect();
    used.sort_unstable();
    pools
        .iter()
        .filter(|pool| Family::of(pool.net) == family)
        .find_map(|pool| smallest_free_of(*pool, family, &used))
}

/// Iterates over the used subnets, so its time depends on their number, not on the size of the pool.
fn smallest_free_of(pool: Pool, family: Family, used: &[(u128, u128)]) -> Option<IpNet> {
    let end = bits(pool.net.broadcast());
    let exponent = pool.net.max_prefix_len().saturating_sub(pool.mask_length);
    let step = size(family.net(0, exponent));
    let mut candidate = bits(pool.net.network());
    for (first, last) in used.iter().copied() {
        if last < candidate {
            continue;
        }
        if first > candidate + (step - 1) {
            break;
        }
        candidate = last.checked_add(1)?.checked_next_multiple_of(step)?;
        if candidate > end {
            return None;
        }
    }
    Some(family.net(candidate, exponent))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn net(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn pool(text: &str, mask_length: u8) -> Pool {
        Pool {
            net: net(text),
            mask_length,
        }
    }

    #[test]
    fn the_lowest_subnet_beside_what_is_used() {
        let default = Pool::default_ipv4();
        for (used, free) in [
            (vec![], Some("10.0.0.0/24")),
            (vec!["10.0.0.0/24"], Some("10.0.1.0/24")),
            (vec!["10.0.1.0/24"], Some("10.0.0.0/24")),
            (vec!["10.0.0.5/32"], Some("10.0.1.0/24")),
            (vec!["10.0.0.0/9", "10.0.1.0/24"], Some("10.128.0.0/24")),
            (vec!["192.168.0.0/16"], Some("10.0.0.0/24")),
            (vec!["fd00::/8"], Some("10.0.0.0/24")),
            (vec!["10.0.0.0/9", "10.128.0.0/9"], None),
            (vec!["0.0.0.0/1"], None),
        ] {
            let used: Vec<IpNet> = used.into_iter().map(net).collect();

            assert_eq!(
                smallest_free(&[default], Family::Ipv4, &used),
                free.map(net),
                "{used:?}"
            );
        }
    }

    #[test]
    fn the_next_pool_serves_when_the_first_is_used_up() {
        let pools = [pool("10.9.0.0/24", 25), pool("10.1.0.0/16", 20)];
        let mut used = Vec::new();
        for expected in ["10.9.0.0/25", "10.9.0.128/25", "10.1.0.0/20"] {
            let free = smallest_free(&pools, Family::Ipv4, &used).unwrap();
            assert_eq!(free, net(expected));
            used.push(free);
        }
    }

    #[test]
    fn the_ipv6_pool_is_unique_local_and_the_clusters_own() {
        let one = Pool::default_ipv6(ClusterId::from_random(u128::MAX));
        let other = Pool::default_ipv6(ClusterId::from_random(1 << 100));

        assert_eq!(one.net, net("fdff:ffff:ffff::/48"));
        assert_eq!(other.net, net("fd00:0:1000::/48"));
        assert_eq!(
            smallest_free(&[one], Family::Ipv6, &[net("fdff:ffff:ffff::/64")]),
            Some(net("fdff:ffff:ffff:1::/64"))
        );
    }

    #[test]
    fn the_end_of_all_addresses_is_no_trouble() {
        let last = pool("fdff:ffff:ffff::/48", 64);
        let all = net("8000::/1");

        assert_eq!(smallest_free(&[last], Family::Ipv6, &[all]), None);
    }
}
