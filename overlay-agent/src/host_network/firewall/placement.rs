//! Which rules of ours the table `filter` of iptables needs, and where. Pure.
//!
//! They are known by their text: some versions of nft cannot read their own listing of a rule with `-m comment`. None is in
//! `DOCKER-USER`: many of the administrator's rules there end with `RETURN`, and ufw-docker flushes it.

use std::collections::BTreeMap;

use ipnet::IpNet;

use crate::host_network::{docker_gateway::NAME as BRIDGE, gateway::NEAR};

pub(crate) const DOCKER_USER: &str = "DOCKER-USER";
/// Our own chains.
pub(crate) const OWN_CHAIN: &str = "OVERLAY-FORWARD";
pub(super) const OWN_ISOLATION: &str = "OVERLAY-ISOLATION";
pub(super) const OWN_KNOWN: &str = "OVERLAY-CT";
pub(super) const OWN_PORTS: &str = "OVERLAY-PORTS";

/// It accepts the clients of Docker's routing mesh.
pub(super) const DOCKER_INGRESS: &str = "DOCKER-INGRESS";

/// Up to Docker 28, the first chain sends packets from each bridge to the second, which drops those for any other bridge.
pub(super) const ISOLATION: [&str; 2] = ["DOCKER-ISOLATION-STAGE-1", "DOCKER-ISOLATION-STAGE-2"];

/// The beginnings of targets that refuse what nothing before them has accepted: plain ones and ufw's.
const ENDS: [&str; 4] = ["DROP", "REJECT", "ufw-after-", "ufw6-after-"];
const FIREWALLD_ENDS: [&str; 2] = ["FORWARD_ZONES", "FORWARD_POLICIES"];

/// The chains that matter, each with its rules as arguments; `None` if it does not exist.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct Chains {
    pub(super) forward: Vec<String>,
    /// Whether the policy of `FORWARD` is `DROP`.
    pub(super) drops: bool,
    pub(super) user: Option<Vec<String>>,
    pub(super) isolation: Option<Vec<String>>,
    /// Whether the second chain of [`ISOLATION`] exists. The first start of Docker 29 after Docker 26 removes only that one.
    pub(super) has_second_stage: bool,
    /// Whether [`DOCKER_INGRESS`] exists.
    pub(super) has_ingress: bool,
    pub(super) own: BTreeMap<&'static str, Vec<String>>,
}

impl Chains {
    pub(super) fn without_ours(&self) -> Self {
        let mut theirs = Self {
            own: BTreeMap::new(),
            ..self.clone()
        };
        for rules in [&mut theirs.forward]
            .into_iter()
            .chain(&mut theirs.isolation)
        {
            rules.retain(|rule| !is_ours(rule));
        }
        theirs
    }

