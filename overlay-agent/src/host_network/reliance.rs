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

/// What separates the words of a rule.
const SEPARATORS: [char; 3] = [' ', ',', '"'];

/// All such rules on this host. It lists the whole firewall.
pub(crate) fn rules(pools: TransitPools) -> Vec<String> {
    let subnets = docker_gateway::subnets();
    let find = |ruleset| find(&ruleset, pools, &subnets);
    let mut rules = find(Ruleset::read(&nft::text(&["ruleset"]).unwrap_or_default()));
    for table in ["raw", "mangle", "nat", "filter"] {
        for listing in legacy_listings(table) {
            rules.extend(find(Ruleset::read_iptables("", table, &listing)));
        }
    }
    rules
}

/// Only the administrator's chains count. firewalld has the gateway in Docker's zone. `subnets` are those of Docker's gateway.
fn find(ruleset: &Ruleset, pools: TransitPools, subnets: &[IpNet]) -> Vec<String> {
    let chains = ruleset.chains.iter().filter(|chain| {
        !is_own_table(&chain.table)
            && chain.table != "firewalld"
            && !chain.name.starts_with(OWN_CHAINS)
    });
    let found = |chain: &Chain| {
        let rules: Vec<String> = chain.rules.iter().map(|it| without_counters(it)).collect();
        relying(&rules, pools, subnets)
    };
    chains.flat_map(found).collect()
}

/// The routing mesh passes our gateway on every host. So a rule that accepts is only found in a chain that accepts nothing for
/// Docker's gateway, and any other rule if the chain does not repeat it for Docker's gateway.
fn relying(chain: &[String], pools: TransitPools, subnets: &[IpNet]) -> Vec<String> {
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
        let words: Vec<&str> = rule.split(SEPARATORS).collect();
        // The agent's own rules name the front address, and jump to its chains or to DOCKER-USER.
        let nets = || words.iter().flat_map(|it| it.split('-')).filter_map(net);
        let is_front = |it: IpNet| it == front(pools, it.addr().is_ipv4()).into();
        let is_own = nets().any(is_front) && accepts(rule)
            || rule.contains(OWN_CHAINS)
            || rule.ends_with(" DOCKER-USER");
        // If Docker's gateway lacks an address family, all containers that have that family are on ours.
        let is_shared = |it: IpNet| subnets.is_empty() || of_family(subnets, it).is_some();
        let names_pool = nets().any(|it| is_in_pool(pools, it) && is_shared(it));
        let names_gateway = words.contains(&GATEWAY_NAME) && !words.contains(&docker_gateway::NAME);
        let is_repeated = || {
            let copy = for_docker(rule, pools, subnets);
            copy != **rule && chain.contains(&copy)
        };
        let states = rule.to_lowercase();
        let is_for_replies = states.contains("established") && !states.contains("new");
        let is_harmless = is_own || accepts(rule) && (admits_docker || is_for_replies);
        !is_harmless && (names_pool || names_gateway) && !is_repeated()
    };
    chain.iter().filter(relies).cloned().collect()
}

/// The rule with the name and the subnets of Docker's gateway in place of those of ours.
fn for_docker(rule: &str, pools: TransitPools, subnets: &[IpNet]) -> String {
    let translate = |piece: &str| {
        let word = piece.trim_end_matches(SEPARATORS);
        let in_pool = net(word).filter(|it| is_in_pool(pools, *it));
        match in_pool.and_then(|it| of_family(subnets, it)) {
            Some(subnet) => piece.replace(word, &subnet.to_string()),
            None => piece.replace(GATEWAY_NAME, docker_gateway::NAME),
        }
    };
    rule.split_inclusive(SEPARATORS).map(translate).collect()
}

fn is_in_pool(pools: TransitPools, net: IpNet) -> bool {
    pools.iter().any(|pool| pool.contains(&net))
}

fn of_family(subnets: &[IpNet], like: IpNet) -> Option<IpNet> {
    let mut subnets = subnets.iter().copied();
    subnets.find(|it| it.addr().is_ipv4() == like.addr().is_ipv4())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(ruleset: &Ruleset) -> Vec<String> {
        found_with(ruleset, &["172.18.0.0/16", "fd00:d::/64"])
    }

    fn found_with(ruleset: &Ruleset, subnets: &[&str]) -> Vec<String> {
        let subnets: Vec<IpNet> = subnets.iter().map(|it| it.parse().unwrap()).collect();
        let pools = TransitPools {
            ipv4: "172.18.128.0/17".parse().ok(),
            docker_range: "172.18.0.0/16".parse().ok(),
            ..TransitPools::usual()
        };
        find(ruleset, pools, &subnets)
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
            ("-s 172.18.128.0/17 -j DROP;-s 172.18.0.0/16 -j DROP", 0),
            ("-s 172.18.128.0/17 -j DROP;-d 172.18.0.0/16 -j DROP", 1),
            ("-s 172.18.128.0/17 -j DROP;-s 172.17.0.0/16 -j DROP", 1),
            ("-s 172.18.128.9-172.18.128.20 -j DROP", 1),
            (
                "-s 172.18.128.0/17 -i ovgw -j DROP;-s 172.18.0.0/16 -i docker_gwbridge -j DROP",
                0,
            ),
            (
                "-s 172.18.128.0/17 -i ovgw -j DROP;-s 172.18.128.0/17 -i docker_gwbridge -j DROP",
                2,
            ),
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
    fn a_rule_for_the_ipv6_pool_needs_a_copy_unless_dockers_gateway_lacks_ipv6() {
        let ban = format!("-A C -s {} -j DROP", TransitPools::usual().ipv6.unwrap());
        let copied = format!("{ban}\n-A C -s fd00:d::/64 -j DROP");
        let both = ["172.18.0.0/16", "fd00:d::/64"];
        for (listing, subnets, count) in [
            (&ban, &both[..], 1),
            (&copied, &both[..], 0),
            (&ban, &both[..1], 0),
            (&ban, &[], 1),
        ] {
            let ruleset = Ruleset::read_iptables("", "filter", listing);

            assert_eq!(
                found_with(&ruleset, subnets).len(),
                count,
                "{listing} with {subnets:?}"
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
