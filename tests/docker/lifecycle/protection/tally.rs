//! How often and when one kind of probe was seen. Pure.

use super::record::Time;

#[derive(Clone, Debug, Default)]
pub(super) struct Tally {
    pub(super) count: usize,
    pub(super) first: Time,
    pub(super) last: Time,
    /// Describes the first.
    pub(super) example: String,
}

impl Tally {
    pub(super) fn add(&mut self, time: Time, example: String) {
        if self.count == 0 {
            (self.first, self.example) = (time, example);
        }
        self.count += 1;
        self.last = time;
    }
}
