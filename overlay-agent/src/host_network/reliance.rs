//! Finds firewall rules that were written for our gateway. They miss the containers on Docker's, and some miss our gateway, too, once
//! that is a port of Docker's bridge.

use ipnet::IpNet;
use overlay_kernel::netlink::Socket;
use overlay_model::TransitPools;

use super::{
    GATEWAY_NAME, docker_gateway,
    firewall::{
        net,
        others::{self, OWN_CHAINS, Rule},
    },
    own_front,
};

/// What separates the words of a rule.
const SEPARATORS: [char; 3] = [' ', ',', '"'];

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Relying {
    pub(crate) rule: String,
    /// Whether it names only some addresses of the transit pool, for which no range of Docker's gateway can stand.
    pub(crate) names_part: bool,
}

/// All such rules on this host; `None` if nft fails. It lists the whole firewall.
pub(crate) fn rules(pools: TransitPools) -> Option<Vec<Relying>> {
    let subnets = docker_gateway::subnets();
    let chains = others::chains()?.into_iter();
    Some(
        chains
            .flat_map(|it| relying(&it, pools, &subnets))
            .collect(),
    )
}

/// A rule that no packet matches once the gateway is a port of Docker's bridge.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Lapsing {
    pub(crate) rule: String,
    /// The same for the bridge. `None` if the rule itself or its set must name both, as after a negation.
    pub(crate) counterpart: Option<String>,
}

impl Lapsing {
    /// What the administrator has to do, as a clause.
    pub(crate) fn remedy(&self) -> String {
        match &self.counterpart {
            Some(counterpart) => format!("beside `{}`, add `{counterpart}`", self.rule),
            None => format!(
                "make `{}` cover {} and its subnet, too",
                self.rule,
                docker_gateway::NAME
            ),
        }
    }
}

/// All such rules on this host that have no counterpart; `None` if nft fails. It lists the whole firewall.
pub(crate) fn lapsing(pools: TransitPools) -> Option<Vec<Lapsing>> {
    let subnets = docker_gateway::subnets();
    let chains = others::chains()?;
    let routing =
        Socket::open().and_then(|mut it| it.rules_only_for(GATEWAY_NAME, docker_gateway::NAME));
    let routing = routing.ok()?.into_iter().map(|priority| {
        let rule = |interface| format!("ip rule add priority {priority} iif {interface} …");
        Lapsing {
            rule: rule(GATEWAY_NAME),
            counterpart: Some(rule(docker_gateway::NAME)),
        }
    });
    let filtering = chains.iter().flat_map(|it| lapsing_in(it, pools, &subnets));
    Some(filtering.chain(routing).collect())
}

/// The rules that name our interface, or the routing mesh by the address that it has without the bridge.
fn lapsing_in(chain: &[Rule], pools: TransitPools, subnets: &[IpNet]) -> Vec<Lapsing> {
    const DESTINATIONS: [&str; 4] = ["-d", "daddr", "--dst-range", "--ctreplsrc"];
    let front = own_front(pools, true);
    let subnet = of_family(subnets, front.into());
    let is_mesh = |word: &str| nets(word).any(|it| it.contains(&front) && is_in_pool(pools, it));
    let counterpart = |rule: &str| {
        let words = rule.split_inclusive(SEPARATORS).map(|with_separator| {
            let word = with_separator.trim_end_matches(SEPARATORS);
            let other = match subnet {
                _ if matches(word, GATEWAY_NAME) => docker_gateway::NAME.to_owned(),
                Some(subnet) if is_mesh(word) => subnet.to_string(),
                Some(_) | None => word.to_owned(),
            };
            other + &with_separator[word.len()..]
        });
        words.collect::<String>()
    };
    let lapses = |Rule {
                      text,
                      expanded: rule,
                  }: &Rule| {
        let mut destinations = rule
            .split(SEPARATORS)
            .skip_while(|it| !DESTINATIONS.contains(it));
        let is_ours = names(rule, GATEWAY_NAME) && !names(rule, docker_gateway::NAME)
            || destinations.any(is_mesh)
                && !nets(rule).any(|it| subnet.is_some_and(|subnet| it.contains(&subnet)));
        let wanted = counterpart(rule);
        // A counterpart may keep the pool, which still has the containers behind our gateway.
        let is_counterpart = |it: &Rule| {
            it.expanded != *rule
                && (it.expanded == wanted
                    || it.expanded == rule.replace(GATEWAY_NAME, docker_gateway::NAME)
                    || is_copy(rule, &it.expanded, pools, subnets))
        };
        (is_ours && !is_agents(rule, pools) && !chain.iter().any(is_counterpart)).then(|| Lapsing {
            rule: text.clone(),
            counterpart: Some(counterpart(text)).filter(|it| it != text && !text.contains('!')),
        })
    };
    chain.iter().filter_map(lapses).collect()
}

fn accepts(rule: &str) -> bool {
    let verdict = rule.split(" comment \"").next().unwrap_or(rule);
    let verdict = verdict.to_lowercase();
    verdict.ends_with("accept") || verdict.ends_with("return")
}

