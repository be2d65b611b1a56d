//! Finds firewall rules that were written for our gateway, and miss the containers on Docker's.

use std::collections::BTreeMap;

use ipnet::IpNet;
use overlay_model::TransitPools;

use super::{
    GATEWAY_NAME, RULES_TABLE, docker_gateway,
    firewall::{legacy_listings, net},
    front, nft,
};

/// The beginning of the names of the agent's chains in iptables.
const OWN_CHAINS: &str = "OVERLAY-";

/// All such rules on this host. It lists the whole firewall.
pub(crate) fn rules(pools: TransitPools) -> Vec<String> {
    let mut chains = chains_of_nft(&nft::text(&["ruleset"]).unwrap_or_default());
    for table in ["raw", "mangle", "nat", "filter"] {
        chains.extend(legacy_listings(table).flat_map(|it| chains_of_iptables(&it)));
    }
    chains.iter().flat_map(|it| relying(it, pools)).collect()
}

/// The rules of each chain of the administrator's. firewalld has the gateway in Docker's zone.
fn chains_of_nft(listing: &str) -> Vec<Vec<String>> {
    let (mut chains, mut table, mut is_foreign) = (Vec::<Vec<String>>::new(), "", false);
    for line in listing.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            ["table", _, name, ..] => (table, is_foreign) = (name, false),
            ["chain", name, ..] => {
                is_foreign = !table.starts_with(RULES_TABLE)
                    && table != "firewalld"
                    && !name.starts_with(OWN_CHAINS);
                chains.push(Vec::new());
            }
            _ if is_foreign => chains
                .last_mut()
                .into_iter()
                .for_each(|it| it.push(without_counts(&words))),
            _ => {}
        }
    }
    chains
}

fn without_counts(words: &[&str]) -> String {
    let (mut kept, mut rest) = (Vec::new(), words);
    loop {
        rest = match rest {
            [] => return kept.join(" "),
            ["counter", "packets", _, "bytes", _, rest @ ..] => rest,
            [word, rest @ ..] => {
                kept.push(*word);
                rest
            }
        };
    }
}

fn chains_of_iptables(listing: &str) -> Vec<Vec<String>> {
    let mut chains: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for line in listing.lines() {
        let chain = line.strip_prefix("-A ").and_then(|it| it.split(' ').next());
        if let Some(chain) = chain.filter(|it| !it.starts_with(OWN_CHAINS)) {
            chains.entry(chain).or_default().push(line.to_owned());
        }
    }
    chains.into_values().collect()
}

/// The routing mesh passes our gateway on every host. So a rule that accepts is only found in a chain that knows nothing of
/// Docker's bridges, and any other rule if the chain does not repeat it for Docker's gateway.
fn relying(chain: &[String], pools: TransitPools) -> Vec<String> {
    let knows_docker = chain.iter().any(|rule| rule.contains("docker"));
    let relies = |rule: &&String| {
        let words: Vec<&str> = rule.split([' ', ',', '"']).collect();
        // The agent's own rules name the front address, and jump to its chains or to DOCKER-USER.
        let nets = || words.iter().flat_map(|it| it.split('-')).filter_map(net);
        let is_front = |it: IpNet| it == front(pools, it.addr().is_ipv4()).into();
        let is_own =
            nets().any(is_front) || rule.contains(OWN_CHAINS) || rule.ends_with(" DOCKER-USER");
        let names_pool = nets().any(|it| pools.iter().any(|pool| pool.contains(&it)));
        let accepts = ["accept", "return"]
            .iter()
            .any(|it| rule.to_lowercase().ends_with(it));
        let is_repeated = || {
            let twin = rule.replace(GATEWAY_NAME, docker_gateway::NAME);
            words.contains(&docker_gateway::NAME) || chain.contains(&twin)
        };
        let is_harmless = is_own || accepts && knows_docker;
        !is_harmless && (names_pool || words.contains(&GATEWAY_NAME) && !is_repeated())
    };
    chain.iter().filter(relies).cloned().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn found(chains: &[Vec<String>]) -> Vec<String> {
        let pools = TransitPools {
            ipv4: "172.18.128.0/17".parse().ok(),
            docker_range: "172.18.0.0/16".parse().ok(),
            ..TransitPools::usual()
        };
        chains.iter().flat_map(|it| relying(it, pools)).collect()
    }

    #[test]
    fn only_rules_without_a_counterpart_for_docker_count() {
        for (rules, count) in [
            ("-i ovgw -d 192.0.2.9/32 -j DROP", 1),
            ("-o ovgw -j DROP;-i docker_gwbridge -j DROP", 1),
            ("-o ovgw -j DROP;-o docker_gwbridge -j DROP", 0),
            ("-i ovgw -j ACCEPT", 1),
            ("-i ovgw -j ACCEPT;-i docker+ -j ACCEPT", 0),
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

            assert_eq!(found(&chains_of_iptables(&listing)).len(), count, "{rules}");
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
            found(&chains_of_nft(listing)),
            [r#"iifname "ovgw" tcp dport 22 drop"#]
        );
    }
}
