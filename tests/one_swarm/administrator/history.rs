//! What an administrator does to three hosts, in an order that Docker allows. Pure.

use std::{array::from_fn, mem::discriminant};

use rand::{SeedableRng as _, rngs::SmallRng, seq::IndexedRandom as _};

pub(super) const HOSTS: usize = 3;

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
            Step::PowerCut(_) | Step::Reinstall(_) => {}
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
        if self.0[host] == Role::Manager && self.with(&[Role::Manager]).len() > 1 {
            steps.push(Step::Demote(host));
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
