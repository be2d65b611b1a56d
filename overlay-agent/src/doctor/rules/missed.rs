//! Finds rules that are meant for containers, but never see their packets. Pure.

use std::net::IpAddr;

use ipnet::IpNet;

use crate::host_network::{
    GATEWAY_NAME,
    firewall::{
        DOCKER_USER, OWN_CHAIN,
        listing::{Ruleset, without_counters},
    },
};

/// The rules in chains named [`DOCKER_USER`] at another hook. fail2ban makes one if it uses nftables.
pub(super) fn in_namesakes(ruleset: &Ruleset) -> Vec<String> {
    let chains = ruleset.chains.iter();
    let rules = chains
        .filter(|chain| {
            chain.name == DOCKER_USER && chain.hook.as_ref().is_some_and(|hook| hook != "forward")
        })
        .flat_map(|chain| &chain.rules);
    rules
        .map(|rule| without_counters(rule))
        .filter(|rule| !rule.ends_with("return") && !rule.ends_with("accept"))
        .collect()
}

/// Whether a rule of iptables is for packets of one of Docker's bridges. `sides` are the options that count.
pub(super) fn names_docker(rule: &str, sides: &[&str]) -> bool {
    let words: Vec<&str> = ["-A"].into_iter().chain(rule.split_whitespace()).collect();
    words.windows(3).any(|words| {
        words[0] != "!"
            && sides.contains(&words[1])
            && (words[2].starts_with("docker") || words[2].starts_with("br-"))
    })
}

/// Bans behind the rules that accept all packets of the gateway.
pub(super) fn behind_gateway(ruleset: &Ruleset) -> Vec<String> {
    let own = format!("oifname \"{GATEWAY_NAME}\"");
    let is_own = |rule: &String| rule.starts_with(&own) && rule.ends_with(OWN_CHAIN);
    let chains = ruleset.chains.iter();
    let rules = chains
        .filter(|chain| chain.name == "FORWARD")
        .flat_map(|chain| chain.rules.iter().skip_while(|rule| !is_own(rule)));
    let is_ban = |rule: &String| {
        let has = |word| rule.split_whitespace().any(|it| it == word);
        has("saddr") && (has("drop") || has("reject")) || rule.contains("jump f2b-")
    };
    rules
        .map(|rule| without_counters(rule))
        .filter(is_ban)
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
                    without_counters(rule),
                    chain.name
                ));
            }
        }
    }
    found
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
}
table inet f2b-table {
	chain DOCKER-USER {
		type filter hook input priority filter - 1; policy accept;
		ip saddr @addr-set-web reject
	}
}",
        );

        assert_eq!(in_namesakes(&ruleset), ["ip saddr @addr-set-web reject"]);
        assert!(names_docker(
            "-i docker_gwbridge -d 10.0.0.0/8 -j DROP",
            &["-i"]
        ));
        assert!(!names_docker("-i docker_gwbridge -j DROP", &["-o"]));
        assert!(!names_docker("! -i docker0 -p tcp -j DROP", &["-i"]));
        assert_eq!(
            by_source(&ruleset, &["10.1.0.0/24".parse().unwrap()]),
            ["`ip saddr 10.1.0.7 drop` in chain DOCKER-USER"]
        );
    }
}
