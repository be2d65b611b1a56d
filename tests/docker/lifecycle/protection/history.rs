//! What happens to the hosts, in episodes: faults begin, the administrator works on, something restarts, and faults end. Pure.

use std::collections::BTreeSet;

use rand::{Rng as _, RngExt as _, SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

use super::cast::{HOSTS, List, MANAGER, Party, Rules};

/// What lasts until it is mended.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Fault {
    /// The agent is stopped, and cannot start.
    Stopped,
    /// The agent is killed, and cannot start.
    Killed,
    Frozen,
    PowerOff,
    DiskFull,
    /// One of the agent's files cannot be opened. The number chooses it.
    Unreadable(u8),
    /// Docker answers the agent after so many seconds.
    SlowDocker(u8),
    /// The host lacks its address on the private link.
    NoAddress,
    /// The private link passes nothing to or from the host.
    CutOff,
}

impl Fault {
    fn halts_agent(self) -> bool {
        matches!(self, Self::Stopped | Self::Killed | Self::Frozen)
    }

    fn is_on_disk(self) -> bool {
        matches!(self, Self::DiskFull | Self::Unreadable(_))
    }

    fn excludes(self, other: Self) -> bool {
        self == Self::PowerOff
            || self.halts_agent() && other.halts_agent()
            || std::mem::discriminant(&self) == std::mem::discriminant(&other)
    }
}

/// What is over at once.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Upset {
    KillAgent,
    RestartAgent,
    RestartDocker,
    Reboot,
    /// The agent's next start finds none of its files. If it runs, it is killed.
    LoseData,
}

/// The numbers are hosts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    Begin(usize, Fault),
    /// The fault begins in the middle of this container's start.
    Ambush(usize, Fault, Party),
    Mend(usize, Fault),
    Upset(usize, Upset),
    /// `Changing` gets these rules.
    Change(Rules),
    Deploy(Party),
    Run(usize, Party),
    /// The task of this service is killed, so that Docker starts another.
    Replace(usize, Party),
    /// The same for `Friend`, and this container takes the address.
    Inherit(usize, Party),
}

/// The faults that have begun and not ended.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults(BTreeSet<(usize, Fault)>);

impl Faults {
    fn of(&self, host: usize) -> impl Iterator<Item = Fault> {
        let own = self.0.iter().filter(move |it| it.0 == host);
        own.map(|it| it.1)
    }

    pub(super) fn is_off(&self, host: usize) -> bool {
        self.0.contains(&(host, Fault::PowerOff))
    }

    /// Whether the host's agent can learn of a change: it runs and reaches a manager's agent that can see and record the change.
    pub(super) fn is_in_contact(&self, host: usize) -> bool {
        let is_harmless = |fault| matches!(fault, Fault::DiskFull | Fault::SlowDocker(_));
        self.of(MANAGER).next().is_none() && self.of(host).all(is_harmless)
    }

    pub(super) fn apply(&mut self, step: Step) {
        if let Step::Begin(host, Fault::PowerOff) | Step::Upset(host, Upset::Reboot) = step {
            self.0.retain(|it| it.0 != host || it.1.is_on_disk());
        }
        if let Step::Upset(host, Upset::LoseData) = step {
            self.0.retain(|it| it.0 != host || !it.1.is_on_disk());
        }
        if let Step::Begin(host, fault) | Step::Ambush(host, fault, _) = step {
            self.0.insert((host, fault));
        }
        if let Step::Mend(host, fault) = step {
            self.0.remove(&(host, fault));
        }
    }

    fn allow(&self, step: Step) -> bool {
        let is_free = |host, fault| !self.of(host).any(|it| it.excludes(fault));
        let takes_commands = |host| !self.is_off(MANAGER) && !self.is_off(host);
        match step {
            Step::Begin(host, fault) => is_free(host, fault),
            Step::Ambush(host, fault, _) => is_free(host, fault) && takes_commands(host),
            Step::Mend(host, fault) => fault == Fault::PowerOff || !self.is_off(host),
            Step::Upset(host, Upset::KillAgent | Upset::RestartAgent) => {
                is_free(host, Fault::Killed)
            }
            Step::Upset(host, Upset::RestartDocker | Upset::Reboot) => !self.is_off(host),
            Step::Upset(host, Upset::LoseData) => !self.0.contains(&(host, Fault::Frozen)),
            Step::Change(_) | Step::Deploy(_) => takes_commands(MANAGER),
            Step::Run(host, _) | Step::Replace(host, _) | Step::Inherit(host, _) => {
                takes_commands(host)
            }
        }
    }
}

struct Generator {
    random: SmallRng,
    length: usize,
    faults: Faults,
    steps: Vec<Step>,
}

