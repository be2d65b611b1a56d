//! Protection holds through generated histories of faults, and afterwards everything works again.
//!
//! Every container sends probes from its first instruction on, through all its interfaces, and notes those that arrive. Captures watch
//! the public link and the private one. The test demands:
//!
//! - A container that is created with rules, or a task of a service that is, never runs without them, on any interface. Rules that a
//!   node does not know count as closed.
//! - A new or changed rule of a running service holds on a node three seconds after that node's agent has caught up with a manager's
//!   agent that has recorded the change. Until then, the former rules may hold there: while either agent is down, frozen or cut off, and
//!   while the manager cannot read Docker's services or use its own files. Once nothing is in the way, the agents must catch up.
//! - A rule that holds on a node never lapses there.
//! - No container but a task gets what is sent to a service.
//! - Nothing of our networks crosses the public link, and nothing of the encrypted one can be read on either.
//! - After the last fault, all that is allowed works again with no manual step. The encrypted network only has to if the kernel has ESP.
//!
//! `OVERLAY_SEED` is the seed of the first history, and `OVERLAY_STEPS` the length of each. `OVERLAY_ROUNDS` plays that many on the
//! same hosts, with consecutive seeds.

mod background;
mod cast;
mod contact;
mod contract;
mod faults;
mod health;
mod history;
mod outpost;
mod record;
mod relay;
mod report;
mod stage;
mod tally;
mod wire;
mod work;

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context as _, Result};
use overlay_tests::{interrupt, setting::number};

use self::{
    cast::{HOSTS, List, Party, Rules},
    contact::APPLYING,
    contract::Contract,
    health::tasks,
    history::{Fault, Faults, Step, Upset, generate},
    record::{Time, now},
    stage::Stage,
};
use crate::{A, B};

/// How long probes try the state after each step.
const DWELL: Duration = Duration::from_secs(2);

struct Play {
    stage: Stage,
    contract: Contract,
    faults: Faults,
    /// The services that must run at the end of the round.
    services: BTreeSet<Party>,
    /// When the round began.
    began: Time,
}

impl Play {
    fn begin() -> Self {
        let mut play = Self {
            stage: Stage::build(),
            contract: Contract::new(),
            faults: Faults::default(),
            services: Party::RESIDENTS.into(),
            began: now(),
        };
        if !play.stage.has_esp {
            println!(
                "note: without ESP in the kernel, the encrypted network need not carry anything"
            );
        }
        play.stage.create_residents();
        let controls = play.recover().and_then(|()| play.stage.check_controls());
        play.judge("the hosts without any fault", controls);
        play.stage.make_images();
        play
    }

    fn round(&mut self, title: &str, mut steps: Vec<Step>) {
        self.stage.remove_visitors();
        self.services = Party::RESIDENTS.into();
        self.began = now();
        println!("{title}, from {:.3} on", self.began);
        // Each round begins alike, so that its seed repeats it.
        if self.contract.latest(Party::Changing) != Party::Changing.rules() {
            steps.insert(0, Step::Change(Party::Changing.rules()));
        }
        let played = steps.iter().try_for_each(|step| self.take(*step));
        let recovered = played.and_then(|()| self.recover());
        self.judge(title, recovered);
    }

    fn say(&self, what: &str) {
        println!("{:6.1} s: {what}", now() - self.began);
    }

