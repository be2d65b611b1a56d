//! Settings of outside access: whether containers have it, through whose gateway, and the transit address pools.

use ipnet::IpNet;
use overlay_model::{
    HostGateway, TransitPools, last_transit_position,
    subnet::{overlap, unfit_for_containers},
};

use super::{
    network::parse_net,
    problem::{Problem, ValueError},
    typed,
};

const KEY: &str = "outside.transit_pools";

/// The gateway's own addresses.
const GATEWAY: [&str; 2] = ["169.254.53.52/30", "fd6f:7665:726c:53::/64"];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct OutsideSettings {
    pub enabled: bool,
    /// The gateway of Docker's containers; `None`: the one that the host has had, or Docker's on a new host of Docker Swarm.
    pub gateway: Option<HostGateway>,
    /// `None`: the agent chooses the pools, and chooses again if the host's routes change.
    pub pools: Option<TransitPools>,
    /// Whether the host keeps the addresses of 0.4.0; `None`: if it has had them.
    pub legacy_addresses: Option<bool>,
}

pub(super) fn check(typed: &typed::Outside) -> Result<OutsideSettings, ValueError> {
    let pools = typed.transit_pools.as_deref().map(pools).transpose();
    let pools = pools.map_err(|problem| problem.at_key(KEY))?;
    let enabled = typed.enabled.unwrap_or(true);
    if !enabled && typed.gateway == Some(HostGateway::Docker) {
        return Err(Problem::GatewayWithoutOutside.at_key("outside.gateway"));
    }
    Ok(OutsideSettings {
        enabled,
        gateway: typed.gateway,
        pools,
        legacy_addresses: typed.legacy_addresses,
    })
}

fn pools(texts: &[String]) -> Result<TransitPools, Problem> {
    let mut pools = TransitPools::default();
    for text in texts {
        let net = parse_net(text)?;
        if let Some(what) = unfit_for_containers(net).filter(|_| !is_reserved(net)) {
            return Err(Problem::NotForContainers { net, what });
        }
        let gateway = GATEWAY
            .iter()
            .filter_map(|gateway| gateway.parse::<IpNet>().ok());
        if let Some(other) = gateway.into_iter().find(|gateway| overlap(net, *gateway)) {
            return Err(Problem::PoolOverlapsGateway { net, other });
        }
        if last_transit_position(net) == 0 {
            return Err(Problem::PoolTooSmall { net });
        }
        let of_family = match net {
            IpNet::V4(_) => &mut pools.ipv4,
            IpNet::V6(_) => &mut pools.ipv6,
        };
        if let Some(other) = of_family.replace(net) {
            return Err(Problem::PoolsOfOneFamily { net, other });
        }
    }
    Ok(pools)
}

/// Whether a pool is in 240.0.0.0/4. Other hosts may refuse such addresses, but they never see them.
fn is_reserved(net: IpNet) -> bool {
    let IpNet::V4(net) = net else { return false };
    net.network().octets()[0] >= 240 && !net.broadcast().is_broadcast()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(texts: &[&str]) -> Result<OutsideSettings, String> {
        let texts = texts.iter().map(|text| (*text).to_owned()).collect();
        let typed = typed::Outside {
            enabled: None,
            gateway: None,
            legacy_addresses: None,
            transit_pools: Some(texts),
        };
        check(&typed).map_err(|error| error.problem.to_string())
    }

    #[test]
    fn by_default_both_families_have_external_access() {
        let settings = check(&typed::Outside::default())
            .map_err(|_refused| ())
            .unwrap();

        assert!(settings.enabled);
        assert_eq!(settings.pools, None);
    }

    #[test]
    fn dockers_gateway_cannot_be_combined_with_no_outside_access() {
        let typed = typed::Outside {
            enabled: Some(false),
            gateway: Some(HostGateway::Docker),
            ..typed::Outside::default()
        };

        let refused = check(&typed).map_err(|error| error.problem.to_string());

        assert!(refused.unwrap_err().contains("outside.enabled"));
    }

    #[test]
    fn one_family_alone_can_have_external_access() {
        let settings = checked(&["100.64.0.0/24"]).unwrap();

        let pools = settings.pools.unwrap();
        assert_eq!((pools.ipv6, pools.last()), (None, 254));
    }

    #[test]
    fn the_range_that_the_agent_chooses_can_be_set() {
        let usual = TransitPools::usual();
        let texts: Vec<String> = usual.iter().map(|pool| pool.to_string()).collect();
        let texts: Vec<&str> = texts.iter().map(String::as_str).collect();

        assert_eq!(checked(&texts).unwrap().pools, Some(usual));
    }

    #[test]
    fn what_cannot_be_a_pool_is_refused() {
        for (texts, message) in [
            (vec!["100.127.0.1/16"], "100.127.0.0/16"),
            (vec!["pool"], "pool"),
            (vec!["127.0.0.0/16"], "loopback"),
            (vec!["255.255.0.0/16"], "reserved"),
            (vec!["100.127.0.0/31"], "no usable address"),
            (
                vec!["100.127.0.0/16", "100.126.0.0/16"],
                "same address family",
            ),
            (vec!["169.254.0.0/16"], "169.254.53.52/30"),
            (vec!["fd6f:7665:726c::/48"], "fd6f:7665:726c:53::/64"),
        ] {
            let refused = checked(&texts).unwrap_err();

            assert!(refused.contains(message), "{texts:?}: {refused}");
        }
    }
}
