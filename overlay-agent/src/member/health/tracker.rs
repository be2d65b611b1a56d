//! Derives a task's state from successive health check results.

use overlay_model::TaskState;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Tracker {
    state: TaskState,
    failures: u32,
    retries: u32,
}

impl Tracker {
    /// `retries` failures in a row make a task unhealthy.
    pub(super) fn new(initial: TaskState, retries: u32) -> Self {
        Self {
            state: initial,
            failures: 0,
            retries: retries.max(1),
        }
    }

    /// The task may have failed before: unless the next result is a success, it is unhealthy.
    pub(super) fn assume_failing(&mut self) {
        self.failures = self.retries;
    }

    /// Takes one more result; returns the state if it has changed. One success is enough, also for a starting task;
    /// before that, failures do not count.
    pub(super) fn observe(&mut self, is_success: bool) -> Option<TaskState> {
        let before = self.state;
        if is_success {
            self.failures = 0;
            self.state = TaskState::Running;
        } else {
            self.failures = self.failures.saturating_add(1);
            if self.failures >= self.retries && before == TaskState::Running {
                self.state = TaskState::Unhealthy;
            }
        }
        (self.state != before).then_some(self.state)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn states(initial: TaskState, retries: u32, tries: &[bool]) -> Vec<Option<TaskState>> {
        let mut tracker = Tracker::new(initial, retries);
        tries
            .iter()
            .map(|is_success| tracker.observe(*is_success))
            .collect()
    }

    #[test]
    fn a_task_begins_with_its_first_success() {
        let reported = states(TaskState::Starting, 2, &[false, false, false, true, true]);

        assert_eq!(reported, [None, None, None, Some(TaskState::Running), None]);
    }

    #[test]
    fn as_many_failures_in_a_row_as_are_allowed_make_it_unhealthy() {
        let tries = [false, false, true, false, false, false, false, true];

        let reported = states(TaskState::Running, 3, &tries);

        let unhealthy = Some(TaskState::Unhealthy);
        let running = Some(TaskState::Running);
        assert_eq!(
            reported,
            [None, None, None, None, None, unhealthy, None, running]
        );
    }

    #[test]
    fn a_task_of_an_earlier_agent_has_no_retries_until_its_first_success() {
        let mut sick = Tracker::new(TaskState::Running, 3);
        sick.assume_failing();
        let mut well = sick;

        assert_eq!(sick.observe(false), Some(TaskState::Unhealthy));
        assert_eq!([true, false, false].map(|one| well.observe(one)), [None; 3]);
    }

    #[test]
    fn no_retries_means_the_first_failure_counts() {
        assert_eq!(
            states(TaskState::Running, 0, &[false]),
            [Some(TaskState::Unhealthy)]
        );
    }

    proptest! {
        #[test]
        fn a_change_is_reported_once(tries in prop::collection::vec(any::<bool>(), 0..50), retries in 0_u32..5) {
            let reported: Vec<TaskState> =
                states(TaskState::Starting, retries, &tries).into_iter().flatten().collect();

            prop_assert!(reported.windows(2).all(|pair| pair[0] != pair[1]));
            prop_assert!(reported.first().is_none_or(|first| *first == TaskState::Running));
        }
    }
}
