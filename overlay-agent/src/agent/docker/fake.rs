//! A Docker for tests, on a socket of its own.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use overlay_docker::engine::Engine;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tempfile::TempDir;
use tokio::{
    io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader},
    net::{UnixListener, UnixStream},
    sync::watch,
    task::JoinSet,
    time::Instant,
};

use super::client::Client;

#[derive(Default)]
pub(crate) struct State {
    /// What an inspection says, by identifier.
    pub(crate) containers: BTreeMap<String, Value>,
    /// Their inspections never end.
    pub(crate) locked: BTreeSet<String>,
    /// The next inspection of each fails.
    pub(crate) failing: BTreeSet<String>,
    /// The requests about single containers, such as `web/json` and `web/start`.
    pub(crate) requests: Vec<String>,
}

pub(crate) struct FakeDocker {
    pub(crate) engine: Engine,
    pub(crate) state: Arc<Mutex<State>>,
    /// All lines so far.
    events: watch::Sender<String>,
    _server: (JoinSet<()>, TempDir),
}

impl FakeDocker {
    pub(crate) async fn start() -> Self {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("docker.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let (state, events) = (Arc::<Mutex<State>>::default(), watch::Sender::default());
        let (mut server, shared) = (JoinSet::new(), (Arc::clone(&state), events.subscribe()));
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(answer(stream, Arc::clone(&shared.0), shared.1.clone()));
            }
        });
        let engine = Client::new(socket, Instant::now()).engine().await.unwrap();
        Self {
            engine,
            state,
            events,
            _server: (server, directory),
        }
    }

    /// Adds or replaces a container, which has its identifier as its name and in the path of its namespace.
    pub(crate) fn put(&self, id: &str, status: &str) {
        let container = json!({
            "Id": id,
            "Name": format!("/{id}"),
            "State": {"Status": status, "StartedAt": "1970-01-01T00:01:00Z"},
            "NetworkSettings": {"SandboxKey": format!("/netns/{id}"), "Networks": {"blue": {"EndpointID": id}}},
        });
        self.state
            .lock()
            .containers
            .insert(id.to_owned(), container);
    }

    pub(crate) fn change(&self, id: &str, change: impl FnOnce(&mut Value)) {
        change(self.state.lock().containers.get_mut(id).unwrap());
    }

    /// Sends the event of a container, or else of a network that it joins or leaves.
    pub(crate) fn send(&self, id: &str, action: &str) {
        let kind = if action.ends_with("connect") {
            "network"
        } else {
            "container"
        };
        let actor = json!({"ID": id, "Attributes": {"container": id}});
        let event = json!({"Type": kind, "Action": action, "Actor": actor});
        self.events
            .send_modify(|lines| *lines += &(event.to_string() + "\n"));
    }

    pub(crate) fn requests(&self) -> Vec<String> {
        self.state.lock().requests.clone()
    }
}

async fn answer(
    stream: UnixStream,
    state: Arc<Mutex<State>>,
    mut events: watch::Receiver<String>,
) -> Option<()> {
    let (mut stream, mut head) = (BufReader::new(stream), String::new());
    while !head.ends_with("\r\n\r\n") {
        (stream.read_line(&mut head).await.ok()? > 0).then_some(())?;
    }
    let target = head.split(' ').nth(1)?;
    if target.contains("/events") {
        stream.write_all(b"HTTP/1.0 200 OK\r\n\r\n").await.ok()?;
        let mut sent = 0;
        loop {
            let lines = events.wait_for(|it| it.len() > sent).await.ok()?.clone();
            stream.write_all(&lines.as_bytes()[sent..]).await.ok()?;
            sent = lines.len();
        }
    }
    let reply = state.lock().reply(target);
    let Some((status, reply)) = reply else {
        return std::future::pending().await;
    };
    let response = format!("HTTP/1.0 {status} Status\r\n\r\n{reply}");
    stream.write_all(response.as_bytes()).await.ok()
}

impl State {
    fn reply(&mut self, target: &str) -> Option<(u16, Value)> {
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let Some((_, request)) = path.split_once("/containers/") else {
            return Some((200, json!({})));
        };
        let Some((id, _)) = request.split_once('/') else {
            return Some((200, self.list(query)));
        };
        self.requests.push(request.to_owned());
        match self.containers.get(id) {
            None => Some((404, json!({}))),
            Some(_) if self.failing.remove(id) => Some((500, json!({}))),
            Some(_) if self.locked.contains(id) => None,
            Some(container) => Some((200, container.clone())),
        }
    }

    /// Of the filters, it only knows that by identifier.
    fn list(&self, query: &str) -> Value {
        let is_wanted = |(id, it): &(&String, &Value)| {
            (query.contains("all=1") || it["State"]["Status"] == "running")
                && (!query.contains("%22id%22") || query.contains(*id))
        };
        let listed = self.containers.iter().filter(is_wanted).map(|(id, it)| {
            json!({"Id": id, "Names": [it["Name"]], "State": it["State"]["Status"], "NetworkSettings": it["NetworkSettings"]})
        });
        listed.collect()
    }
}