    /// `bridged` has the addresses behind the gateway, if that is a port of Docker's bridge or about to become one.
    pub(super) fn with_ours(&self, has_docker_run: bool, bridged: &[IpNet]) -> Self {
        let mut wanted = self.without_ours();
        let known = || vec!["-m conntrack --ctstatus CONFIRMED -j ACCEPT".to_owned()];
        let all_jumps = |target| {
            let at_bridge = bridged
                .iter()
                .flat_map(|net| bridge_jumps(*net, [target; 2]));
            jumps(target)
                .into_iter()
                .chain(at_bridge)
                .collect::<Vec<_>>()
        };
        let has_both_stages = self.isolation.is_some() && self.has_second_stage;
        let end = wanted
            .end()
            .filter(|_| !self.is_administrators(has_docker_run));
        if let Some(place) = wanted.behind_docker().or(end) {
            wanted.forward.splice(place..place, all_jumps(OWN_CHAIN));
            if wanted.forward[..place]
                .last()
                .is_some_and(|it| it == "-j DOCKER-FORWARD")
            {
                // Docker's chains have let the first packet of such a connection pass, and would cost each further one a tenth.
                wanted
                    .forward
                    .splice(place - 1..place - 1, jumps(OWN_KNOWN));
                wanted.own.insert(OWN_KNOWN, known());
            }
            // Docker flushes the first chain when it starts. This keeps unpublished ports closed until the agent follows.
            let isolated = has_both_stages.then(|| format!("-j {}", ISOLATION[1]));
            wanted.own.insert(
                OWN_CHAIN,
                isolated
                    .into_iter()
                    .chain(["-j ACCEPT".to_owned()])
                    .collect(),
            );
        }
        // Docker drops what is for its bridge, unless it has published the port itself.
        if let Some(place) = wanted.before_docker().filter(|_| !bridged.is_empty()) {
            let at_bridge = |net: &IpNet| bridge_jumps(*net, [OWN_KNOWN, OWN_PORTS]);
            (wanted.forward).splice(place..place, bridged.iter().flat_map(at_bridge));
            // The front address is Docker's, too, and administrators add bans to its chain.
            let dockers = self.has_ingress.then(|| format!("-j {DOCKER_INGRESS}"));
            let published = "-m conntrack --ctstate DNAT -j ACCEPT".to_owned();
            (wanted.own).insert(OWN_PORTS, dockers.into_iter().chain([published]).collect());
            wanted.own.insert(OWN_KNOWN, known());
        }
        // Bans are loaded at the boot, but only dockerd adds the jump to them.
        if wanted.user.is_some() && wanted.bans().is_none() {
            wanted.forward.splice(0..0, all_jumps(DOCKER_USER));
        }
        if has_both_stages && let Some(rules) = &mut wanted.isolation {
            let end = rules.iter().position(|rule| rule == "-j RETURN");
            rules.insert(end.unwrap_or(rules.len()), isolation());
            // Published ports stay open at the host's addresses, where Docker's own containers reach them through its proxy.
            // Two rules, because nft would list a negated match without the negation.
            let published = "-m conntrack --ctstate DNAT -j RETURN".to_owned();
            wanted.own.insert(
                OWN_ISOLATION,
                vec![published, format!("-j {}", ISOLATION[1])],
            );
        }
        wanted
    }

    /// Where the administrator has to add rules: `FORWARD` refuses the gateway in a direction, and the agent leaves it so.
    pub(super) fn closed_at(&self, has_docker_run: bool, gateway: &str) -> Option<usize> {
        let is_left = self.behind_docker().is_none() && self.is_administrators(has_docker_run);
        self.end()
            .filter(|_| is_left && !(self.admits("-i", gateway) && self.admits("-o", gateway)))
    }

    /// For a chain without Docker's rules: whether Docker keeps out of it, as with `"iptables": false`, or others' rules say what
    /// of the gateway may pass.
    fn is_administrators(&self, has_docker_run: bool) -> bool {
        let is_firewalld = self
            .forward
            .iter()
            .any(|rule| always(rule, &FIREWALLD_ENDS));
        has_docker_run && !is_firewalld || self.admits("-i", NEAR) || self.admits("-o", NEAR)
    }

    fn admits(&self, side: &str, gateway: &str) -> bool {
        let gateway = format!("{side} {gateway} ");
        (self.forward.iter())
            .any(|it| it.contains(&gateway) && it.ends_with("-j ACCEPT") && !is_ours(it))
    }

    /// The place of Docker's jump to the bans. While dockerd starts, that is behind `DOCKER-FORWARD`, and does not count.
    fn bans(&self) -> Option<usize> {
        let mut first = (self.forward.iter()).take_while(|it| *it != "-j DOCKER-FORWARD");
        first.position(|it| it.strip_prefix("-j ") == Some(DOCKER_USER))
    }

    /// The place in `FORWARD` before Docker's own chains, and behind the bans.
    fn before_docker(&self) -> Option<usize> {
        let first = self.bans().map_or(0, |it| it + 1);
        let mut rest = self.forward[first..].iter();
        Some(first + rest.position(|it| it.contains("-j DOCKER"))?)
    }

    /// The place in `FORWARD` behind Docker's last jump.
    pub(super) fn behind_docker(&self) -> Option<usize> {
        let is_dockers = |rule: &String| rule.contains("-j DOCKER") && !is_ours(rule);
        Some(self.forward.iter().rposition(is_dockers)? + 1)
    }

    /// The place at which `FORWARD` refuses the rest.
    fn end(&self) -> Option<usize> {
        let is_end = |rule: &String| always(rule, &ENDS) || always(rule, &FIREWALLD_ENDS);
        let end = self.forward.iter().position(is_end);
        end.or(self.drops.then_some(self.forward.len()))
    }

