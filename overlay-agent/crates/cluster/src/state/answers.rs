//! Replies to the latest requests, so that a repeated request is not executed again.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

use super::{ChangeRefusal, Reply};

/// Number of replies kept: minutes of a busy cluster, far longer than any client repeats a request.
const CAPACITY: usize = 4096;

/// The latest replies, by the identifier of the request.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Answers {
    /// Oldest first.
    order: VecDeque<u128>,
    by_request: BTreeMap<u128, Result<Reply, ChangeRefusal>>,
}

impl Answers {
    pub(super) fn get(&self, request: u128) -> Option<&Result<Reply, ChangeRefusal>> {
        self.by_request.get(&request)
    }

    pub(super) fn keep(&mut self, request: u128, answer: Result<Reply, ChangeRefusal>) {
        if self.by_request.insert(request, answer).is_none() {
            self.order.push_back(request);
        }
        if self.order.len() > CAPACITY
            && let Some(oldest) = self.order.pop_front()
        {
            self.by_request.remove(&oldest);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_answers_are_forgotten() {
        let mut answers = Answers::default();
        for request in 0..CAPACITY as u128 + 2 {
            answers.keep(request, Ok(Reply::Done));
        }

        assert_eq!(answers.by_request.len(), CAPACITY);
        assert!(answers.get(1).is_none());
        assert!(answers.get(2).is_some());
    }
}