impl Generator {
    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        *choices.choose(&mut self.random).expect("a choice")
    }

    /// Adds one of these steps, if any is possible.
    fn add_one(&mut self, steps: &[Step]) {
        let mut steps = steps.to_vec();
        steps.retain(|step| self.faults.allow(*step));
        if self.steps.len() < self.length && !steps.is_empty() {
            let step = self.pick(&steps);
            self.add(step);
        }
    }

    fn add(&mut self, step: Step) {
        self.faults.apply(step);
        self.steps.push(step);
    }

    /// Mostly the host of the episode, so that its steps meet.
    fn near(&mut self, host: usize) -> usize {
        let any = self.pick(&HOSTS);
        self.pick(&[host, any])
    }

    fn begin(&mut self, host: usize) {
        let faults = [
            Fault::Stopped,
            Fault::Killed,
            Fault::Frozen,
            Fault::PowerOff,
            Fault::DiskFull,
            Fault::DiskFull,
            Fault::Unreadable(self.random.next_u32() as u8),
            Fault::SlowDocker(self.pick(&[2, 8])),
            Fault::NoAddress,
            Fault::CutOff,
        ];
        let mut steps = faults.map(|fault| Step::Begin(host, fault)).to_vec();
        let fault = self.pick(&[Fault::Killed, Fault::Frozen]);
        let guarded = self.pick(&[Party::Labelled, Party::Committed, Party::Inmate]);
        steps.push(Step::Ambush(host, fault, guarded));
        self.add_one(&steps);
    }

    /// An address is most dangerous if it changes hands on one host while the other's agent cannot learn of that.
    fn with_agent(&mut self) -> usize {
        let any = self.pick(&HOSTS);
        let mut hosts = [any].into_iter().chain(HOSTS);
        let host = hosts.find(|host| !self.faults.of(*host).any(Fault::halts_agent));
        host.unwrap_or(any)
    }

    /// A change to these rules, or to others if the service has them already.
    fn change(&self, rules: Rules) -> Step {
        let present = self.steps.iter().rev().find_map(|step| {
            let Step::Change(rules) = step else {
                return None;
            };
            Some(*rules)
        });
        Step::Change(match present.unwrap_or(Party::Changing.rules()) {
            present if present != rules => rules,
            Rules::OPEN => Rules::both(List::Nobody),
            _ => Rules::OPEN,
        })
    }

    fn work(&mut self, host: usize) {
        let lists = [List::Unset, List::OnlyFriend, List::Nobody];
        let (from, to) = (self.pick(&lists), self.pick(&lists));
        let heir = self.pick(&[Party::Free, Party::Labelled]);
        let steps = [
            self.change(Rules { from, to }),
            self.change(Rules { from: to, to: from }),
            Step::Deploy(self.pick(&Party::LATE_SERVICES)),
            Step::Run(host, self.pick(&Party::CONTAINERS)),
            Step::Replace(host, self.pick(&[Party::Vault, Party::Changing])),
            Step::Inherit(self.with_agent(), heir),
        ];
        self.add_one(&steps);
    }

    fn upset(&mut self, host: usize) {
        let upsets = [
            Upset::KillAgent,
            Upset::RestartAgent,
            Upset::RestartDocker,
            Upset::Reboot,
            Upset::LoseData,
        ];
        self.add_one(&upsets.map(|upset| Step::Upset(host, upset)));
    }

    /// Mends faults in any order, until so many are left.
    fn mend(&mut self, left: usize) {
        while self.faults.0.len() > left {
            let all = self.faults.0.iter().map(|it| Step::Mend(it.0, it.1));
            let possible: Vec<Step> = all.filter(|step| self.faults.allow(*step)).collect();
            let step = self.pick(&possible);
            self.add(step);
        }
    }

    fn episode(&mut self) {
        let host = self.pick(&HOSTS);
        self.begin(host);
        for (chance, part) in [
            (0.4, Self::begin as fn(&mut Self, usize)),
            (1.0, Self::work),
            (0.6, Self::work),
            (0.7, Self::upset),
        ] {
            if self.random.random_bool(chance) {
                let host = self.near(host);
                part(self, host);
            }
        }
        let left = self.pick(&[0, 0, 1]);
        self.mend(left);
    }
}

/// About `length` steps, after which no fault is left. Histories of different lengths have nothing in common.
pub(super) fn generate(seed: u64, length: usize) -> Vec<Step> {
    let mut generator = Generator {
        random: SmallRng::seed_from_u64(seed ^ (length as u64) << 48),
        length,
        faults: Faults::default(),
        steps: Vec::new(),
    };
    while generator.steps.len() < length {
        generator.episode();
    }
    generator.mend(0);
    generator.steps
}
