//! Tests of parsing and evaluating rulesets.

use super::evaluate::{Packet, dropped};
use crate::plumbing::firewall::listing::Ruleset;

const FIREWALLD: &str = include_str!("../../../../tests/netns/firewalls/firewalld.nft");
/// As nft shows the rules that ufw has written with iptables.
const UFW: &str = "table ip filter {
	chain ufw-before-input {
		iifname \"lo\" counter packets 0 bytes 0 accept
		ct state related,established counter packets 0 bytes 0 accept
		ct state invalid counter packets 0 bytes 0 drop
		meta l4proto icmp icmp type echo-request counter packets 0 bytes 0 accept
		udp sport 67 udp dport 68 counter packets 0 bytes 0 accept
		counter packets 0 bytes 0 jump ufw-not-local
		counter packets 0 bytes 0 jump ufw-user-input
	}
	chain ufw-not-local {
		fib daddr type local counter packets 0 bytes 0 return
		limit rate 3/minute burst 10 packets counter packets 0 bytes 0 jump ufw-user-input
		counter packets 0 bytes 0 drop
	}
	chain ufw-user-input {
		tcp dport { 22, 2377 } counter packets 0 bytes 0 accept
		tcp dport 7946 counter packets 0 bytes 0 accept
	}
	chain INPUT {
		type filter hook input priority filter; policy drop;
		counter packets 0 bytes 0 jump ufw-before-input
	}
}";

fn from_outside(port: u16) -> Packet<'static> {
    Packet {
        source: "192.0.2.2".parse().unwrap(),
        destination: "192.0.2.1".parse().unwrap(),
        protocol: "tcp",
        port: Some(port),
        is_received: true,
        device: Some("eth0"),
        forwarded_to: None,
        is_established: false,
    }
}

fn rule(rules: &str, packet: &Packet<'_>) -> Option<String> {
    let listing = format!(
        "table ip filter {{\nchain INPUT {{\ntype filter hook input priority 0; policy accept;\n{rules}\n}}\nchain \
         more {{\nudp dport 53 drop\ntcp dport 7946 drop\n}}\n}}"
    );
    dropped(&Ruleset::read(&listing), &["input"], packet).map(|dropped| dropped.rule)
}

#[test]
fn a_rule_that_surely_matches_drops() {
    for drops in [
        "drop",
        "tcp dport 7946 counter packets 7 bytes 420 drop",
        "meta l4proto tcp ct state new tcp dport { 22, 7000-8000 } reject with tcp reset",
        "iifname \"eth*\" ip saddr 192.0.2.0/24 drop",
        "iifname != \"tailscale0\" ip saddr != 10.0.0.0/8 drop",
        "ct state vmap { established : accept, new : drop }",
        "ip saddr 192.0.2.0-192.0.2.9 jump more",
        "log prefix \"accept these\" drop",
        "limit rate 3/minute log prefix \"x\"\nfib daddr type local drop",
    ] {
        assert!(rule(drops, &from_outside(7946)).is_some(), "{drops}");
    }
    let shown = rule(
        "tcp dport 7946 counter packets 7 bytes 420 drop",
        &from_outside(7946),
    );
    assert_eq!(shown.as_deref(), Some("tcp dport 7946 drop"));
}

#[test]
fn what_may_be_allowed_is_not_reported() {
    for allows in [
        "",
        "tcp dport 7946 accept\ndrop",
        "udp dport 7946 drop",
        "iifname \"tailscale0\" drop",
        "ct state established,related drop",
        "ip saddr @friends accept\ndrop",
        "ip saddr @enemies drop",
        "tcp dport vmap @ports\ndrop",
        "xt match \"owner\" drop",
        "meta mark & 0x00004000 == 0x00004000 drop",
        "icmp type echo-request drop",
        "fib saddr . iif oif missing drop",
        "fib daddr type local return\ndrop",
    ] {
        assert_eq!(rule(allows, &from_outside(7946)), None, "{allows}");
    }
}

#[test]
fn every_base_chain_of_the_hook_decides() {
    let listing =
        "table ip a {\nchain in {\ntype filter hook input priority 0; policy accept;\naccept\n}\n}
table inet b {\nchain late {\ntype filter hook input priority 10; policy drop;\n}\n}
table ip6 c {\nchain in {\ntype filter hook input priority 0; policy drop;\n}\n}";

    let found = dropped(&Ruleset::read(listing), &["input"], &from_outside(80)).unwrap();

    assert_eq!((&*found.table, &*found.chain), ("inet b", "late"));
    assert_eq!(found.rule, "policy drop");
}

#[test]
fn usual_firewalls_drop_what_is_not_open() {
    for (name, listing) in [("ufw", UFW), ("firewalld", FIREWALLD)] {
        let ruleset = Ruleset::read(listing);
        let is_dropped =
            |port| dropped(&ruleset, &["prerouting", "input"], &from_outside(port)).is_some();

        assert!(!is_dropped(7946), "{name}");
        assert!(!is_dropped(2377), "{name}");
        assert!(is_dropped(2378), "{name}");
        let answer = Packet {
            is_established: true,
            ..from_outside(2378)
        };
        assert_eq!(
            dropped(&ruleset, &["prerouting", "input"], &answer),
            None,
            "{name}"
        );
    }
}
