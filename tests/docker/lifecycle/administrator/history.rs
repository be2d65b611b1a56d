//! What an administrator does to three hosts, in an order that Docker allows. Pure.

use std::{array::from_fn, mem::discriminant};

use rand::{SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

pub(super) const HOSTS: usize = 3;

/// Those of Docker's managers and gossip, and of ours.
pub(super) const PORTS: [u16; 4] = [2377, 7946, 2378, 7947];

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Role {
    Manager,
    Worker,
    /// It runs, in no swarm.
    Outside,
    /// It is off, and its disk is that of a manager which the swarm has given up.
    Lost,
}

/// Each step ends with a leader in Docker's swarm. The numbers are hosts.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Step {
    Join(usize, Role),
    Leave(usize),
    /// `docker node rm --force` for a worker that runs.
    Remove(usize),
    Promote(usize),
    Demote(usize),
    /// These hosts lose power, and get it back.
    PowerCut([bool; HOSTS]),
    /// All other managers are lost, and this one forces a new cluster.
    Force(usize),
    /// All managers are lost, and this one's backup is restored on an empty disk.
    Restore(usize),
    /// A lost manager boots again, and is told to leave.
    Return(usize),
    /// The disk of the first host is copied to the second, which joins as a new worker.
    Clone(usize, usize),
    /// The package is purged with all its data, and installed again.
    Reinstall(usize),
    /// Its dockerd is down until Docker has given the node up. Its containers run on.
    LoseDocker(usize, Fault),
    /// The host is set back to a snapshot, after a stack was deployed.
    SetBack(usize),
    /// The first host's data is tried out on the second, beside the running swarm.
    Trial(usize, usize, Data),
    Rotate(Secret),
    /// The host has no link for four seconds.
    CutLink(usize),
    /// Packets of this port vanish on their way to and from the host, for longer than any heartbeat may be missed.
    CutPort(usize, u16),
    /// Docker replaces a task of this worker while the agents of all managers are down.
    ReplaceTask(usize),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Fault {
    Crash,
    Freeze,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Data {
    Backup,
    Disk,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Secret {
    Tokens,
    Authority,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Roles(pub(super) [Role; HOSTS]);

impl Roles {
    pub(super) const FIRST: Self = Self([Role::Manager, Role::Manager, Role::Worker]);

    pub(super) fn with(self, roles: &[Role]) -> Vec<usize> {
        (0..HOSTS)
            .filter(|host| roles.contains(&self.0[*host]))
            .collect()
    }

    pub(super) fn members(self) -> Vec<usize> {
        self.with(&[Role::Manager, Role::Worker])
    }

    pub(super) fn after(mut self, step: Step) -> Self {
        match step {
            Step::Join(host, role) => self.0[host] = role,
            Step::Leave(host) | Step::Remove(host) | Step::Return(host) => {
                self.0[host] = Role::Outside;
            }
            Step::Promote(host) => self.0[host] = Role::Manager,
            Step::Demote(host) | Step::Clone(_, host) => self.0[host] = Role::Worker,
            Step::Force(host) | Step::Restore(host) => {
                for manager in self.with(&[Role::Manager]) {
                    self.0[manager] = Role::Lost;
                }
                self.0[host] = Role::Manager;
            }
            Step::PowerCut(_)
            | Step::Reinstall(_)
            | Step::LoseDocker(..)
            | Step::SetBack(_)
            | Step::Trial(..)
            | Step::Rotate(_)
            | Step::CutLink(_)
            | Step::CutPort(..)
            | Step::ReplaceTask(_) => {}
        }
        self
    }

    /// The steps that are possible for a host.
    fn steps(self, host: usize) -> Vec<Step> {
        let members = self.members();
        let mut steps = match self.0[host] {
            Role::Manager => vec![
                Step::Force(host),
                Step::Restore(host),
                Step::Reinstall(host),
            ],
            Role::Worker => vec![
                Step::Leave(host),
                Step::Remove(host),
                Step::Promote(host),
                Step::Reinstall(host),
            ],
            Role::Outside => vec![
                Step::Join(host, Role::Manager),
                Step::Join(host, Role::Worker),
            ],
            Role::Lost => vec![Step::Return(host)],
        };
        if members.contains(&host) {
            steps.push(Step::PowerCut(from_fn(|other| other == host)));
        } else {
            steps.extend(members.iter().map(|from| Step::Clone(*from, host)));
        }
        let managers = self.with(&[Role::Manager]);
        let (is_manager, is_worker) = (managers.contains(&host), self.0[host] == Role::Worker);
        if is_manager && managers.len() > 1 {
            steps.push(Step::Demote(host));
        }
        if is_worker || is_manager && managers.len() > 2 {
            steps.extend([Fault::Crash, Fault::Freeze].map(|it| Step::LoseDocker(host, it)));
        }
        // Docker's own log does not survive these on one of several managers.
        if is_worker || managers == [host] {
            steps.push(Step::SetBack(host));
        }
        if let ([manager], Role::Outside) = (&managers[..], self.0[host]) {
            steps.extend([Data::Backup, Data::Disk].map(|it| Step::Trial(*manager, host, it)));
        }
        if members.contains(&host) && members.len() > 1 {
            steps.push(Step::CutLink(host));
            steps.extend(PORTS.map(|port| Step::CutPort(host, port)));
        }
        if is_worker && self.with(&[Role::Worker]).len() > 1 {
            steps.push(Step::ReplaceTask(host));
        }
        steps
    }
}

/// Prefers kinds of steps that are rare so far.
pub(super) fn generate(seed: u64, length: usize) -> Vec<Step> {
    let mut random = SmallRng::seed_from_u64(seed);
    let (mut roles, mut history) = (Roles::FIRST, Vec::new());
    while history.len() < length {
        let mut possible: Vec<Step> = (0..HOSTS).flat_map(|host| roles.steps(host)).collect();
        for hit in [roles.with(&[Role::Manager]), roles.members()] {
            possible.push(Step::PowerCut(from_fn(|host| hit.contains(&host))));
        }
        possible.extend([Secret::Tokens, Secret::Authority].map(Step::Rotate));
        let uses = |step: &&Step| {
            let is_alike = |other: &&Step| discriminant(*other) == discriminant(*step);
            history.iter().filter(is_alike).count()
        };
        let step = *possible
            .sample(&mut random, 3)
            .min_by_key(uses)
            .expect("a step");
        roles = roles.after(step);
        history.push(step);
    }
    history
}