fn names(rule: &str, interface: &str) -> bool {
    rule.split(SEPARATORS).any(|it| matches(it, interface))
}

/// The agent's own rules accept the front address, or jump to its chains or to `DOCKER-USER`.
fn is_agents(rule: &str, pools: TransitPools) -> bool {
    let is_front = |it: IpNet| it == own_front(pools, it.addr().is_ipv4()).into();
    nets(rule).any(is_front) && accepts(rule)
        || rule.contains(OWN_CHAINS)
        || rule.ends_with(" DOCKER-USER")
}

/// The routing mesh passes our gateway on every host. So a rule that accepts is only found in a chain that accepts nothing for
/// Docker's gateway, and any other rule if the chain does not repeat it for Docker's gateway, which has these `subnets`.
fn relying(chain: &[Rule], pools: TransitPools, subnets: &[IpNet]) -> Vec<Relying> {
    let mut rules = chain.iter().map(|it| it.expanded.as_str());
    let admits_docker = rules.any(|rule| accepts(rule) && names(rule, docker_gateway::NAME));
    let relies = |Rule {
                      text,
                      expanded: rule,
                  }: &Rule| {
        // If Docker's gateway lacks an address family, all containers that have that family are on ours.
        let is_shared = |it: IpNet| subnets.is_empty() || of_family(subnets, it).is_some();
        let transit = nets(rule).filter(|it| is_in_pool(pools, *it) && is_shared(*it));
        let transit: Vec<IpNet> = transit.collect();
        let names_gateway = !pools.are_on_bridge()
            && names(rule, GATEWAY_NAME)
            && !names(rule, docker_gateway::NAME);
        let states = rule.to_lowercase();
        let is_for_replies = states.contains("established") && !states.contains("new");
        let is_harmless =
            is_agents(rule, pools) || accepts(rule) && (admits_docker || is_for_replies);
        let is_repeated = || {
            chain
                .iter()
                .any(|it| is_copy(rule, &it.expanded, pools, subnets))
        };
        (!is_harmless && (names_gateway || !transit.is_empty()) && !is_repeated()).then(|| {
            Relying {
                rule: text.clone(),
                names_part: transit
                    .iter()
                    .any(|it| pools.iter().all(|pool| pool != *it)),
            }
        })
    };
    chain.iter().filter_map(relies).collect()
}

/// Whether a word of a rule is the name of an interface, or a wildcard of nft or iptables for it.
fn matches(word: &str, interface: &str) -> bool {
    let beginning = word.strip_suffix(['*', '+']).filter(|it| !it.is_empty());
    word == interface || beginning.is_some_and(|it| interface.starts_with(it))
}

/// The prefixes in some words of a rule. A range counts as its two ends.
fn nets(words: &str) -> impl Iterator<Item = IpNet> {
    let words = words.split(SEPARATORS);
    words.flat_map(|it| it.split('-')).filter_map(net)
}

