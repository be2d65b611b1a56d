//! Packets that the kernel has not accepted for our states. Its counters end with each state, so they are added up here.

use std::collections::BTreeMap;

use super::StateId;

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Rejected {
    /// Duplicates, and packets behind the replay window.
    pub replay: u64,
    /// Packets with a wrong check value. With extended sequence numbers, most of those behind the window count here.
    pub integrity: u64,
}

#[derive(Debug, Default)]
pub struct RejectedTotals {
    pub all: Rejected,
    /// Those between the last two readings.
    pub recent: u64,
    last: BTreeMap<StateId, Rejected>,
}

impl RejectedTotals {
    pub fn add(&mut self, reading: BTreeMap<StateId, Rejected>) {
        self.recent = 0;
        for (id, now) in &reading {
            let before = self.last.get(id).copied().unwrap_or_default();
            let replay = now.replay.saturating_sub(before.replay);
            let integrity = now.integrity.saturating_sub(before.integrity);
            self.all.replay += replay;
            self.all.integrity += integrity;
            self.recent += replay + integrity;
        }
        self.last = reading;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_totals_outlive_a_state() {
        let reading = |spi, replay, integrity| {
            let destination = [192, 0, 2, 1].into();
            BTreeMap::from([(StateId { destination, spi }, Rejected { replay, integrity })])
        };
        let mut totals = RejectedTotals::default();

        let recent =
            [(1, 2, 0), (1, 5, 1), (2, 1, 0), (2, 1, 0)].map(|(spi, replay, integrity)| {
                totals.add(reading(spi, replay, integrity));
                totals.recent
            });

        assert_eq!(recent, [2, 4, 1, 0]);
        assert_eq!((totals.all.replay, totals.all.integrity), (6, 1));
    }
}
