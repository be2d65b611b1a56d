//! The chain `FORWARD` of iptables. Our rules are not in `DOCKER-USER`: many of the administrator's end with `RETURN`, and
//! ufw-docker flushes it.

use std::{fs, io};

use serde_json::Value;

use super::COMMENT;
use crate::plumbing::{
    gateway::{NEAR, front},
    nft::{self, RulesError},
};

pub(crate) const DOCKER_USER: &str = "DOCKER-USER";

/// The beginnings of targets that refuse what nothing before them has accepted: plain ones, ufw's and firewalld's.
const ENDS: [&str; 6] = [
    "DROP",
    "REJECT",
    "ufw-after-",
    "ufw6-after-",
    "FORWARD_ZONES",
    "FORWARD_POLICIES",
];

/// The table `filter` of one backend and family.
#[derive(Debug)]
pub(super) struct Filter {
    program: &'static str,
    pub(super) is_v4: bool,
    /// The rules of `FORWARD`, as arguments.
    forward: Vec<String>,
    drops: bool,
    /// The rules in `DOCKER-USER` that may stop a packet.
    pub(super) bans: Vec<String>,
}

impl Filter {
    pub(super) fn all() -> Vec<Self> {
        programs("filter")
            .filter_map(|(program, is_v4)| Self::read(program, is_v4))
            .collect()
    }

    fn read(program: &'static str, is_v4: bool) -> Option<Self> {
        let listing = list(program, "FORWARD")?;
        let forward = rules_of(&listing, "FORWARD");
        let bans = jump(&forward).and_then(|_| list(program, DOCKER_USER));
        let mut bans = rules_of(&bans.unwrap_or_default(), DOCKER_USER);
        bans.retain(|rule| !rule.ends_with("-j RETURN") && !rule.ends_with("-j ACCEPT"));
        Some(Self {
            program,
            is_v4,
            forward,
            drops: listing.contains("-P FORWARD DROP"),
            bans,
        })
    }

    pub(super) fn is_in_nftables(&self) -> bool {
        self.program.ends_with("-nft")
    }

    /// The new rules come first, so that no packet is lost while they move.
    pub(super) fn accept_gateway(&self) -> io::Result<()> {
        let wanted = ["-i", "-o"].map(|side| format!("{side} {NEAR} {}", ending()));
        let (early, late) = self.forward.split_at(jump(&self.forward).unwrap_or(0));
        if let Some(place) = place(&self.forward, self.drops) {
            for rule in wanted.iter().filter(|rule| !late.contains(rule)) {
                run(
                    self.program,
                    &format!("--insert FORWARD {} {rule}", place + 1),
                )?;
            }
        }
        let outdated = late.iter().filter(|rule| !wanted.contains(rule));
        self.delete_own(early.iter().chain(outdated))?;
        if jump(&self.forward).is_some() && self.raw_rule("--check").is_err() {
            self.raw_rule("--insert")?;
        }
        Ok(())
    }

    /// Docker 28 drops packets for its containers' own addresses before connection tracking. Our published ports keep their
    /// clients' addresses, so their replies need an exception.
    fn raw_rule(&self, command: &str) -> io::Result<String> {
        let (front, ending) = (front(self.is_v4), ending());
        run(
            self.program,
            &format!("--table raw {command} PREROUTING -s {front} -i {NEAR} {ending}"),
        )
    }

    pub(super) fn remove_rules(&self) -> io::Result<Option<String>> {
        let had_raw = self.raw_rule("--delete").is_ok();
        if had_raw && self.is_in_nftables() {
            self.remove_empty_raw().map_err(io::Error::other)?;
        }
        let had_any = self.delete_own(self.forward.iter())? || had_raw;
        Ok(had_any.then(|| format!("rules of {}", self.program)))
    }

    /// iptables has made the table for our rule, and does not remove it.
    fn remove_empty_raw(&self) -> Result<(), RulesError> {
        let family = if self.is_v4 { "ip" } else { "ip6" };
        let is_idle = |object: &Value| {
            ["metainfo", "table"]
                .iter()
                .any(|kind| object.get(kind).is_some())
                || object["chain"]["policy"] == "accept"
        };
        let objects = nft::list(&["table", family, "raw"])?;
        if objects.is_some_and(|objects| objects.iter().all(is_idle)) {
            nft::load(&format!("delete table {family} raw\n"))?;
        }
        Ok(())
    }

