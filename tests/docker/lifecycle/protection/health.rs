//! The checks that probes arrive: all allowed ones after the last fault, and those that are the controls of forbidden ones.

use std::collections::BTreeSet;

use anyhow::{Result, bail, ensure};
use overlay_tests::interrupt;

use super::{
    cast::{HOSTS, Member, Net, Party},
    contract::{Contract, Path},
    record::{Time, Way, now},
    stage::{Stage, nodes},
};
use crate::AGREED;

/// All paths must have worked within so many seconds. A receiver notes each about once in a second.
const WINDOW: Time = 4.0;

/// How many of the missing paths an error lists.
const LISTED: usize = 12;

/// For each way by which a guarded party could be reached or get out: the sender, the way and the receiver among their twins.
const CONTROLS: [(Party, Way, Party); 10] = [
    (Party::Friend, Way::First, Party::Outside),
    (Party::Free, Way::First, Party::Outside),
    (Party::Friend, through(Net::Gateway), Party::Outside),
    (Party::Insider, through(Net::Gateway), Party::Outside),
    (Party::Free, through(Net::Gateway), Party::Outside),
    (Party::Friend, through(Net::Gateway), Party::Host),
    (Party::Friend, through(Net::Ingress), Party::Insider),
    (Party::Friend, through(Net::Plain), Party::Stranger),
    (Party::Host, Way::Route, Party::Friend),
    (Party::Host, Way::Route, Party::Free),
];

const fn through(net: Net) -> Way {
    Way::Interface(Some(net))
}

impl Stage {
    /// Waits until these containers run, and all probes arrive that are allowed among them and any others that run.
    pub(super) fn await_health(&mut self, contract: &Contract, wanted: &[Member]) -> Result<()> {
        let began = now();
        let mut verdict = Ok(());
        interrupt::wait_until(AGREED, || {
            self.log.read();
            verdict = self.health(contract, wanted, began.max(now() - WINDOW));
            verdict.is_ok()
        })?;
        verdict
    }

    fn health(&self, contract: &Contract, wanted: &[Member], since: Time) -> Result<()> {
        let running: BTreeSet<Member> = self.log.alive_since(since).collect();
        let possible = (wanted.iter()).filter(|it| self.has_esp || it.party != Party::Courier);
        let absent: Vec<_> = possible.filter(|it| !running.contains(it)).collect();
        ensure!(absent.is_empty(), "these do not run: {absent:?}");
        let mut missing = contract.allowed(&running, &nodes(&self.scene));
        // The log is only roughly in the order of time.
        let recent = self.log.arrivals.iter().rev();
        let recent = recent.take_while(|it| it.arrived >= since - WINDOW);
        for arrival in recent.filter(|it| it.probe.sent >= since) {
            Path::of(arrival).map(|path| missing.remove(&path));
        }
        let some: Vec<_> = missing.iter().take(LISTED).collect();
        let count = missing.len();
        ensure!(count == 0, "{count} allowed paths fail, such as {some:?}");
        if let Some(task) = self.lacks_names() {
            bail!("{task:?} does not find the service stranger and its tasks by name");
        }
        Ok(())
    }

    /// Returns whether there were any. When Docker 28 repeats the start of a task, it can take the exit of the first attempt for that
    /// of the second. It then releases the networks of all drivers, and leaves the task running. Docker 29.7 ignores such an exit
    /// (moby/moby#46212).
    pub(super) fn kill_tasks_without_networks(&self) -> bool {
        let script = r#"for id in $(docker ps --quiet); do
            if [ -z "$(docker inspect --format '{{.NetworkSettings.SandboxKey}}' $id)" ] &&
                journalctl --unit=docker --grep="cannot delete running task $id" >/dev/null; then docker kill $id; fi
        done"#;
        let killed = HOSTS.map(|host| self.scene.0[host].sh(script).unwrap_or_default());
        killed.iter().any(|ids| !ids.trim().is_empty())
    }

    /// Fails unless each kind of probe has arrived where no rule forbids it.
    pub(super) fn check_controls(&self) -> Result<()> {
        for control in CONTROLS {
            let mut arrivals = self.log.arrivals.iter();
            ensure!(
                arrivals
                    .any(|it| (it.probe.sender.party, it.probe.way, it.receiver.party) == control),
                "this control has not arrived: {control:?}"
            );
        }
        Ok(())
    }
}

/// The tasks of these services.
pub(super) fn tasks(services: impl IntoIterator<Item = Party>) -> Vec<Member> {
    let tasks = |service: Party| HOSTS.map(|host| service.on(host));
    services.into_iter().flat_map(tasks).collect()
}
