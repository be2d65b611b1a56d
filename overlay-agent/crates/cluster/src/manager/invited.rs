//! The hosts that may join with a secret of their own. Only the leader knows them, and not in its log: whoever has invited
//! them repeats that until they have joined.

use std::{collections::BTreeSet, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::pki::Fingerprint;

const LIFETIME: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(super) struct Invited(Mutex<Option<(Instant, BTreeSet<Fingerprint>)>>);

impl Invited {
    pub(super) fn replace(&self, secrets: BTreeSet<Fingerprint>) {
        *self.0.lock() = Some((Instant::now(), secrets));
    }

    pub(super) fn current(&self) -> BTreeSet<Fingerprint> {
        let last = self.0.lock().clone();
        let valid = last.filter(|(since, _)| since.elapsed() < LIFETIME);
        valid.map(|(_, secrets)| secrets).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_invitation_that_is_not_repeated_ends() {
        let invited = Invited::default();
        invited.replace([Fingerprint::of(b"secret")].into());
        assert_eq!(invited.current().len(), 1);

        tokio::time::advance(LIFETIME).await;

        assert!(invited.current().is_empty());
    }
}
