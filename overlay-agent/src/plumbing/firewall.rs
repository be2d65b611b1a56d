//! The administrator's forward rules, and our one rule behind them.
//!
//! They are in the chain `DOCKER-USER`, or in an nftables chain that runs before Docker's, as one of fail2ban
//! does. Our rule is in `FORWARD`: many of the administrator's end with `RETURN`, and ufw-docker flushes `DOCKER-USER`.

use std::{fs, io, ops::Range, process::Command};

use overlay_datapath::bpf::marks::MARK_FORWARDED;
use overlay_kernel::netlink::with_host_files;

use super::{
    gateway::NEAR,
    rules::{self, ForwardChain},
};

pub(crate) const DOCKER_USER: &str = "DOCKER-USER";

/// The priority of `FORWARD`.
const FILTER: i32 = 0;

/// Priorities of the administrator's chains. Lower ones are those of `mangle` and of kube-proxy.
const EARLY: Range<i32> = -99..FILTER;

/// The priorities of the forward chains that packets pass.
pub(crate) type Passage = Range<i32>;

/// Why packets cannot pass `DOCKER-USER`.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum Obstacle {
    /// This sysctl is 0.
    NoForwarding(&'static str),
    /// This forward chain would drop them.
    OtherChain(String),
}

/// The forward rules of one family.
#[derive(Debug)]
pub(crate) struct Firewall {
    is_v4: bool,
    tables: Vec<Filter>,
    chains: Vec<ForwardChain>,
}

/// The table `filter` of one backend of iptables.
#[derive(Debug)]
struct Filter {
    program: &'static str,
    /// The rules of `FORWARD`, as arguments.
    forward: Vec<String>,
    drops: bool,
}

impl Firewall {
    pub(crate) fn read(is_v4: bool) -> Self {
        let nft = if is_v4 {
            "iptables-nft"
        } else {
            "ip6tables-nft"
        };
        let programs = [nft].into_iter().chain(legacy_program(is_v4));
        let tables: Vec<Filter> = programs.filter_map(Filter::read).collect();
        let mut chains = rules::forward_chains(is_v4);
        let strict = tables.iter().filter(|table| table.is_strict());
        chains.extend(strict.map(|table| ForwardChain {
            name: "FORWARD".to_owned(),
            table: table.program.to_owned(),
            priority: FILTER,
            is_strict: true,
        }));
        Self {
            is_v4,
            tables,
            chains,
        }
    }

    /// The rules in `DOCKER-USER` that may stop a packet.
    pub(crate) fn bans(&self) -> Vec<String> {
        let tables = self.tables.iter().filter(|table| table.jump().is_some());
        let rules =
            tables.flat_map(|table| rules_of(&list(table.program, DOCKER_USER), DOCKER_USER));
        rules
            .filter(|rule| !rule.ends_with("-j RETURN") && !rule.ends_with("-j ACCEPT"))
            .collect()
    }

    pub(crate) fn obstacle(&self) -> Option<Obstacle> {
        if !forwards(self.is_v4) {
            return Some(Obstacle::NoForwarding(forwarding(self.is_v4)));
        }
        let strict = self.chains.iter().find(|chain| chain.is_strict)?;
        Some(Obstacle::OtherChain(format!(
            "{} of {}",
            strict.name, strict.table
        )))
    }

    /// `None` if there is nothing to pass, or no way to.
    pub(crate) fn passage(&self) -> Option<Passage> {
        forwards(self.is_v4).then(|| passage(&self.chains, !self.bans().is_empty()))?
    }

    /// The names of the nftables chains in a passage.
    pub(crate) fn chains_in(&self, passage: &Passage) -> impl Iterator<Item = &str> {
        let chains = self.chains.iter();
        let passed = chains.filter(|chain| passage.contains(&chain.priority));
        passed.map(|chain| chain.name.as_str())
    }

    /// The passage, with our rule if that needs one.
    pub(super) fn prepare(&mut self) -> Option<Passage> {
        let passage = self.passage()?;
        (!has_docker_user(&passage) || self.tables.iter_mut().all(Filter::add_rule))
            .then_some(passage)
    }

    /// Returns the names of what was removed.
    pub(super) fn remove_rule(&mut self) -> Vec<String> {
        let tables = self.tables.iter_mut();
        let removed = tables.filter_map(|table| table.remove_rule().then_some(table.program));
        removed
            .map(|program| format!("rule in FORWARD of {program}"))
            .collect()
    }
}

impl Filter {
    fn read(program: &'static str) -> Option<Self> {
        let listing = run(program, "--list-rules FORWARD")?;
        Some(Self {
            program,
            forward: rules_of(&listing, "FORWARD"),
            drops: listing.contains("-P FORWARD DROP"),
        })
    }

    /// The place of the last rule that leads to the chain.
    fn jump(&self) -> Option<usize> {
        let jump = format!("-j {DOCKER_USER}");
        self.forward.iter().rposition(|rule| rule.ends_with(&jump))
    }

