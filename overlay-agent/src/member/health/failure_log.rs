//! Limits the logging of health check failures: each reason once, until the check succeeds again.

use std::collections::BTreeSet;

/// More distinct reasons than a task usually has.
const MAX_REASONS: usize = 8;

#[derive(Debug)]
pub(super) struct FailureLog {
    retries: u32,
    failures: u32,
    logged: BTreeSet<String>,
}

impl FailureLog {
    /// A task that starts may fail `retries` times before anything is logged.
    pub(super) fn new(retries: u32) -> Self {
        Self {
            retries: retries.max(1),
            failures: 0,
            logged: BTreeSet::new(),
        }
    }

    /// Takes the next result, with the reason of a failure; returns the reason if it is to be logged.
    pub(super) fn due<'a>(&mut self, failure: Option<&'a str>) -> Option<&'a str> {
        let Some(reason) = failure else {
            self.failures = 0;
            self.logged.clear();
            return None;
        };
        self.failures = self.failures.saturating_add(1);
        let is_due = self.failures >= self.retries && self.logged.len() < MAX_REASONS;
        (is_due && self.logged.insert(reason.to_owned())).then_some(reason)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_is_logged_once_until_a_check_succeeds() {
        let mut failure_log = FailureLog::new(2);
        let results = [
            Some("refused"),
            Some("refused"),
            Some("refused"),
            Some("status 400"),
            Some("refused"),
            None,
            Some("refused"),
            Some("refused"),
        ];

        let logged: Vec<_> = results
            .iter()
            .map(|result| failure_log.due(*result).is_some())
            .collect();

        assert_eq!(
            logged,
            [false, true, false, true, false, false, false, true]
        );
    }
}
