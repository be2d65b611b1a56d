//! Finds rules that are meant for containers, but never see their packets. Pure.

use std::net::IpAddr;

use ipnet::IpNet;

use super::listing::Ruleset;

/// The chain that Docker leaves to the administrator.
pub(super) const DOCKER_USER: &str = "DOCKER-USER";

/// The rules in [`DOCKER_USER`] that do something.
pub(super) fn in_docker_user(ruleset: &Ruleset) -> Vec<String> {
    let chains = ruleset.chains.iter();
    let rules = chains
        .filter(|chain| chain.name == DOCKER_USER)
        .flat_map(|chain| &chain.rules);
    rules
        .map(|rule| without_counter(rule))
        .filter(|rule| !rule.ends_with("return") && !rule.ends_with("accept"))
        .collect()
}

/// The same in the output of `iptables --list-rules`.
pub(super) fn in_legacy_listing(listing: &str) -> Vec<String> {
    let start = format!("-A {DOCKER_USER} ");
    let rules = listing.lines().filter_map(|line| line.strip_prefix(&start));
    rules
        .filter(|rule| !rule.ends_with("-j RETURN") && !rule.ends_with("-j ACCEPT"))
        .map(str::to_owned)
        .collect()
}

/// The rules that select packets by a source in one of `subnets`, each with its chain.
pub(super) fn by_source(ruleset: &Ruleset, subnets: &[IpNet]) -> Vec<String> {
    let is_inside = |word: &str| {
        let address = word.parse::<IpAddr>().map(IpNet::from);
        let source = address.or_else(|_| word.parse());
        source.is_ok_and(|source| subnets.iter().any(|subnet| subnet.contains(&source)))
    };
    let mut found = Vec::new();
    for chain in &ruleset.chains {
        for rule in &chain.rules {
            let words: Vec<&str> = rule.split_whitespace().collect();
            let names_one = |pair: &[&str]| pair[0] == "saddr" && is_inside(pair[1]);
            if words.windows(2).any(names_one) {
                found.push(format!(
                    "`{}` in chain {}",
                    without_counter(rule),
                    chain.name
                ));
            }
        }
    }
    found
}

fn without_counter(rule: &str) -> String {
    let mut words: Vec<&str> = rule.split_whitespace().collect();
    let is_counter = |words: &[&str]| matches!(words, ["counter", "packets", _, "bytes", _]);
    if let Some(at) = words.windows(5).position(is_counter) {
        words.drain(at..at + 5);
    }
    words.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bans_and_jumps_are_found_but_not_what_lets_packets_pass() {
        let ruleset = Ruleset::read(
            "table ip filter {
	chain DOCKER-USER {
		ip saddr 10.1.0.7 counter packets 3 bytes 180 drop
		ip saddr 10.0.0.0/8 counter packets 0 bytes 0 return
		tcp dport 22 counter packets 0 bytes 0 jump f2b-sshd
		counter packets 0 bytes 0 return
	}
}",
        );
        let legacy =
            "-N DOCKER-USER\n-A DOCKER-USER -s 192.0.2.7/32 -j DROP\n-A DOCKER-USER -j RETURN\n";

        assert_eq!(
            in_docker_user(&ruleset),
            ["ip saddr 10.1.0.7 drop", "tcp dport 22 jump f2b-sshd"]
        );
        assert_eq!(in_legacy_listing(legacy), ["-s 192.0.2.7/32 -j DROP"]);
        assert_eq!(
            by_source(&ruleset, &["10.1.0.0/24".parse().unwrap()]),
            ["`ip saddr 10.1.0.7 drop` in chain DOCKER-USER"]
        );
    }
}
