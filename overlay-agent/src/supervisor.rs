//! Runs background tasks together: when one ends, all are cancelled.

use std::{convert::Infallible, error::Error};

use futures_util::{FutureExt as _, future::BoxFuture};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TaskError {
    #[error("the {task} task failed")]
    Failed {
        task: &'static str,
        source: Box<dyn Error + Send + Sync>,
    },
    #[error("BUG: the {task} task exited unexpectedly")]
    Exited { task: &'static str },
    #[error("BUG: a background task panicked")]
    Panicked,
}

/// The name of a task that has ended without an error.
type Exit = Result<&'static str, TaskError>;

#[derive(Debug)]
pub(crate) struct Supervisor {
    tasks: JoinSet<Exit>,
    cancel: CancellationToken,
}

impl Supervisor {
    pub(crate) fn new(cancel: CancellationToken) -> Self {
        Self {
            tasks: JoinSet::new(),
            cancel,
        }
    }

    /// Cancelled when the tasks are to end.
    pub(crate) fn token(&self) -> CancellationToken {
        self.cancel.clone()
    }

    /// Runs a task that is dropped at cancellation.
    pub(crate) fn spawn(
        &mut self,
        name: &'static str,
        task: impl Future<Output = impl Outcome> + Send + 'static,
    ) {
        let task = task.map(move |outcome| outcome.exit(name)).boxed();
        let task = self.token().run_until_cancelled_owned(task);
        self.spawn_boxed(task.map(move |exit| exit.unwrap_or(Ok(name))).boxed());
    }

    /// Runs a task that watches [`Self::token`] itself, because it has to clean up.
    pub(crate) fn spawn_graceful(
        &mut self,
        name: &'static str,
        task: impl Future<Output = impl Outcome> + Send + 'static,
    ) {
        self.spawn_boxed(task.map(move |outcome| outcome.exit(name)).boxed());
    }

    /// Runs a task on a thread of its own. It must end once the other tasks have.
    pub(crate) fn spawn_blocking(
        &mut self,
        name: &'static str,
        task: impl FnOnce() + Send + 'static,
    ) {
        self.tasks.spawn_blocking(move || {
            task();
            Ok(name)
        });
    }

    /// Takes a box, so that Tokio's task is compiled once.
    fn spawn_boxed(&mut self, task: BoxFuture<'static, Exit>) {
        self.tasks.spawn(task);
    }

    /// Waits for all tasks. The first one to end cancels the others, and is an error unless `may_end` was cancelled
    /// before. Cancel only `may_end` to let one task end before the others.
    pub(crate) async fn wait(mut self, may_end: CancellationToken) -> Result<(), TaskError> {
        let mut outcome = Ok(());
        while let Some(exit) = self.tasks.join_next().await {
            outcome = outcome.and(match exit.unwrap_or(Err(TaskError::Panicked)) {
                Ok(_) if may_end.is_cancelled() => Ok(()),
                Ok(task) => Err(TaskError::Exited { task }),
                Err(error) => Err(error),
            });
            may_end.cancel();
            self.cancel.cancel();
        }
        outcome
    }

    /// Cancels all tasks and waits for them.
    pub(crate) async fn stop(self) -> Result<(), TaskError> {
        self.cancel.cancel();
        let may_end = self.token();
        self.wait(may_end).await
    }
}

/// What a task may return: nothing, or a `Result`.
pub(crate) trait Outcome {
    fn exit(self, task: &'static str) -> Exit;
}

impl Outcome for () {
    fn exit(self, task: &'static str) -> Exit {
        Ok::<(), Infallible>(()).exit(task)
    }
}

impl<E: Error + Send + Sync + 'static> Outcome for Result<(), E> {
    fn exit(self, task: &'static str) -> Exit {
        self.map(|()| task).map_err(|error| {
            let source: Box<dyn Error + Send + Sync> = error.into();
            // The error of another set of tasks already names its task.
            match source.downcast::<TaskError>() {
                Ok(nested) => *nested,
                Err(source) => TaskError::Failed { task, source },
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use std::{future::pending, io};

    use overlay_model::chain;

    use super::*;

    fn with_endless_task() -> Supervisor {
        let mut tasks = Supervisor::new(CancellationToken::new());
        tasks.spawn("endless", pending::<()>());
        tasks
    }

    #[tokio::test]
    async fn a_failure_ends_the_others_and_names_its_task() {
        let mut tasks = with_endless_task();
        tasks.spawn("dns", async { Err(io::Error::other("no socket")) });

        let error = tasks.wait(CancellationToken::new()).await.unwrap_err();

        assert_eq!(chain(&error), "the dns task failed: no socket");
    }

    #[tokio::test]
    async fn a_nested_failure_names_only_the_inner_task() {
        let mut inner = with_endless_task();
        inner.spawn("dns", async { Err(io::Error::other("no socket")) });
        let mut outer = with_endless_task();
        outer.spawn("swarm", inner.wait(CancellationToken::new()));

        let error = outer.wait(CancellationToken::new()).await.unwrap_err();

        assert_eq!(chain(&error), "the dns task failed: no socket");
    }

    #[tokio::test]
    async fn an_exit_is_an_error_unless_it_was_allowed() {
        let mut tasks = with_endless_task();
        tasks.spawn("audit", async {});

        let outcome = tasks.wait(CancellationToken::new()).await;

        assert!(matches!(outcome, Err(TaskError::Exited { task: "audit" })));
        assert!(with_endless_task().stop().await.is_ok());
    }
}
