//! Tests of parsing and evaluating rulesets.

use super::{
    evaluate::{Rules, Verdict},
    packet::{Packet, Path},
};
use crate::host_network::firewall::listing::Ruleset;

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
    let [source, destination] = ["192.0.2.2", "192.0.2.1"].map(|it| it.parse().unwrap());
    Packet {
        port: Some(port),
        ..Packet::new(source, destination, Path::In(Some("eth0")))
    }
}

/// With the text of the rule.
fn verdict_of(listing: &str, packet: &Packet<'_>) -> Verdict<String> {
    match Rules::new(&Ruleset::read(listing)).verdict(packet) {
        Verdict::Passes => Verdict::Passes,
        Verdict::Unknown(rule) => Verdict::Unknown(rule.text),
        Verdict::Dropped(rule) => Verdict::Dropped(rule.text),
    }
}

fn verdict(rules: &str, packet: &Packet<'_>) -> Verdict<String> {
    let listing = format!(
        "table inet own {{\nchain in {{\ntype filter hook input priority 0; policy accept;\n{rules}\n}}\nchain \
         more {{\nudp dport 53 drop\ntcp dport 7946 drop\n}}\nchain empty {{\n}}\n}}"
    );
    verdict_of(&listing, packet)
}

#[test]
fn a_packet_is_dropped_only_if_that_is_certain() {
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
        "ip saddr @enemies drop\ndrop",
        "ip saddr @friends tcp dport 22 accept\ndrop",
        "udp dport != 53 accept\nip6 saddr != ::1 accept\ndrop",
        "meta mark 0x00000001 jump empty\ndrop",
    ] {
        let found = verdict(drops, &from_outside(7946));
        assert!(matches!(found, Verdict::Dropped(_)), "{drops}: {found:?}");
    }
    let shown = verdict(
        "tcp dport 7946 counter packets 7 bytes 420 drop",
        &from_outside(7946),
    );
    assert_eq!(shown, Verdict::Dropped("tcp dport 7946 drop".to_owned()));
}

#[test]
fn a_packet_passes_only_if_that_is_certain() {
    for allows in [
        "meta secpath missing udp dport 4789 @th,96,24 0x1001 counter packets 0 bytes 0 drop",
        "",
        "tcp dport 7946 accept\ndrop",
        "udp dport != 53 drop",
        "iifname \"tailscale0\" drop",
        "ct state established,related drop",
        "ip saddr @friends accept",
        "icmp type echo-request drop",
        "rt type 0 drop\nfib saddr . mark . iif oif missing drop",
        "fib daddr type local return\ndrop",
        "goto empty\ndrop",
        "meta mark set meta mark & 0xff00ffff ^ 0x00040000",
    ] {
        assert_eq!(
            verdict(allows, &from_outside(7946)),
            Verdict::Passes,
            "{allows}"
        );
    }
}

#[test]
fn a_rule_that_matters_and_is_not_understood_is_named() {
    for rules in [
        "ip saddr @friends accept\ndrop",
        "ip saddr @enemies drop",
        "ip saddr != @friends return\ndrop",
        "tcp dport vmap @ports",
        "meta l4proto . th dport { tcp . 7946, udp . 7946 } accept\ndrop",
        "ct mark . ip protocol { 0x00000001 . udp } drop",
        "iifname . tcp dport vmap { \"eth0\" . 22 : drop }",
        "ip saddr & 0.0.0.255 == 0.0.0.2 drop",
        "ct state ! established drop",
        "tcp dport < 1024 drop",
        "tcp sport 53 accept\ndrop",
        "xt match \"owner\" drop",
        "# xt_recent xt_REJECT",
        "meta mark & 0x00004000 == 0x00004000 drop",
        "limit rate 10/second accept\ndrop",
        "queue to 3",
        "tcp dport 7946 jump { drop }",
    ] {
        let first = rules.lines().next().unwrap().to_owned();
        assert_eq!(
            verdict(rules, &from_outside(7946)),
            Verdict::Unknown(first),
            "{rules}"
        );
    }
}