    /// The commands of `iptables-restore --noflush` that lead to `wanted`, which differs only in our rules.
    pub(super) fn changes(&self, wanted: &Self) -> Vec<String> {
        let mut commands = Vec::new();
        for (chain, rules) in &wanted.own {
            if self.own.get(chain) != Some(rules) {
                commands.push(format!(":{chain} - [0:0]"));
                commands.extend(rules.iter().map(|rule| format!("-A {chain} {rule}")));
            }
        }
        commands.extend(moves("FORWARD", &self.forward, &wanted.forward));
        if let (Some(present), Some(wanted)) = (&self.isolation, &wanted.isolation) {
            commands.extend(moves(ISOLATION[0], present, wanted));
        }
        for chain in self.own.keys().filter(|it| !wanted.own.contains_key(*it)) {
            commands.extend([format!("-F {chain}"), format!("-X {chain}")]);
        }
        commands
    }
}

fn moves(chain: &str, present: &[String], wanted: &[String]) -> Vec<String> {
    if present == wanted {
        return Vec::new();
    }
    let deleted = present.iter().filter(|rule| is_ours(rule));
    let inserted = wanted.iter().zip(1..).filter(|(rule, _)| is_ours(rule));
    deleted
        .map(|rule| format!("-D {chain} {rule}"))
        .chain(inserted.map(|(rule, number)| format!("-I {chain} {number} {rule}")))
        .collect()
}

/// Whether a rule sends all packets to a target with one of these beginnings.
fn always(rule: &str, targets: &[&str]) -> bool {
    let target = rule.strip_prefix("-j ").unwrap_or_default();
    targets.iter().any(|it| target.starts_with(it))
}

pub(super) fn jumps(target: &str) -> [String; 2] {
    ["-i", "-o"].map(|side| format!("{side} {NEAR} -j {target}"))
}

/// The jumps for packets from and to these addresses on Docker's bridge, as iptables lists them.
fn bridge_jumps(net: IpNet, [from, to]: [&str; 2]) -> [String; 2] {
    [
        format!("-s {net} -i {BRIDGE} -j {from}"),
        format!("-d {net} -o {BRIDGE} -j {to}"),
    ]
}

fn isolation() -> String {
    format!("-i {NEAR} -j {OWN_ISOLATION}")
}

fn is_ours(rule: &String) -> bool {
    let net = rule.split(' ').nth(1).and_then(|it| it.parse().ok());
    let leads_to = |target: &&str| {
        jumps(target).contains(rule)
            || net.is_some_and(|net| bridge_jumps(net, [target; 2]).contains(rule))
    };
    [OWN_CHAIN, OWN_KNOWN, OWN_PORTS, DOCKER_USER]
        .iter()
        .any(leads_to)
        || *rule == isolation()
}

#[cfg(test)]
mod tests {
    use super::*;

    const BAN: &str = "-s 192.0.2.9/32 -j DROP";

    fn chains(rules: &[&str], drops: bool) -> Chains {
        Chains {
            forward: rules.iter().map(ToString::to_string).collect(),
            drops,
            ..Chains::default()
        }
    }

    fn place(rules: &[&str], drops: bool, has_docker_run: bool) -> Option<usize> {
        let present = chains(rules, drops);
        let wanted = present.with_ours(has_docker_run, &[]);
        assert_eq!(wanted.with_ours(has_docker_run, &[]), wanted);
        assert_eq!(wanted.without_ours(), present);
        wanted.forward.iter().position(is_ours)
    }

    #[test]
    fn without_docker_our_rules_follow_the_bans_and_precede_what_drops_all() {
        let ufw = ["-j ufw-before-forward", "-j ufw-after-forward"];
        let reject = "-j REJECT --reject-with icmp-host-prohibited";

        assert_eq!(place(&[BAN], false, false), None);
        assert_eq!(place(&[BAN, "-j BLOCKED"], true, false), Some(2));
        assert_eq!(place(&ufw, true, false), Some(1));
        assert_eq!(place(&[BAN, reject], false, false), Some(1));
        assert_eq!(place(&["-i ovgw -p tcp -j ACCEPT"], true, false), None);
    }