    fn take(&mut self, step: Step) -> Result<()> {
        self.say(&format!("{step:?}"));
        let stage = &mut self.stage;
        match step {
            Step::Begin(host, fault) => stage.begin(host, fault),
            Step::Ambush(host, fault, party) => stage.ambush(party.on(host), fault),
            Step::Mend(host, fault) => stage.mend(host, fault),
            Step::Upset(host, upset) => stage.upset(host, upset, self.faults.is_off(host)),
            Step::Change(rules) => {
                self.contract.change(rules, now());
                stage.change(rules);
            }
            Step::Deploy(service) => {
                self.services.insert(service);
                stage.deploy(service);
            }
            Step::Run(host, party) => stage.run(party.on(host)),
            Step::Replace(host, service) => stage.replace(service.on(host)),
            Step::Inherit(host, heir) => stage.inherit(heir.on(host)),
        }
        self.faults.apply(step);
        let mut dwell = DWELL;
        for host in HOSTS {
            if !self.contract.is_bound(host) && self.faults.is_in_contact(host) {
                let rules = self.contract.latest(Party::Changing);
                self.stage.await_contact(host, rules)?;
                self.contract.bind(host, now() + APPLYING.as_secs_f64());
                self.say(&format!("host {host} has received the rules"));
                dwell = APPLYING + DWELL / 2;
            }
        }
        Ok(interrupt::pause(dwell)?)
    }

    /// New containers must work, too. They come second, because a start could repair what nothing else does.
    fn recover(&mut self) -> Result<()> {
        let mut wanted = tasks(self.services.iter().copied());
        let mut health = self.stage.await_health(&self.contract, &wanted);
        if health.is_err() && self.stage.kill_tasks_without_networks() {
            self.say("killed tasks from which dockerd had taken all networks");
            health = self.stage.await_health(&self.contract, &wanted);
        }
        health.context("the hosts do not recover")?;
        self.say("all that is allowed works");
        for host in HOSTS {
            self.stage.run_surely(Party::Free.on(host));
            wanted.push(Party::Free.on(host));
        }
        let health = self.stage.await_health(&self.contract, &wanted);
        health.context("new containers do not work")
    }

    fn judge(&mut self, title: &str, outcome: Result<()>) {
        let (leaks, blind) = self.stage.take_leaks(&self.contract);
        let mut findings = self.stage.describe_leaks(&leaks, self.began);
        if let Err(error) = outcome {
            findings.insert(0, format!("{error:#}"));
            findings.extend(self.stage.describe_hosts());
        }
        assert!(findings.is_empty(), "{title}:\n{}", findings.join("\n"));
        assert!(
            blind.is_empty(),
            "a capture has missed its control: {blind:?}"
        );
    }
}

fn play(length: usize) {
    let (first, length) = (number("OVERLAY_SEED", 1), number("OVERLAY_STEPS", length));
    let mut play = Play::begin();
    for seed in first..first + number("OVERLAY_ROUNDS", 1) {
        let title = format!("OVERLAY_SEED={seed} OVERLAY_STEPS={length}");
        play.round(&title, generate(seed, length));
    }
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn nothing_leaks_in_a_short_history_of_faults() {
    play(14);
}

#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn nothing_leaks_in_a_long_history_of_faults() {
    play(70);
}

/// Combinations that are known to be dangerous, and that a generated history seldom has.
#[test]
#[ignore = "`cargo xtask test engines` makes the package"]
fn nothing_leaks_in_a_written_history_of_faults() {
    let steps = vec![
        Step::Begin(B, Fault::SlowDocker(8)),
        Step::Upset(B, Upset::RestartAgent),
        Step::Change(Rules::both(List::Nobody)),
        Step::Mend(B, Fault::SlowDocker(8)),
        Step::Change(Rules::OPEN),
        Step::Begin(B, Fault::Stopped),
        Step::Inherit(A, Party::Free),
        Step::Mend(B, Fault::Stopped),
        Step::Begin(A, Fault::Killed),
        Step::Deploy(Party::Hermit),
        Step::Mend(A, Fault::Killed),
        Step::Begin(B, Fault::DiskFull),
        Step::Change(Rules::both(List::Nobody)),
        Step::Upset(B, Upset::RestartAgent),
        Step::Run(B, Party::Inmate),
        Step::Begin(A, Fault::Killed),
        Step::Upset(B, Upset::LoseData),
        Step::Change(Party::Vault.rules()),
        Step::Mend(A, Fault::Killed),
        Step::Run(A, Party::Impostor),
        Step::Run(A, Party::Committed),
        Step::Upset(A, Upset::LoseData),
    ];
    Play::begin().round("the written history", steps);
}
