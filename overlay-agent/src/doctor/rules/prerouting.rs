//! Finds rules at the prerouting hook that would match with Docker's driver, and miss our packets.

use overlay_api::types::Check;
use overlay_model::PortKey;

use super::{NAME, evaluate::MAX_DEPTH, packet::Seen, rule::may_match};
use crate::{
    doctor::{some_of, warn},
    host_network::{
        firewall::{
            legacy_listings,
            listing::{self, Chain, Ruleset, without_counters},
        },
        routes::everywhere,
    },
    shared::Shared,
};

/// Unless it shares the address of Docker's routing mesh, the agent translates clients first. The kernel then skips all later NAT chains.
pub(super) fn at_ports(shared: &Shared, ruleset: &Ruleset) -> Option<Check> {
    shared.transit_pools().filter(|it| it.sandbox().is_none())?;
    let ports: Vec<PortKey> = shared.summary().ports.keys().copied().collect();
    let mut found = find(ruleset, &ports);
    for listing in legacy_listings("nat") {
        found.extend(find(
            &Ruleset::read_iptables("iptables", "nat", &listing),
            &ports,
        ));
    }
    (!found.is_empty()).then(|| {
        warn(
            NAME,
            format!("rules in nat PREROUTING do not apply to the published ports of this driver: {}", some_of(&found)),
            "set marks in the table `mangle`, ban clients in DOCKER-USER, and publish a further port instead of redirecting to one",
        )
    })
}

/// These programs translate ports of their own.
fn is_of_program(chain: &Chain) -> bool {
    ["docker-bridges", "firewalld", "kube-proxy"].contains(&chain.table.as_str())
        || ["DOCKER", "KUBE-"]
            .iter()
            .any(|it| chain.name.starts_with(it))
}

fn find(ruleset: &Ruleset, ports: &[PortKey]) -> Vec<String> {
    let mut found = Vec::new();
    for chain in &ruleset.chains {
        if chain.is_late_nat()
            && chain.hook.as_deref() == Some("prerouting")
            && !is_of_program(chain)
        {
            visit(ruleset, chain, ports, 0, &mut found);
        }
    }
    found
}

fn visit(ruleset: &Ruleset, chain: &Chain, ports: &[PortKey], depth: u32, found: &mut Vec<String>) {
    for rule in &chain.rules {
        let text = without_counters(rule);
        let words: Vec<&str> = text.split(' ').collect();
        let matched: Vec<PortKey> = ports
            .iter()
            .copied()
            .filter(|port| is_for(&text, &words, port))
            .collect();
        let call = words
            .windows(2)
            .find(|it| ["jump", "goto", "-j", "-g"].contains(&it[0]));
        match call.and_then(|it| ruleset.sibling(chain, it[1])) {
            _ if matched.is_empty() || text == "return" || text == "-j RETURN" => {}
            Some(called) if is_of_program(called) || depth == MAX_DEPTH => {}
            Some(called) => visit(ruleset, called, &matched, depth + 1, found),
            None => found.push(format!("`{}`", without_counters(rule))),
        }
    }
}

/// The rule itself; or, for one of iptables, those of its matches that tell most rules apart.
fn as_for_nft(rule: &str) -> String {
    if !rule.starts_with(['-', '!']) {
        return rule.to_owned();
    }
    let words: Vec<&str> = ["-A"].into_iter().chain(rule.split(' ')).collect();
    let matches = words.windows(3).filter_map(|words| match *words {
        ["!", ..] => None,
        [_, "-p", protocol] => Some(format!("meta l4proto {protocol}")),
        [_, "--dport" | "--dports", ports] => Some(format!(
            "th dport {{ {} }}",
            ports.replace(':', "-").replace(',', ", ")
        )),
        _ => None,
    });
    matches.collect::<Vec<_>>().join(" ")
}

/// Whether a rule may match the clients of a port, or redirects others to it.
fn is_for(rule: &str, words: &[&str], port: &PortKey) -> bool {
    let numbers = rule.split([' ', ',', '-', ':']).flat_map(str::parse);
    let mut numbers = numbers
        .filter(|it| port.ports().contains(it))
        .chain([port.port]);
    let is_redirected = matches!(words, [.., "redirect", "to", target] | [.., "REDIRECT", "--to-ports", target]
        if target.trim_start_matches(':').parse().is_ok_and(|it| port.ports().contains(&it)));
    is_redirected
        || numbers.any(|number| {
            let client = Seen {
                is_ipv4: port.address.is_ipv4(),
                source: Some(everywhere(port.address).addr()),
                destination: port.address,
                protocol: &port.protocol.to_string(),
                port: Some(number),
                input: None,
                output: "",
                is_local: true,
                is_established: Some(false),
                is_translated: Some(false),
            };
            may_match(&listing::words(&as_for_nft(rule)), &client)
        })
}

#[cfg(test)]
mod tests {
    use overlay_model::Protocol;

    use super::*;

    #[test]
    fn only_rules_for_our_ports_are_named() {
        let port = PortKey {
            address: [0; 4].into(),
            protocol: Protocol::Tcp,
            port: 7000,
            following: 9,
        };
        for (rule, of_iptables, count) in [
            (
                "tcp dport 7005 meta mark set 0x5",
                "-p tcp -m tcp --dport 7005 -j MARK --set-xmark 0x5/0xffffffff",
                1,
            ),
            ("ip saddr 192.0.2.9 accept", "-s 192.0.2.9/32 -j ACCEPT", 1),
            (
                "tcp dport 80 redirect to :7000",
                "-p tcp -m tcp --dport 80 -j REDIRECT --to-ports 7000",
                1,
            ),
            (
                "tcp dport 20-22 dnat to 10.0.0.1",
                "-p tcp -m tcp --dport 20:22 -j DNAT --to-destination 10.0.0.1",
                0,
            ),
            (
                "udp dport 7000 accept",
                "-p udp -m udp --dport 7000 -j ACCEPT",
                0,
            ),
            (
                "fib daddr type local jump DOCKER",
                "-m addrtype --dst-type LOCAL -j DOCKER",
                0,
            ),
        ] {
            let base = "chain PREROUTING {\ntype nat hook prerouting priority dstnat;";
            let native = Ruleset::read(&format!(
                "table ip nat {{\nchain DOCKER {{\naccept\n}}\n{base}\n{rule}\n}}\n}}"
            ));
            let legacy =
                format!("-P PREROUTING ACCEPT\n-A DOCKER -j ACCEPT\n-A PREROUTING {of_iptables}");

            assert_eq!(find(&native, &[port]).len(), count, "{rule}");
            assert_eq!(
                find(&Ruleset::read_iptables("iptables", "nat", &legacy), &[port]).len(),
                count,
                "{of_iptables}"
            );
        }
    }
}
