//! When the programs may refuse connections to the addresses of ended tasks. A new task may get such an address at any time, so
//! a refusal is only true while this node follows the cluster. The programs stop by themselves unless their deadline is renewed.

use std::{collections::BTreeSet, future::pending, time::Duration};

use overlay_model::{OverlayAddress, ServiceChange, ServiceId};
use tokio::time::{Instant, sleep_until};

const INTERVAL: Duration = Duration::from_millis(250);

/// How long a renewal lasts. Docker needs longer to start a task.
const LIFETIME: Duration = Duration::from_millis(750);

/// After a longer stall, the news that this node has missed may take a while to arrive.
const MAX_STALL: Duration = Duration::from_secs(3);

/// Proxies have heard of a task's end after this time.
const NEEDED_FOR: Duration = Duration::from_mins(5);

#[derive(Debug)]
pub(super) struct Refusals {
    addresses: BTreeSet<OverlayAddress>,
    /// When the newest of them was added.
    last_end: Instant,
    due: Instant,
}

impl Refusals {
    pub(super) fn new() -> Self {
        Self {
            addresses: BTreeSet::new(),
            last_end: Instant::now(),
            due: Instant::now(),
        }
    }

    /// Notes the changes that the owner gets.
    pub(super) fn note(&mut self, changes: &[ServiceChange]) {
        let Some((_, change)) = changes.iter().find(|(id, _)| *id == ServiceId::RELEASED) else {
            return;
        };
        let addresses = change
            .as_ref()
            .map(|it| it.vips.clone())
            .unwrap_or_default();
        if self.addresses.is_empty() {
            self.due = Instant::now();
        }
        if !addresses.is_subset(&self.addresses) {
            self.last_end = Instant::now();
        }
        self.addresses = addresses;
    }

    pub(super) async fn until_due(&self) {
        if self.addresses.is_empty() {
            pending::<()>().await;
        }
        sleep_until(self.due).await;
    }

    /// The new deadline, or `None` if the addresses must be forgotten.
    pub(super) fn renew(&mut self) -> Option<Instant> {
        let now = Instant::now();
        let is_current = now < self.due + MAX_STALL && now < self.last_end + NEEDED_FOR;
        self.due = now + INTERVAL;
        is_current.then_some(now + LIFETIME)
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::{Balanced, Vni};
    use tokio::time::{advance, timeout};

    use super::*;

    fn ended(refusals: &mut Refusals, hosts: &[u8]) {
        let place = |host: &u8| OverlayAddress {
            vni: Vni::try_from(4096).unwrap(),
            address: [10, 0, 0, *host].into(),
        };
        let balanced = Balanced {
            vips: hosts.iter().map(place).collect(),
            ..Balanced::default()
        };
        refusals.note(&[(ServiceId::RELEASED, Some(balanced))]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_is_renewed_without_a_gap_until_no_task_has_ended_for_long() {
        let mut refusals = Refusals::new();
        assert!(timeout(NEEDED_FOR, refusals.until_due()).await.is_err());
        ended(&mut refusals, &[2, 3]);
        let (begun, mut deadline) = (Instant::now(), Instant::now());

        loop {
            refusals.until_due().await;
            assert!(Instant::now() <= deadline);
            let Some(next) = refusals.renew() else { break };
            deadline = next;
            ended(&mut refusals, &[2]);
        }

        assert_eq!(begun.elapsed().as_secs(), NEEDED_FOR.as_secs());
    }

    #[tokio::test(start_paused = true)]
    async fn what_was_known_before_a_stall_is_not_renewed() {
        let mut refusals = Refusals::new();
        ended(&mut refusals, &[2]);
        assert!(refusals.renew().is_some());

        advance(MAX_STALL + INTERVAL).await;
        ended(&mut refusals, &[2, 3]);

        assert_eq!(refusals.renew(), None);
    }
}
