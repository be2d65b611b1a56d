//! Managers' requests for `doctor`, `explain` and `migrate` on this node. These take longer than a question may, so a manager asks until the
//! answer is there.

use std::{collections::VecDeque, future::pending, sync::Arc};

use overlay_model::NodeId;
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{Lifecycle, questions::Questions};

/// The most requests that are kept, with or without their answers.
const KEPT: usize = 16;

/// A manager, and the number that it has chosen for its request.
type RequestId = (NodeId, u64);

/// The latest requests of one kind, the oldest first.
#[derive(Debug)]
pub(crate) struct Deferred<Q, A> {
    requests: Mutex<VecDeque<Request<Q, A>>>,
    wanted: Notify,
}

#[derive(Debug)]
struct Request<Q, A> {
    id: RequestId,
    question: Q,
    answer: Option<A>,
}

impl<Q: Clone + PartialEq, A: Clone> Deferred<Q, A> {
    pub(super) fn new() -> Arc<Self> {
        Arc::new(Self {
            requests: Mutex::default(),
            wanted: Notify::new(),
        })
    }

    /// `None` until the work is done.
    pub(super) fn poll(&self, id: RequestId, question: Q) -> Option<A> {
        let mut requests = self.requests.lock();
        if let Some(known) = requests.iter().find(|it| it.id == id) {
            return known.answer.clone();
        }
        if requests.len() == KEPT {
            requests.pop_front();
        }
        requests.push_back(Request {
            id,
            question,
            answer: None,
        });
        self.wanted.notify_one();
        None
    }

    /// The oldest open question, and all who have asked it so far.
    fn next(&self) -> Option<(Q, Vec<RequestId>)> {
        let requests = self.requests.lock();
        let open = requests.iter().filter(|it| it.answer.is_none());
        let question = open.clone().next()?.question.clone();
        let ids = open
            .filter(|it| it.question == question)
            .map(|it| it.id)
            .collect();
        Some((question, ids))
    }

    async fn work_off<F: Future<Output = A>>(&self, work: impl Fn(Q) -> F) {
        loop {
            while let Some((question, ids)) = self.next() {
                let answer = work(question).await;
                for request in self
                    .requests
                    .lock()
                    .iter_mut()
                    .filter(|it| ids.contains(&it.id))
                {
                    request.answer = Some(answer.clone());
                }
            }
            self.wanted.notified().await;
        }
    }
}

/// Answers the requests of one kind, in whichever cluster this node is. Never ends.
pub(crate) async fn serve<Q: Clone + PartialEq, A: Clone, F: Future<Output = A>>(
    lifecycle: Option<&Arc<Lifecycle>>,
    select: impl Fn(&Questions) -> Arc<Deferred<Q, A>>,
    work: impl Fn(Q) -> F,
) {
    let Some(mut memberships) = lifecycle.map(|it| it.subscribe()) else {
        return pending().await;
    };
    loop {
        let requests = memberships
            .borrow_and_update()
            .as_ref()
            .map(|it| select(&it.questions));
        let serving = async {
            match requests {
                Some(requests) => requests.work_off(&work).await,
                None => pending().await,
            }
        };
        tokio::select! {
            () = serving => {}
            // The lifecycle keeps the sender.
            _ = memberships.changed() => {}
        }
    }
}