    fn delete_own<'a>(&self, rules: impl Iterator<Item = &'a String>) -> io::Result<bool> {
        let mut own = rules.filter(|rule| rule.ends_with(&ending()));
        own.try_fold(false, |_, rule| {
            run(self.program, &format!("--delete FORWARD {rule}")).map(|_| true)
        })
    }
}

/// How many rules come before ours; `None` if the chain needs none, or the administrator's own accept what may pass.
fn place(forward: &[String], drops: bool) -> Option<usize> {
    if let Some(jump) = jump(forward) {
        return Some(jump + 1);
    }
    let is_theirs = |rule: &String| {
        rule.contains(NEAR) && rule.ends_with("-j ACCEPT") && !rule.ends_with(&ending())
    };
    let is_end = |rule: &String| {
        let target = rule.strip_prefix("-j ").unwrap_or_default();
        ENDS.iter().any(|end| target.starts_with(end))
    };
    let end = forward
        .iter()
        .position(is_end)
        .or(drops.then_some(forward.len()));
    end.filter(|_| !forward.iter().any(is_theirs))
}

/// The place of the last rule that leads to `DOCKER-USER`.
fn jump(forward: &[String]) -> Option<usize> {
    let jump = format!("-j {DOCKER_USER}");
    forward.iter().rposition(|rule| rule.ends_with(&jump))
}

/// Of our rules, as iptables lists them.
fn ending() -> String {
    format!("-m comment --comment {COMMENT} -j ACCEPT")
}

/// What may change without a notification.
pub(crate) fn unannounced() -> Vec<Option<String>> {
    let lists = |(program, _)| ["FORWARD", DOCKER_USER].map(|chain| list(program, chain));
    legacy_programs("filter").flat_map(lists).collect()
}

/// Each program that has this table, with its rules.
pub(crate) fn listings(table: &str) -> impl Iterator<Item = (&'static str, String)> {
    let arguments = format!("--table {table} --list-rules");
    programs(table).filter_map(move |(program, _)| Some((program, run(program, &arguments).ok()?)))
}

fn programs(table: &str) -> impl Iterator<Item = (&'static str, bool)> {
    [("iptables-nft", true), ("ip6tables-nft", false)]
        .into_iter()
        .chain(legacy_programs(table))
}

/// Those whose table is in use, with whether they are for IPv4. The others would load it.
fn legacy_programs(table: &str) -> impl Iterator<Item = (&'static str, bool)> {
    [("iptables-legacy", true), ("ip6tables-legacy", false)]
        .into_iter()
        .filter(move |(_, is_v4)| {
            let family = if *is_v4 { "ip" } else { "ip6" };
            let names = fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names"));
            names.is_ok_and(|names| names.contains(table))
        })
}

fn list(program: &str, chain: &str) -> Option<String> {
    run(program, &format!("--list-rules {chain}")).ok()
}

fn rules_of(listing: &str, chain: &str) -> Vec<String> {
    let start = format!("-A {chain} ");
    let rules = listing.lines().filter_map(|line| line.strip_prefix(&start));
    rules.map(str::to_owned).collect()
}

fn run(program: &str, arguments: &str) -> io::Result<String> {
    super::run(program, &format!("--wait 5 {arguments}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn our_rules_follow_the_bans_and_precede_what_drops_all() {
        let of = |rules: &[&str], drops| {
            place(
                &rules.iter().map(ToString::to_string).collect::<Vec<_>>(),
                drops,
            )
        };
        let ban = "-s 192.0.2.9/32 -j DROP";

        assert_eq!(of(&[ban], false), None);
        assert_eq!(of(&[ban, "-j BLOCKED"], true), Some(2));
        assert_eq!(
            of(&[ban, "-j DOCKER-USER", "-j DOCKER-FORWARD"], true),
            Some(2)
        );
        assert_eq!(
            of(&["-j ufw-before-forward", "-j ufw-after-forward"], true),
            Some(1)
        );
        assert_eq!(
            of(
                &[ban, "-j REJECT --reject-with icmp-host-prohibited"],
                false
            ),
            Some(1)
        );
        assert_eq!(of(&["-i ovgw -p tcp -j ACCEPT"], true), None);
    }
}