/// Whether `copy` is `rule` with Docker's gateway in place of ours. The whole pool needs the bridge's whole subnet; for a part of the pool,
/// any other addresses of that subnet will do.
fn is_copy(rule: &str, copy: &str, pools: TransitPools, subnets: &[IpNet]) -> bool {
    let stands_for = |(word, other): (&str, &str)| {
        let named = nets(word).find(|it| is_in_pool(pools, *it));
        match named.and_then(|it| Some((it, of_family(subnets, it)?))) {
            Some((named, subnet)) if pools.iter().any(|pool| pool == named) => {
                nets(other).any(|it| it.contains(&subnet))
            }
            Some((_, subnet)) => {
                nets(other).any(|it| subnet.contains(&it) && !is_in_pool(pools, it))
            }
            None if matches(word, GATEWAY_NAME) => matches(other, docker_gateway::NAME),
            None => word == other,
        }
    };
    let (words, others) = (rule.split(SEPARATORS), copy.split(SEPARATORS));
    rule != copy
        && words.clone().count() == others.clone().count()
        && words.zip(others).all(stands_for)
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
    use crate::host_network::firewall::listing::Ruleset;

    fn found(ruleset: &Ruleset) -> Vec<String> {
        let found = found_with(ruleset, &["172.18.0.0/16", "fd00:d::/64"]);
        found.into_iter().map(|it| it.rule).collect()
    }

    fn found_with(ruleset: &Ruleset, subnets: &[&str]) -> Vec<Relying> {
        let subnets: Vec<IpNet> = subnets.iter().map(|it| it.parse().unwrap()).collect();
        let pools = TransitPools {
            ipv4: "172.18.128.0/17".parse().ok(),
            docker_range: "172.18.0.0/16".parse().ok(),
            ..TransitPools::usual()
        };
        let chains = others::of_ruleset(ruleset.clone(), |set| Some(set.elements.clone()));
        let chains = chains.unwrap().into_iter();
        chains
            .flat_map(|it| relying(&it, pools, &subnets))
            .collect()
    }

    #[test]
    fn the_spelling_of_a_rule_does_not_matter() {
        let table = |set: &str, rule: &str| {
            format!("table inet fleet {{\nset them {{\n{set}\n}}\nchain c {{\n{rule}\n}}\n}}")
        };
        let by_name = "iifname @them drop";
        for (set, rule, count) in [
            (r#"elements = { "lo", "ovgw" }"#, by_name, 1),
            (r#"elements = { "ov*" }"#, by_name, 1),
            (r#"elements = { "docker*", "ovgw" }"#, by_name, 0),
            (r#"elements = { "ovgw" }"#, "iifname @others drop", 0),
            (
                r#"elements = { "ovgw" . 25 }"#,
                "iifname . tcp dport @them drop",
                1,
            ),
            ("elements = { 172.18.128.0/17 }", "ip saddr @them drop", 1),
            (
                "flags timeout\nelements = { 172.18.128.9 }",
                "ip saddr @them drop",
                0,
            ),
            ("", r#"iifname "ovg*" drop"#, 1),
            ("", r#"iifname "ovs*" drop"#, 0),
            ("", "iifname \"ov*\" drop\niifname \"docker*\" drop", 0),
            (
                "",
                "type filter hook ingress device \"ovgw\" priority 0;\ntcp dport 25 drop",
                1,
            ),
        ] {
            let found = found(&Ruleset::read(&table(set, rule)));

            assert_eq!(found.len(), count, "{set} {rule}");
            assert!(found.iter().all(|it| rule.contains(it)), "{found:?}");
        }
    }

    #[test]
    fn a_rule_lapses_on_the_bridge_unless_it_has_a_counterpart() {
        let pools = TransitPools {
            ipv4: "172.18.128.0/17".parse().ok(),
            docker_range: "172.18.0.0/16".parse().ok(),
            ..TransitPools::usual()
        };
        let lapsing = |rules: &str| {
            let listing = format!("-A C {}", rules.replace(';', "\n-A C "));
            let ruleset = Ruleset::read_iptables("", "filter", &listing);
            let chains = others::of_ruleset(ruleset, |_| None).unwrap();
            lapsing_in(&chains[0], pools, &["172.18.0.0/16".parse().unwrap()])
        };

        for (rule, counterpart) in [
            ("-o ovgw -j DROP", "-o docker_gwbridge -j DROP"),
            ("-i ov+ -j ACCEPT", "-i docker_gwbridge -j ACCEPT"),
            ("-d 172.18.128.0/17 -j DROP", "-d 172.18.0.0/16 -j DROP"),
            (
                "-d 172.18.128.0/32 -o ovgw -j DROP",
                "-d 172.18.0.0/16 -o docker_gwbridge -j DROP",
            ),
        ] {
            let found = lapsing(&format!("{rule};-i docker_gwbridge -p udp -j ACCEPT"));
            assert_eq!(found.len(), 1, "{rule}");
            assert_eq!(found[0].counterpart.as_deref(), Some(counterpart));
            assert_eq!(lapsing(&format!("{rule};{counterpart}")), []);
        }
        assert_eq!(lapsing("! -i ovgw -j DROP")[0].counterpart, None);
        for harmless in [
            "-s 172.18.128.0/17 -d 192.0.2.9/32 -j DROP",
            "-d 172.18.128.7/32 -j DROP",
            "-d 172.18.0.0/16 -j DROP",
            "-i ovgw -j OVERLAY-FORWARD;-o ovgw -j DOCKER-USER",
            "-s 172.18.128.0/32 -i ovgw -j ACCEPT",
        ] {
            assert_eq!(lapsing(harmless), [], "{harmless}");
        }
    }

    #[test]
    fn nothing_is_known_if_a_set_cannot_be_listed() {
        let listing = "table ip t {\nset s {\n}\nchain c {\niifname @s drop\n}\n}";

        assert_eq!(others::of_ruleset(Ruleset::read(listing), |_| None), None);
    }

    #[test]
    fn a_part_of_the_pool_is_told_from_the_whole() {
        for (source, names_part) in [
            ("172.18.128.0/17", false),
            ("172.18.128.7/32", true),
            ("172.18.128.9-172.18.128.20", true),
        ] {
            let listing = format!("-A C -s {source} -j DROP");

            let found = found_with(&Ruleset::read_iptables("", "filter", &listing), &[]);

            assert_eq!(found[0].names_part, names_part, "{source}");
        }
    }

    #[test]
    fn only_rules_without_a_counterpart_for_docker_count() {
        for (rules, count) in [
            ("-i ovgw -d 192.0.2.9/32 -j DROP", 1),
            ("-o ovgw -j DROP;-i docker_gwbridge -j DROP", 1),
            ("-o ovgw -j DROP;-o docker_gwbridge -j DROP", 0),
            ("-i ovgw -j ACCEPT", 1),
            ("-i ov+ -j DROP", 1),
            ("-i ov+ -j DROP;-i docker+ -j DROP", 0),
            ("-s 172.18.128.7/32 -j DROP;-s 172.18.0.7/32 -j DROP", 0),
            ("-s 172.18.128.7/32 -j DROP;-s 172.18.128.8/32 -j DROP", 2),
            ("-s 172.18.128.0/17 -j DROP;-s 172.18.0.7/32 -j DROP", 1),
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
                    own_front(TransitPools::usual(), false)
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
