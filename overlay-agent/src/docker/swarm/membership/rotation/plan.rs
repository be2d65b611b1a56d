//! Decides which of our secrets to replace next. Pure.

use std::ops::RangeInclusive;

use overlay_cluster::pki::Fingerprint;
use overlay_docker::engine::EngineTokens;
use overlay_model::Role;
use serde::{Deserialize, Serialize};

/// The secrets of Docker's for which ours were made.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in super::super) struct Followed {
    authority: Fingerprint,
    worker: Fingerprint,
    manager: Fingerprint,
    pub(super) pending: Option<Pending>,
}

/// What is still to be replaced. The old CA gives access to all other secrets, so it goes first.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) enum Pending {
    /// The CA of this name, and then all else.
    Authority(String),
    /// The keys up to this generation.
    Keys(u32),
}

/// Our swarm.
pub(super) struct Observed {
    /// The name of the CA that signs.
    pub(super) signer: String,
    /// Whether an earlier one is still trusted.
    pub(super) is_rotating: bool,
    /// The generations of the keys.
    pub(super) keys: RangeInclusive<u32>,
    /// Whether all nodes answer. One that misses the new keys would lose its encrypted traffic.
    pub(super) is_complete: bool,
    /// Whether they have all had time to take the present keys into use.
    pub(super) is_settled: bool,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Replace {
    Token(Role),
    Authority,
    UnlockKey,
    OldestKey,
}

const TOKENS: [Replace; 2] = [Replace::Token(Role::Worker), Replace::Token(Role::Manager)];

impl Followed {
    pub(in super::super) fn of(tokens: &EngineTokens) -> Self {
        let (authority, _) = tokens.manager.rsplit_once('-').unwrap_or_default();
        Self {
            authority: Fingerprint::of(authority.as_bytes()),
            worker: Fingerprint::of(tokens.worker.as_bytes()),
            manager: Fingerprint::of(tokens.manager.as_bytes()),
            pending: None,
        }
    }
}

/// What to replace now, and what to record afterwards. Every step may be repeated.
pub(super) fn decide(
    before: Option<&Followed>,
    mut docker: Followed,
    ours: &Observed,
) -> (Vec<Replace>, Followed) {
    let Some(before) = before.filter(|it| it.authority == docker.authority) else {
        docker.pending = Some(Pending::Authority(ours.signer.clone()));
        return (TOKENS.into(), docker);
    };
    let changed = [
        before.worker != docker.worker,
        before.manager != docker.manager,
    ];
    let tokens = TOKENS.into_iter().zip(changed);
    let mut steps: Vec<Replace> = tokens
        .filter_map(|(step, is_due)| is_due.then_some(step))
        .collect();
    docker.pending.clone_from(&before.pending);
    match &before.pending {
        Some(Pending::Authority(name)) if *name == ours.signer => {
            steps.extend(ours.is_complete.then_some(Replace::Authority));
        }
        Some(Pending::Authority(_)) if !ours.is_rotating && ours.is_complete => {
            steps = TOKENS.into_iter().chain([Replace::UnlockKey]).collect();
            docker.pending = Some(Pending::Keys(*ours.keys.end()));
        }
        Some(Pending::Keys(last)) if last < ours.keys.start() => docker.pending = None,
        Some(Pending::Keys(_)) => steps.extend(ours.is_settled.then_some(Replace::OldestKey)),
        Some(Pending::Authority(_)) | None => {}
    }
    (steps, docker)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn docker(authority: u8, worker: u8, manager: u8) -> Followed {
        Followed::of(&EngineTokens {
            worker: format!("SWMTKN-1-{authority}-w{worker}"),
            manager: format!("SWMTKN-1-{authority}-m{manager}"),
        })
    }

    /// All steps until nothing happens any more, and whether that is the end.
    fn steps(
        mut recorded: Option<Followed>,
        docker: &Followed,
        is_complete: bool,
    ) -> (Vec<Replace>, bool) {
        let mut ours = Observed {
            signer: "old".to_owned(),
            is_rotating: false,
            keys: 1..=3,
            is_complete,
            is_settled: is_complete,
        };
        let mut all = Vec::new();
        for _ in 0..20 {
            let (steps, next) = decide(recorded.as_ref(), docker.clone(), &ours);
            assert!(!ours.is_rotating || steps.is_empty());
            ours.is_rotating = steps.contains(&Replace::Authority);
            if ours.is_rotating {
                ours.signer.push('+');
            }
            if steps.contains(&Replace::OldestKey) {
                ours.keys = ours.keys.start() + 1..=ours.keys.end() + 1;
            }
            all.extend(steps);
            recorded = Some(next);
        }
        (all, recorded.as_ref() == Some(docker))
    }

    #[test]
    fn a_new_token_of_dockers_replaces_ours_for_that_role() {
        let after = |now| steps(Some(docker(1, 1, 1)), &now, false);

        assert_eq!(after(docker(1, 1, 1)), (vec![], true));
        assert_eq!(
            after(docker(1, 2, 1)),
            (vec![Replace::Token(Role::Worker)], true)
        );
        assert_eq!(
            after(docker(1, 1, 2)),
            (vec![Replace::Token(Role::Manager)], true)
        );
    }

    #[test]
    fn a_new_ca_or_an_exposed_record_replaces_everything_once_all_nodes_answer() {
        let all = [
            &TOKENS[..],
            &[Replace::Authority],
            &TOKENS,
            &[Replace::UnlockKey],
            &[Replace::OldestKey; 3],
        ];
        let now = docker(2, 2, 2);

        for before in [None, Some(docker(1, 1, 1))] {
            assert_eq!(steps(before.clone(), &now, true), (all.concat(), true));
            assert_eq!(steps(before, &now, false), (TOKENS.into(), false));
        }
    }
}