    #[test]
    fn beside_docker_they_follow_its_last_jump_or_are_left_out() {
        let rules = |last| ["-j DOCKER-USER", BAN, last, "-j DROP"];
        assert_eq!(place(&rules("-o docker0 -j DOCKER"), false, true), Some(3));
        let of_28 = rules("-j DOCKER-FORWARD");
        assert_eq!(place(&of_28, false, true), Some(2));
        let wanted = chains(&of_28, false).with_ours(true, &[]).forward;
        assert_eq!(
            [&wanted[2..4], &wanted[5..7]],
            [jumps(OWN_KNOWN), jumps(OWN_CHAIN)]
        );
        assert_eq!(place(&["-i docker0 -j ACCEPT"], true, true), None);
        assert_eq!(place(&["-j FORWARD_ZONES"], false, true), Some(0));
    }

    #[test]
    fn on_the_bridge_our_ports_are_accepted_behind_the_bans_and_before_dockers_drops() {
        let front = ["172.18.0.2/32".parse().unwrap()];
        let [replies, clients] = bridge_jumps(front[0], [OWN_KNOWN, OWN_PORTS]);
        for (rules, first) in [
            (["-j DOCKER-USER", BAN, "-j DOCKER-FORWARD"], 2),
            (
                ["-j DOCKER-INGRESS", "-j DOCKER-USER", "-j DOCKER-FORWARD"],
                2,
            ),
            (
                [
                    "-j DOCKER-USER",
                    "-j DOCKER-INGRESS",
                    "-o docker0 -j DOCKER",
                ],
                1,
            ),
        ] {
            let present = Chains {
                has_ingress: true,
                ..chains(&rules, true)
            };

            let wanted = present.with_ours(true, &front);

            let mut kept = wanted.forward.iter().filter(|it| !it.contains(NEAR));
            assert_eq!(
                (kept.nth(first), kept.next()),
                (Some(&replies), Some(&clients))
            );
            assert_eq!(wanted.own[OWN_PORTS][0], "-j DOCKER-INGRESS");
            assert_eq!(wanted.with_ours(true, &front), wanted);
            assert_eq!(wanted.without_ours(), present);
        }
    }

    #[test]
    fn while_dockerd_starts_our_ports_stay_open_behind_the_bans() {
        let front = "172.18.0.2/32".parse().unwrap();
        let starting = Chains {
            user: Some(vec![BAN.to_owned()]),
            ..chains(&["-j DOCKER-FORWARD", "-j DOCKER-USER"], true)
        };

        let wanted = starting.with_ours(true, &[front]);

        let inward = wanted.forward.iter();
        let inward = inward.filter(|it| it.starts_with("-d ") || it.starts_with("-j "));
        let targets: Vec<_> = inward.filter_map(|it| it.rsplit(' ').next()).collect();
        assert_eq!(targets[..3], [DOCKER_USER, OWN_PORTS, "DOCKER-FORWARD"]);
        assert_eq!(wanted.with_ours(true, &[front]), wanted);
    }

    #[test]
    fn no_rule_names_a_chain_of_dockers_that_is_missing() {
        for present in 0..8 {
            let [has_user, has_first, has_second_stage] = [1, 2, 4].map(|bit| present & bit != 0);
            let present = Chains {
                user: has_user.then(Vec::new),
                isolation: has_first.then(Vec::new),
                has_second_stage,
                ..chains(&["-j DOCKER-FORWARD"], true)
            };

            let commands = present.changes(&present.with_ours(true, &[])).join("\n");

            assert!(commands.contains("-A OVERLAY-FORWARD -j ACCEPT"));
            assert_eq!(commands.contains(DOCKER_USER), has_user);
            for chain in ISOLATION {
                assert_eq!(commands.contains(chain), has_first && has_second_stage);
            }
        }
    }

    #[test]
    fn bans_come_first_until_docker_jumps_to_them() {
        let mut present = chains(&["-j ufw-before-forward"], true);
        present.user = Some(Vec::new());

        let mut booting = present.with_ours(false, &[]);

        assert_eq!(booting.forward[..2], jumps(DOCKER_USER));
        booting.forward.insert(0, "-j DOCKER-USER".to_owned());
        let started = booting.with_ours(true, &[]).forward;
        assert_eq!((started.len(), &started[1..3]), (4, &jumps(OWN_CHAIN)[..]));
    }
}