    /// Whether it would drop our packets, and has no place for our rule.
    fn is_strict(&self) -> bool {
        let last = self.forward.last().map_or("", String::as_str);
        (self.drops || last.starts_with("-j DROP") || last.starts_with("-j REJECT"))
            && self.jump().is_none()
            && !self.forward.iter().any(|rule| rule.contains(NEAR))
    }

    /// False if that fails.
    fn add_rule(&mut self) -> bool {
        let place = self.forward.iter().position(|rule| *rule == own_rule());
        if place > self.jump() {
            return true;
        }
        self.remove_rule();
        let Some(jump) = self.jump() else {
            return true;
        };
        let insertion = format!("--insert FORWARD {} {}", jump + 2, own_rule());
        run(self.program, &insertion).is_some()
    }

    fn remove_rule(&mut self) -> bool {
        let (own, before) = (own_rule(), self.forward.len());
        let deletion = format!("--delete FORWARD {own}");
        self.forward
            .retain(|rule| *rule != own || run(self.program, &deletion).is_none());
        self.forward.len() < before
    }
}

pub(crate) fn has_docker_user(passage: &Passage) -> bool {
    passage.contains(&FILTER)
}

/// Our chain behind a passage needs a priority of its own, before every strict chain.
fn passage(chains: &[ForwardChain], has_bans: bool) -> Option<Passage> {
    let priorities = |is_strict| {
        let chains = chains
            .iter()
            .filter(move |chain| chain.is_strict == is_strict);
        chains.map(|chain| chain.priority)
    };
    let early = priorities(false).filter(|priority| EARLY.contains(priority));
    let wanted: Vec<i32> = early.chain(has_bans.then_some(FILTER)).collect();
    let limit = priorities(true).min().unwrap_or(i32::MAX);
    let ends = wanted.iter().map(|last| {
        if last + 1 < FILTER {
            last + 1
        } else {
            FILTER + 1
        }
    });
    let end = ends.filter(|end| *end < limit).max()?;
    Some(*wanted.iter().min()?..end)
}

/// What may change without a notification.
pub(crate) fn unannounced() -> [(bool, Option<String>); 2] {
    [true, false].map(|is_v4| {
        let listing = |program| list(program, "FORWARD") + &list(program, DOCKER_USER);
        (forwards(is_v4), legacy_program(is_v4).map(listing))
    })
}

/// As iptables lists it.
fn own_rule() -> String {
    format!("-m mark --mark {MARK_FORWARDED:#x} -m comment --comment overlay -j ACCEPT")
}

fn forwarding(is_v4: bool) -> &'static str {
    if is_v4 {
        "net.ipv4.ip_forward"
    } else {
        "net.ipv6.conf.all.forwarding"
    }
}

fn forwards(is_v4: bool) -> bool {
    let path = format!("/proc/sys/{}", forwarding(is_v4).replace('.', "/"));
    fs::read_to_string(path).is_ok_and(|value| value.trim_end() != "0")
}

/// `None` unless its table is in use. The program would load it.
fn legacy_program(is_v4: bool) -> Option<&'static str> {
    let (names, program) = if is_v4 {
        ("ip_tables_names", "iptables-legacy")
    } else {
        ("ip6_tables_names", "ip6tables-legacy")
    };
    let names = fs::read_to_string(format!("/proc/thread-self/net/{names}")).ok()?;
    names.contains("filter").then_some(program)
}

fn list(program: &str, chain: &str) -> String {
    run(program, &format!("--list-rules {chain}")).unwrap_or_default()
}

fn rules_of(listing: &str, chain: &str) -> Vec<String> {
    let start = format!("-A {chain} ");
    let rules = listing.lines().filter_map(|line| line.strip_prefix(&start));
    rules.map(str::to_owned).collect()
}

/// The output of a program that has succeeded. `arguments` are separated by spaces.
fn run(program: &str, arguments: &str) -> Option<String> {
    let mut command = Command::new(program);
    command.args(["--wait", "5"]).args(arguments.split(' '));
    // Docker's managed plugin has no iptables, and only the host's is sure to understand the host's rules.
    let output = match command.output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            with_host_files(|| command.output()).ok()?
        }
        output => output,
    };
    let output = output.ok()?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        tracing::debug!(program, arguments, %error, "command failed");
        return None;
    }
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn packets_pass_the_administrators_chains_but_none_that_drops_all() {
        let of = |chains: &[(i32, bool)], has_bans| {
            let chain = |&(priority, is_strict): &(i32, bool)| ForwardChain {
                name: String::new(),
                table: String::new(),
                priority,
                is_strict,
            };
            passage(&chains.iter().map(chain).collect::<Vec<_>>(), has_bans)
        };

        assert_eq!(of(&[(-150, false), (0, false)], false), None);
        assert_eq!(of(&[], true), Some(0..1));
        assert_eq!(of(&[(-10, false)], true), Some(-10..1));
        assert_eq!(of(&[(-10, false), (0, true)], true), Some(-10..-9));
        assert_eq!(of(&[(-1, false)], false), Some(-1..1));
        assert_eq!(of(&[(-1, false), (0, true)], true), None);
        assert_eq!(of(&[(-20, true), (-10, false)], false), None);
    }
}