#[test]
fn if_any_client_will_do_then_one_that_passes_is_enough() {
    let anybody = Packet {
        source: [0; 4].into(),
        ..from_outside(80)
    };
    for (rules, passes) in [
        ("ip saddr 198.51.100.9 accept\ndrop", true),
        ("ip saddr != 198.51.100.9 drop", true),
        ("ip saddr 198.51.100.9 meta mark 0x1 drop", true),
        ("ip saddr 0.0.0.0/0 drop", false),
        ("ip saddr 198.51.100.9 tcp dport 22 accept\ndrop", false),
    ] {
        assert_eq!(
            verdict(rules, &anybody) == Verdict::Passes,
            passes,
            "{rules}"
        );
    }
}

#[test]
fn each_chain_sees_a_client_as_it_is_at_that_point() {
    let client = Packet {
        destination: [172, 18, 128, 1].into(),
        path: Path::Forward("eth0", "ovgw"),
        original: Some(([192, 0, 2, 1].into(), Some(8080))),
        ..from_outside(80)
    };
    for (hook, rule, is_dropped) in [
        (
            "prerouting priority raw",
            "ip daddr 192.0.2.1 tcp dport 8080",
            true,
        ),
        (
            "prerouting priority dstnat - 10",
            "fib daddr type local",
            true,
        ),
        ("prerouting priority filter", "tcp dport 8080", false),
        ("prerouting priority filter", "oifname \"ovgw\"", false),
        (
            "ingress device \"eth0\" priority filter",
            "tcp dport 8080",
            true,
        ),
        ("ingress device \"eth1\" priority filter", "", false),
        ("input priority filter", "", false),
        (
            "forward priority filter",
            "ct status dnat tcp dport 80",
            true,
        ),
        ("postrouting priority filter", "oifname \"ovgw\"", true),
    ] {
        let listing = format!(
            "table inet own {{\nchain c {{\ntype filter hook {hook}; policy accept;\n{rule} drop\n}}\n}}"
        );

        let found = verdict_of(&listing, &client);

        let expected = if is_dropped {
            Verdict::Dropped(format!("{rule} drop"))
        } else {
            Verdict::Passes
        };
        assert_eq!(found, expected, "{hook}");
    }
}

#[test]
fn every_base_chain_of_the_hook_decides() {
    let listing =
        "table ip a {\nchain in {\ntype filter hook input priority 0; policy accept;\naccept\n}\n}
table inet b {\nchain late {\ntype filter hook input priority 10; policy drop;\n}\n}
table ip6 c {\nchain in {\ntype filter hook input priority 0; policy drop;\n}\n}";

    let Verdict::Dropped(found) = Rules::new(&Ruleset::read(listing)).verdict(&from_outside(80))
    else {
        panic!("not dropped");
    };

    assert_eq!(
        found.to_string(),
        "`policy drop` in chain late of table inet b"
    );
}

#[test]
fn jumps_that_branch_at_every_level_are_followed_once() {
    let level = |number: u32| {
        format!(
            "chain c{number} {{\n{}}}\n",
            format!("meta mark 0x1 jump c{}\n", number + 1).repeat(50)
        )
    };
    let listing = format!(
        "table inet own {{\nchain in {{\ntype filter hook input priority 0; policy accept;\njump c0\n}}\n{}chain c12 {{\n}}\n}}",
        (0..12).map(level).collect::<String>()
    );

    assert_eq!(verdict_of(&listing, &from_outside(80)), Verdict::Passes);
}

#[test]
fn usual_firewalls_drop_what_is_not_open() {
    for (name, listing) in [("ufw", UFW), ("firewalld", FIREWALLD)] {
        let answer = Packet {
            is_established: true,
            ..from_outside(2378)
        };
        for packet in [from_outside(7946), from_outside(2377), answer] {
            assert_eq!(verdict_of(listing, &packet), Verdict::Passes, "{name}");
        }
        let closed = verdict_of(listing, &from_outside(2378));
        assert!(matches!(closed, Verdict::Dropped(_)), "{name}: {closed:?}");
    }
}
