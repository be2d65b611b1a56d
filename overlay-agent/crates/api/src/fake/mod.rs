//! A fake agent for tests: it returns preset replies and records the requests.

mod samples;

use std::{future::ready, mem, path::Path, sync::Arc, time::Duration};

use futures_util::{Stream, StreamExt as _, stream};
use parking_lot::Mutex;
pub use samples::{CREATED, endpoint, event, network, three_nodes, traffic};
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

use super::{
    ApiError, Call, Client, Handler, Listener, client::target, server, server::Routes, types::Event,
};

/// The requests that were answered.
#[derive(Debug, Default)]
pub(crate) struct Asked(Mutex<Vec<String>>);

impl Asked {
    fn take(&self) -> Vec<String> {
        mem::take(&mut self.0.lock())
    }

    fn push(&self, line: String) {
        self.0.lock().push(line);
    }
}

impl Handler for Asked {
    /// [`Replies`] has them.
    fn routes(routes: Routes<Self>) -> Routes<Self> {
        routes
    }

    fn events(&self) -> impl Stream<Item = Event> + Send + use<> {
        stream::iter((0..3).map(event)).chain(stream::pending())
    }
}

/// The fake's replies, by request type. It rejects other requests, like an agent of another version.
pub struct Replies(pub(crate) Routes<Asked>);

impl Replies {
    pub fn none() -> Self {
        Self(Routes::new())
    }

    /// Replies to requests of one type.
    #[must_use]
    pub fn on<C: Call>(
        self,
        reply: impl Fn(C) -> Result<C::Reply, ApiError> + Clone + Send + Sync + 'static,
    ) -> Self {
        let answer = move |asked: Arc<Asked>, mut call: C| {
            asked.push(line(&mut call));
            ready(reply(call))
        };
        Self(self.0.on(answer))
    }

    /// Starts a fake agent on its own socket.
    pub fn start(self) -> FakeAgent {
        let directory = tempfile::tempdir().unwrap();
        let listener = Listener::bind(directory.path()).unwrap();
        let asked = Arc::new(Asked::default());
        let cancel = CancellationToken::new();
        let grace = Duration::from_millis(300);
        let serving =
            server::serve_with(listener, Arc::clone(&asked), self.0, cancel.clone(), grace);
        let mut tasks = JoinSet::new();
        tasks.spawn(async move { serving.await.unwrap() });
        FakeAgent {
            directory,
            asked,
            cancel,
            tasks,
        }
    }
}

/// A request on one line, like `POST /nodes/c {role:worker}`: JSON without quotation marks, and without fields that are
/// absent, false or empty.
pub fn line<C: Call>(call: &mut C) -> String {
    let line = format!("{} {}", C::METHOD, target(call));
    match C::BODY {
        Some(_) => {
            let body = brief(serde_json::to_value(call).unwrap());
            format!("{line} {}", body.to_string().replace('"', ""))
        }
        None => line,
    }
}

fn brief(value: Value) -> Value {
    let Value::Object(fields) = value else {
        return value;
    };
    let fields = fields.into_iter().map(|(key, value)| (key, brief(value)));
    let nothing = [json!(null), json!(false), json!([]), json!({})];
    let fields = fields.filter(|(_, value)| !nothing.contains(value));
    Value::Object(fields.collect())
}

/// An agent that listens; it stops when this is dropped.
pub struct FakeAgent {
    directory: TempDir,
    asked: Arc<Asked>,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

impl FakeAgent {
    pub fn run_dir(&self) -> &Path {
        self.directory.path()
    }

    pub fn client(&self) -> Client {
        Client::new(self.run_dir())
    }

    /// The requests that it answered since this was last called, one text each.
    pub fn asked(&self) -> Vec<String> {
        self.asked.take()
    }

    /// Stops it, and says how long that took.
    pub async fn stopped(mut self) -> Duration {
        let start = tokio::time::Instant::now();
        self.cancel.cancel();
        self.tasks.join_next().await.unwrap().unwrap();
        start.elapsed()
    }
}
