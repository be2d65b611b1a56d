//! Runs a sender and a receiver at the same time.

use std::{sync::Barrier, thread};

use anyhow::{Context as _, Result};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    unistd::Pid,
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Ends {
    is_pinned: bool,
}

impl Ends {
    /// The calling thread will be the sender.
    pub(super) fn new(is_pinned: bool) -> Result<Self> {
        let ends = Self { is_pinned };
        ends.pin(0).map(|()| ends)
    }

    pub(super) fn share_a_processor(self) -> bool {
        !self.is_pinned && thread::available_parallelism().is_ok_and(|count| count.get() == 1)
    }

    pub(super) fn run<S, R: Send>(
        self,
        send: impl FnOnce() -> Result<S>,
        receive: impl FnOnce() -> Result<R> + Send,
    ) -> Result<(S, R)> {
        let start = Barrier::new(2);
        thread::scope(|scope| {
            let receiver = scope.spawn(|| {
                let pinned = self.pin(1);
                start.wait();
                pinned.and_then(|()| receive())
            });
            start.wait();
            let outcome = send().context("could not send");
            match receiver.join() {
                Ok(other) => Ok((outcome?, other.context("could not receive")?)),
                Err(panic) => std::panic::resume_unwind(panic),
            }
        })
    }

    fn pin(self, processor: usize) -> Result<()> {
        if !self.is_pinned {
            return Ok(());
        }
        let mut only = CpuSet::new();
        only.set(processor)?;
        sched_setaffinity(Pid::from_raw(0), &only)
            .with_context(|| format!("could not move to CPU {processor}"))
    }
}
