//! Finds firewall rules that were written for our gateway, and miss the containers on Docker's.

use ipnet::IpNet;
use overlay_model::TransitPools;

use super::{
    GATEWAY_NAME, docker_gateway,
    firewall::{
        legacy_listings,
        listing::{Chain, Ruleset, without_counters},
        net,
    },
    front, is_own_table, nft,
};

/// The beginning of the names of the agent's chains in iptables.
const OWN_CHAINS: &str = "OVERLAY-";

/// All such rules on this host. It lists the whole firewall.
pub(crate) fn rules(pools: TransitPools) -> Vec<String> {
    let mut rules = find(
        &Ruleset::read(&nft::text(&["ruleset"]).unwrap_or_default()),
        pools,
    );
    for table in ["raw", "mangle", "nat", "filter"] {
        for listing in legacy_listings(table) {
            rules.extend(find(&Ruleset::read_iptables("", table, &listing), pools));
        }
    }
    rules
}

/// Only the administrator's chains count. firewalld has the gateway in Docker's zone.
fn find(ruleset: &Ruleset, pools: TransitPools) -> Vec<String> {
    let chains = ruleset.chains.iter().filter(|chain| {
        !is_own_table(&chain.table)
            && chain.table != "firewalld"
            && !chain.name.starts_with(OWN_CHAINS)
    });
    let found = |chain: &Chain| {
        let rules: Vec<String> = chain.rules.iter().map(|it| without_counters(it)).collect();
        relying(&rules, pools)
    };
    chains.flat_map(found).collect()
}

/// The routing mesh passes our gateway on every host. So a rule that accepts is only found in a chain that accepts nothing for
/// Docker's gateway, and any other rule if the chain does not repeat it for Docker's gateway.
fn relying(chain: &[String], pools: TransitPools) -> Vec<String> {
    let accepts = |rule: &str| {
        let verdict = rule
            .split(" comment \"")
            .next()
            .unwrap_or(rule)
            .to_lowercase();
        verdict.ends_with("accept") || verdict.ends_with("return")
    };
    let names_bridge = |rule: &str| {
        [docker_gateway::NAME, "docker*", "docker+"]
            .iter()
            .any(|it| rule.contains(it))
    };
    let admits_docker = chain.iter().any(|rule| accepts(rule) && names_bridge(rule));
    let relies = |rule: &&String| {
        let words: Vec<&str> = rule.split([' ', ',', '"']).collect();
        // The agent's own rules name the front address, and jump to its chains or to DOCKER-USER.
        let nets = || words.iter().flat_map(|it| it.split('-')).filter_map(net);
        let is_front = |it: IpNet| it == front(pools, it.addr().is_ipv4()).into();
        let is_own = nets().any(is_front) && accepts(rule)
            || rule.contains(OWN_CHAINS)
            || rule.ends_with(" DOCKER-USER");
        let names_pool = nets().any(|it| pools.iter().any(|pool| pool.contains(&it)));
        let is_repeated = || {
            let twin = rule.replace(GATEWAY_NAME, docker_gateway::NAME);
            words.contains(&docker_gateway::NAME) || chain.contains(&twin)
        };
        let states = rule.to_lowercase();
        let is_for_replies = states.contains("established") && !states.contains("new");
        let is_harmless = is_own || accepts(rule) && (admits_docker || is_for_replies);
        !is_harmless && (names_pool || words.contains(&GATEWAY_NAME) && !is_repeated())
    };
    chain.iter().filter(relies).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(ruleset: &Ruleset) -> Vec<String> {
        let pools = TransitPools {
            ipv4: "172.18.128.0/17".parse().ok(),
            docker_range: "172.18.0.0/16".parse().ok(),
            ..TransitPools::usual()
        };
        find(ruleset, pools)
    }

    #[test]
    fn only_rules_without_a_counterpart_for_docker_count() {
        for (rules, count) in [
            ("-i ovgw -d 192.0.2.9/32 -j DROP", 1),
            ("-o ovgw -j DROP;-i docker_gwbridge -j DROP", 1),
            ("-o ovgw -j DROP;-o docker_gwbridge -j DROP", 0),
            ("-i ovgw -j ACCEPT", 1),
            (
                "-i ovgw -m conntrack --ctstate RELATED,ESTABLISHED -j ACCEPT",
                0,
            ),
            ("-i ovgw -j ACCEPT;-i docker+ -j ACCEPT", 0),
            ("-i ovgw -j ACCEPT;-i docker0 -j ACCEPT", 1),
            ("-s 172.18.128.0/32 -j DROP", 1),
            ("-s 172.18.128.0/17 -j REJECT", 1),
            ("-s 172.18.0.0/16 -j REJECT", 0),
            ("-i ovgw -j OVERLAY-FORWARD;-o ovgw -j DOCKER-USER", 0),
            ("-s 172.18.128.0/32 -i ovgw -j ACCEPT", 0),
            (
                &format!(
                    "-s {}/128 -i ovgw -j ACCEPT",
                    front(TransitPools::usual(), false)
                ),
                0,
            ),
        ] {
            let listing = format!(
                "-A C {}\n-A OVERLAY-CT -o ovgw -j DROP",
                rules.replace(';', "\n-A C ")
            );

            assert_eq!(
                found(&Ruleset::read_iptables("", "filter", &listing)).len(),
                count,
                "{rules}"
            );
        }
    }

    #[test]
    fn the_agents_tables_and_the_counters_are_ignored() {
        let listing = r#"table ip overlay {
            chain leaving {
                iifname "ovgw" drop
            }
        }
        table inet filter {
            chain forward {
                iifname "ovgw" tcp dport 25 counter packets 1 bytes 60 drop
                iifname "docker_gwbridge" tcp dport 25 counter packets 0 bytes 0 drop
                iifname { "ovgw", "docker_gwbridge" } tcp dport 23 drop
                iifname "ovgw" tcp dport 22 counter packets 0 bytes 0 drop
            }
        }"#;

        assert_eq!(
            found(&Ruleset::read(listing)),
            [r#"iifname "ovgw" tcp dport 22 drop"#]
        );
    }
}
