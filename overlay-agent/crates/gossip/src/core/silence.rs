//! Agents that do not answer while their hosts still do. Programs, tables and containers work without the agent, so
//! what it announced stays true as long as its host answers: the others probe the host itself.
//!
//! A host is probed from the first ping on that its agent does not answer. If it has missed [`MISSED_PROBES`] probes by
//! the time its agent counts as failed, the host is gone. After that only its agent can prove otherwise: a host that
//! has rebooted answers too, but has lost everything that was announced. Probes are counted instead of seconds: a node
//! that gets no processor time for a while does not receive answers either.

use std::{collections::BTreeMap, time::Duration};

use overlay_model::NodeId;

use super::{Effect, Event, Gossip, timer::Duty};

/// How many probes in a row a host may miss.
const MISSED_PROBES: u32 = 4;

/// Interval between probes, and the time limit for an answer.
const INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Default)]
pub(super) struct Silence {
    suspects: BTreeMap<NodeId, SuspectHost>,
    /// Nodes that became silent (`true`) or stopped being silent since the last call that took them.
    changed: BTreeMap<NodeId, bool>,
}

#[derive(Clone, Copy, Debug, Default)]
struct SuspectHost {
    /// Probes since the host's last answer.
    open: u32,
    /// Whether the agent counts as failed.
    is_silent: bool,
}

impl Silence {
    /// Whether a node's agent has failed and its host has not.
    pub(super) fn is_silent(&self, node: NodeId) -> bool {
        let host = self.suspects.get(&node);
        host.is_some_and(|host| host.is_silent)
    }

    /// Stops probing the host of a node.
    pub(super) fn forget(&mut self, node: NodeId) {
        if let Some(host) = self.suspects.remove(&node)
            && host.is_silent
        {
            self.changed.insert(node, false);
        }
    }

    pub(super) fn is_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    pub(super) fn take_changed(&mut self) -> BTreeMap<NodeId, bool> {
        std::mem::take(&mut self.changed)
    }
}

impl Gossip {
    /// The host of a node has answered a probe, whatever its agent does.
    pub fn host_answered(&mut self, node: NodeId) {
        if let Some(host) = self.silence.suspects.get_mut(&node) {
            host.open = 0;
        }
    }

    /// An agent does not answer pings: probe its host.
    pub(super) fn suspect_host(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        self.silence.suspects.entry(node).or_default();
        self.start_timer(Duty::ProbeHosts, Duration::ZERO, effects);
    }

    /// An agent counts as failed. Its host may still run.
    pub(super) fn agent_failed(&mut self, node: NodeId, effects: &mut Vec<Effect>) {
        self.suspect_host(node, effects);
        if let Some(host) = self.silence.suspects.get_mut(&node)
            && !host.is_silent
        {
            host.is_silent = true;
            self.silence.changed.insert(node, true);
        }
        self.give_up_hosts();
    }

    fn give_up_hosts(&mut self) {
        let all = self.silence.suspects.iter();
        let gone = all.filter(|(_, host)| host.is_silent && host.open >= MISSED_PROBES);
        let gone: Vec<NodeId> = gone.map(|(node, _)| *node).collect();
        for node in gone {
            self.hide_node(node);
        }
    }

    /// Probes the suspect hosts, and gives up those that did not answer.
    pub(super) fn probe_hosts(&mut self, effects: &mut Vec<Effect>) {
        self.give_up_hosts();
        let watch = &self.watch;
        let suspects = &mut self.silence.suspects;
        suspects.retain(|node, host| host.is_silent || watch.is_waiting(*node));
        for (node, host) in suspects.iter_mut() {
            host.open += 1;
            effects.push(Effect::Event(Event::HostSuspect(*node)));
        }
        if !suspects.is_empty() {
            self.start_timer(Duty::ProbeHosts, INTERVAL, effects);
        }
    }
}
