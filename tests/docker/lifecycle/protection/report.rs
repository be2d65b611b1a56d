//! Collects what has gone wrong in a round, and describes it.

use std::collections::BTreeMap;

use super::{
    cast::{HOSTS, MANAGER, Net},
    contract::Contract,
    record::Time,
    stage::Stage,
    tally::Tally,
    wire::Sight,
};
use crate::NAMES;

/// How many seconds of the journals are shown before and after the first leak.
const CONTEXT: Time = 15.0;

const STATE: &str = "timeout 20 docker ps --all --format '{{.Names}} {{.Status}}' || true; timeout 60 overlay doctor 2>&1 | grep -v ^✓ || true
    timeout 20 overlay endpoint ls 2>&1 || true";
const TASKS: &str = "timeout 20 docker node ls 2>&1 || true; for service in $(timeout 20 docker service ls --quiet); do
    timeout 20 docker service ps --no-trunc --format '{{.Name}} {{.Node}} {{.DesiredState}} {{.CurrentState}} {{.Error}}' $service 2>&1 || true; done";

/// Each kind of probe that arrived or was seen where it must not.
pub(super) type Leaks = BTreeMap<String, Tally>;

impl Stage {
    /// Judges and forgets the probes since the last call. Also returns the links whose capture has missed its control.
    pub(super) fn take_leaks(&mut self, contract: &Contract) -> (Leaks, Vec<&'static str>) {
        self.log.read();
        self.log.signs_of_life.clear();
        let (mut leaks, mut blind) = (Leaks::new(), Vec::new());
        for arrival in self.log.arrivals.drain(..) {
            if let Some(why) = contract.breach(&arrival) {
                let (probe, receiver) = (arrival.probe, arrival.receiver);
                let kind = format!("{:?} reached {receiver:?}, but {why}", probe.sender);
                let whose = if arrival.is_direct { "its" } else { "another" };
                let example = format!(
                    "{:?} to {whose} address {}, sent at {:.3}",
                    probe.way, probe.destination, probe.sent
                );
                leaks.entry(kind).or_default().add(arrival.arrived, example);
            }
        }
        for (link, wire, is_leak, control) in [
            (
                "public",
                &self.public,
                Sight::is_private as fn(Sight) -> bool,
                Sight::Bare(None),
            ),
            (
                "private",
                &self.private,
                Sight::is_secret,
                Sight::Tunnelled(Some(Net::Plain)),
            ),
        ] {
            let seen = wire.take();
            blind.extend((!seen.contains_key(&control)).then_some(link));
            for (sight, tally) in seen.into_iter().filter(|it| is_leak(it.0)) {
                leaks.insert(format!("the {link} link carried {sight:?}"), tally);
            }
        }
        (leaks, blind)
    }

    /// Lists leaks in the order of time, in seconds since `began`, with what the agents have logged around the first.
    pub(super) fn describe_leaks(&self, leaks: &Leaks, began: Time) -> Vec<String> {
        let mut leaks: Vec<_> = leaks.iter().collect();
        leaks.sort_by(|one, other| one.1.first.total_cmp(&other.1.first));
        let line = |(kind, tally): &(&String, &Tally)| {
            let (first, last) = (tally.first - began, tally.last - began);
            let Tally { count, example, .. } = tally;
            format!("{first:6.1} s to {last:.1} s: {kind} (noted {count} times, first: {example})")
        };
        let mut lines: Vec<String> = leaks.iter().map(line).collect();
        if let Some((_, Tally { first, .. })) = leaks.first() {
            let (since, until) = (first - CONTEXT, first + CONTEXT);
            lines.push(format!("the first leak was at {first:.3}"));
            lines.extend(self.ask_each(&format!(
                "journalctl --output=short-unix --unit='overlay-*' --since=@{since:.0} --until=@{until:.0}"
            )));
        }
        lines
    }

    /// What Docker and the agents say.
    pub(super) fn describe_hosts(&self) -> Vec<String> {
        let mut lines = self.ask_each(STATE);
        lines.push(self.scene.0[MANAGER].sh(TASKS).unwrap_or_default());
        lines
    }

    fn ask_each(&self, script: &str) -> Vec<String> {
        let ask = |host: usize| {
            let said = self.scene.0[host].sh(script);
            let said = said.unwrap_or_else(|error| format!("{error:#}"));
            format!("host {}:\n{said}", NAMES[host])
        };
        HOSTS.map(ask).to_vec()
    }
}
