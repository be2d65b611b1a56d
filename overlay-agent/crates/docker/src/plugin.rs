//! Answers Docker's calls on the socket of a driver.
//!
//! Each call is a POST to `/Type.Method`. An error is returned in a normal response, and the Docker client shows its
//! text to the user.

use std::{
    future::Future,
    io, mem,
    path::{Path, PathBuf},
    sync::Arc,
    time::Instant,
};

use axum::{
    Router,
    body::Bytes,
    extract::State,
    http::{
        Method, Uri,
        header::{CONNECTION, CONTENT_TYPE},
    },
    response::{IntoResponse, Response},
    routing::post,
};
use futures_util::future::BoxFuture;
use serde::{Serialize, de::DeserializeOwned};
use serde_json::{Value, json};
use tokio::{net::UnixListener, sync::mpsc};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info, warn};

use super::message::{
    Address, AllocateNetwork, CreateEndpoint, CreateNetwork, Created, DeleteNetwork, EndpointCall,
    Join, Joined, Pool, ProgramExternalConnectivity, ReleaseAddress, RequestAddress, RequestPool,
};
use crate::{engine::exchange, link};

/// The name that the address driver gives its addresses, by which the network driver recognises them.
pub const ADDRESS_SPACE: &str = "overlay";

/// Which networks a driver is for.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub enum Scope {
    /// Networks that Docker has on one host. Docker never hears of this scope while the managed plugin runs.
    #[default]
    Local,
    /// Networks of Docker's swarm. Only a managed plugin can be a driver for them.
    Swarm,
}

const JSON: &str = "application/vnd.docker.plugins.v1.2+json";

const DESCRIBE: &str = "/NetworkDriver.EndpointOperInfo";

/// Why a call failed, with the remedy.
#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct DriverError(pub String);

/// A network driver together with its address driver.
///
/// Removals cannot fail: Docker forgets the object in any case.
pub trait Driver: Send + Sync + 'static {
    /// Finds a range of addresses for a network.
    fn request_pool(
        self: Arc<Self>,
        call: RequestPool,
    ) -> impl Future<Output = Result<Pool, DriverError>> + Send;

    /// Reserves an address.
    fn request_address(
        self: Arc<Self>,
        call: RequestAddress,
    ) -> impl Future<Output = Result<Address, DriverError>> + Send;

    /// Frees an address.
    fn release_address(self: Arc<Self>, call: ReleaseAddress) -> impl Future<Output = ()> + Send;

    /// A manager of Docker's swarm has created a network. This cannot fail, as an error would leave tasks pending for
    /// ever.
    fn allocate_network(self: Arc<Self>, call: AllocateNetwork) -> impl Future<Output = ()> + Send;

    /// A manager of Docker's swarm has removed a network. Containers may still be on it.
    fn free_network(self: Arc<Self>, call: DeleteNetwork) -> impl Future<Output = ()> + Send;

    fn create_network(
        self: Arc<Self>,
        call: CreateNetwork,
    ) -> impl Future<Output = Result<(), DriverError>> + Send;

    /// Forgets a network.
    fn delete_network(self: Arc<Self>, call: DeleteNetwork) -> impl Future<Output = ()> + Send;

    /// Prepares the endpoint of a container.
    fn create_endpoint(
        self: Arc<Self>,
        call: CreateEndpoint,
    ) -> impl Future<Output = Result<Created, DriverError>> + Send;

    /// Connects a container.
    fn join(
        self: Arc<Self>,
        call: Join,
    ) -> impl Future<Output = Result<Joined, DriverError>> + Send;

    /// Publishes the container's ports.
    fn publish(
        self: Arc<Self>,
        call: ProgramExternalConnectivity,
    ) -> impl Future<Output = Result<(), DriverError>> + Send;

    /// Unpublishes the container's ports.
    fn unpublish(self: Arc<Self>, call: EndpointCall) -> impl Future<Output = ()> + Send;

    /// Docker asks about an endpoint whenever its container has joined a network of any driver, and waits meanwhile.
    fn describe_endpoint(self: Arc<Self>, _call: EndpointCall) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Disconnects a container.
    fn leave(self: Arc<Self>, call: EndpointCall) -> impl Future<Output = ()> + Send;

    /// Forgets the endpoint of a container.
    fn delete_endpoint(self: Arc<Self>, call: EndpointCall) -> impl Future<Output = ()> + Send;
}

/// Answers calls until `cancel`.
///
/// # Errors
/// The socket failed.
pub async fn serve<D: Driver>(
    listener: UnixListener,
    driver: Arc<D>,
    scope: Scope,
    cancel: CancellationToken,
) -> io::Result<()> {
    let router = router(driver, facts(&listener, scope));
    axum::serve(listener, router)
        .with_graceful_shutdown(cancel.cancelled_owned())
        .await
}

/// What Docker does with an endpoint although the driver is away.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Unserved {
    /// Its container is about to start, or runs.
    Described,
    /// Its published ports are free.
    Unpublished,
}

/// Stands in for the driver until `cancel`: Docker accepts the plugin, and shows `reason` for every
/// container that needs it. `observe` gets an endpoint's identifier before Docker gets its answer.
///
/// # Errors
/// The socket failed.
pub async fn refuse(
    listener: UnixListener,
    scope: Scope,
    reason: impl Fn() -> String + Clone + Send + Sync + 'static,
    observe: impl Fn(Unserved, &str) + Clone + Send + Sync + 'static,
    cancel: CancellationToken,
) -> io::Result<()> {
    let reply = move |uri: Uri, body: Bytes| async move {
        let event = match uri.path() {
            DESCRIBE => Some(Unserved::Described),
            "/NetworkDriver.RevokeExternalConnectivity" | "/NetworkDriver.Leave" => {
                Some(Unserved::Unpublished)
            }
            _ => None,
        };
        if let (Some(event), Ok(call)) = (event, read::<EndpointCall>(&body)) {
            observe(event, &call.id);
        }
        answer(&confirmation(uri.path(), &body).unwrap_or_else(|| refusal(&reason())))
    };
    let router = facts(&listener, scope).fallback(reply);
    axum::serve(listener, router)
        .with_graceful_shutdown(cancel.cancelled_owned())
        .await
}

/// Stands in for a driver that hangs, until it has `returned` and has got all calls of the meantime at `socket`. Only the calls
/// for containers that start on the driver's networks wait for it. `described` gets the identifier of an endpoint whose container Docker
/// will start even without an answer.
///
/// # Errors
/// The socket failed.
pub async fn postpone(
    listener: UnixListener,
    socket: PathBuf,
    scope: Scope,
    described: impl Fn(&str) + Clone + Send + Sync + 'static,
    returned: CancellationToken,
) -> io::Result<()> {
    let (queue, mut confirmed) = mpsc::unbounded_channel();
    let has_caught_up = CancellationToken::new();
    let (driver, caught_up) = (socket.clone(), has_caught_up.clone());
    let reply = move |uri: Uri, body: Bytes| async move {
        // The driver closes a starting container's other interfaces in this call.
        let confirmation = confirmation(uri.path(), &body).filter(|_| uri.path() != DESCRIBE);
        if let Some(confirmation) = confirmation
            && queue.send((uri.clone(), body.clone())).is_ok()
        {
            return answer(&confirmation);
        }
        if let (DESCRIBE, Ok(call)) = (uri.path(), read::<EndpointCall>(&body)) {
            described(&call.id);
        }
        caught_up.cancelled().await;
        answer(&repeat(&driver, &uri, &body).await)
    };
    let router = facts(&listener, scope).fallback(reply);
    let serving =
        axum::serve(listener, router).with_graceful_shutdown(returned.clone().cancelled_owned());
    let catching_up = async {
        returned.cancelled().await;
        confirmed.close();
        while let Some((uri, body)) = confirmed.recv().await {
            repeat(&socket, &uri, &body).await;
        }
        has_caught_up.cancel();
    };
    tokio::join!(serving, catching_up).0
}

/// Repeats Docker's last call for a starting container's endpoint at the driver's `socket`.
pub async fn describe_again(socket: PathBuf, endpoint: String) {
    let body = json!({ "EndpointID": endpoint }).to_string();
    repeat(&socket, &Uri::from_static(DESCRIBE), body.as_bytes()).await;
}

/// The driver's answer to a call that Docker has made earlier.
async fn repeat(socket: &Path, uri: &Uri, body: &[u8]) -> Value {
    let reply = exchange(socket, Method::POST, uri.path(), read(body).ok()).await;
    reply.unwrap_or_else(|_| {
        refusal("overlay-agent does not respond; see `journalctl -u overlay-agent` on that host")
    })
}

/// The answer to a call that cannot fail.
fn confirmation(path: &str, body: &[u8]) -> Option<Value> {
    match path {
        "/NetworkDriver.AllocateNetwork" => {
            let call = read::<AllocateNetwork>(body).unwrap_or_default();
            Some(json!({ "Options": call.options }))
        }
        "/NetworkDriver.CreateNetwork"
        | "/NetworkDriver.CreateEndpoint"
        | "/NetworkDriver.Join"
        | "/NetworkDriver.ProgramExternalConnectivity"
        | "/IpamDriver.RequestPool"
        | "/IpamDriver.RequestAddress" => None,
        _ => Some(json!({})),
    }
}

/// If a manager hears `local` from the plugin even once, it erases the subnets of all the driver's networks. So that answer needs
/// proof that the question has not come through the plugin.
fn capabilities(scope: Scope, socket: Option<&Path>) -> Value {
    let scope = match (scope, socket.map_or(Ok(false), link::leads_to)) {
        (Scope::Swarm, _) | (Scope::Local, Ok(true)) => "global",
        (Scope::Local, Ok(false)) => "local",
        (Scope::Local, Err(error)) => {
            return refusal(&format!("could not list Docker's running plugins: {error}"));
        }
    };
    // With global connectivity, Docker gossips the names of our networks, so its resolver can answer while the agent is down.
    json!({"Scope": scope, "ConnectivityScope": scope})
}

/// The calls that need no driver.
fn facts<S: Clone + Send + Sync + 'static>(listener: &UnixListener, scope: Scope) -> Router<S> {
    let address = listener.local_addr().ok();
    let socket = address.and_then(|it| it.as_pathname().map(Path::to_owned));
    let router = Router::new().route(
        "/NetworkDriver.GetCapabilities",
        post(async move || answer(&capabilities(scope, socket.as_deref()))),
    );
    let facts = [
        (
            "/Plugin.Activate",
            json!({"Implements": ["NetworkDriver", "IpamDriver"]}),
        ),
        ("/NetworkDriver.DiscoverNew", json!({})),
        ("/NetworkDriver.DiscoverDelete", json!({})),
        (
            "/IpamDriver.GetCapabilities",
            json!({"RequiresMACAddress": false, "RequiresRequestReplay": false}),
        ),
        (
            "/IpamDriver.GetDefaultAddressSpaces",
            json!({"LocalDefaultAddressSpace": ADDRESS_SPACE, "GlobalDefaultAddressSpace": ADDRESS_SPACE}),
        ),
        ("/IpamDriver.ReleasePool", json!({})),
    ];
    facts.into_iter().fold(router, |router, (path, fact)| {
        router.route(path, post(async move || answer(&fact)))
    })
}

/// Docker looks for the first key in answers of network drivers, for the second in those of address drivers.
fn refusal(reason: &str) -> Value {
    json!({ "Err": reason, "Error": reason })
}

fn router<D: Driver>(driver: Arc<D>, facts: Router<Arc<D>>) -> Router {
    Calls(facts)
        .on("/IpamDriver.RequestPool", D::request_pool)
        .on("/IpamDriver.RequestAddress", D::request_address)
        .end("/IpamDriver.ReleaseAddress", D::release_address)
        .on(
            "/NetworkDriver.AllocateNetwork",
            async |driver: Arc<D>, call: AllocateNetwork| {
                let options = call.options.clone();
                driver.allocate_network(call).await;
                // These replace the given ones.
                Ok(json!({ "Options": options }))
            },
        )
        .end("/NetworkDriver.FreeNetwork", D::free_network)
        .on("/NetworkDriver.CreateNetwork", D::create_network)
        .end("/NetworkDriver.DeleteNetwork", D::delete_network)
        .on("/NetworkDriver.CreateEndpoint", D::create_endpoint)
        .end("/NetworkDriver.DeleteEndpoint", D::delete_endpoint)
        .on("/NetworkDriver.Join", D::join)
        .on(DESCRIBE, async |driver: Arc<D>, call| {
            driver.describe_endpoint(call).await;
            Ok(json!({"Value": {}}))
        })
        .end("/NetworkDriver.Leave", D::leave)
        .on("/NetworkDriver.ProgramExternalConnectivity", D::publish)
        .end("/NetworkDriver.RevokeExternalConnectivity", D::unpublish)
        .0
        .with_state(driver)
}

/// Reads a call from its body, and begins to answer it.
type Begin<D> = Arc<dyn Fn(Arc<D>, &[u8]) -> Result<Answering, DriverError> + Send + Sync>;
type Answering = BoxFuture<'static, Result<Response, DriverError>>;

/// A call in progress. It is dropped if Docker closes the connection, which Docker does after 30 s.
struct Unanswered {
    path: &'static str,
    since: Instant,
}

impl Drop for Unanswered {
    fn drop(&mut self) {
        let (path, seconds) = (self.path, self.since.elapsed().as_secs());
        warn!(path, seconds, "plugin request cancelled by Docker");
    }
}

struct Calls<D>(Router<Arc<D>>);

impl<D: Driver> Calls<D> {
    /// Adds a call that may be refused.
    fn on<C, R, A>(
        self,
        path: &'static str,
        answer_to: impl Fn(Arc<D>, C) -> A + Send + Sync + 'static,
    ) -> Self
    where
        C: DeserializeOwned + Send + 'static,
        R: Serialize,
        A: Future<Output = Result<R, DriverError>> + Send + 'static,
    {
        let begin: Begin<D> = Arc::new(move |driver, body| {
            let reply = answer_to(driver, read(body)?);
            Ok(Box::pin(async { Ok(answer(&reply.await?)) }))
        });
        self.route(path, begin)
    }

    /// Does not depend on the call's type, so that axum's handler is compiled once.
    fn route(self, path: &'static str, begin: Begin<D>) -> Self {
        let respond = move |State(driver): State<Arc<D>>, body: Bytes| async move {
            let unanswered = Unanswered {
                path,
                since: Instant::now(),
            };
            let answered = async { begin(driver, &body)?.await }.await;
            mem::forget(unanswered);
            match answered {
                Ok(response) => {
                    debug!(path, "handled Docker request");
                    response
                }
                Err(DriverError(reason)) => {
                    info!(path, reason, "rejected Docker request");
                    answer(&refusal(&reason))
                }
            }
        };
        Self(self.0.route(path, post(respond)))
    }

    /// Adds a call that never fails.
    fn end<C, A>(
        self,
        path: &'static str,
        answer_to: impl Fn(Arc<D>, C) -> A + Send + Sync + 'static,
    ) -> Self
    where
        C: DeserializeOwned + Send + 'static,
        A: Future<Output = ()> + Send + 'static,
    {
        self.on(path, move |driver, call| {
            let answered = answer_to(driver, call);
            async move {
                answered.await;
                Ok(())
            }
        })
    }
}

/// Docker sends calls without arguments without a body.
fn read<C: DeserializeOwned>(body: &[u8]) -> Result<C, DriverError> {
    let text = if body.trim_ascii().is_empty() {
        b"{}"
    } else {
        body
    };
    serde_json::from_slice(text).map_err(|error| DriverError(format!("invalid request: {error}")))
}

fn answer(reply: &impl Serialize) -> Response {
    match serde_json::to_value(reply) {
        Ok(Value::Null) => respond(&json!({})),
        Ok(value) => respond(&value),
        Err(error) => {
            respond(&json!({ "Err": format!("BUG: could not serialise the response: {error}") }))
        }
    }
}

/// Each call gets a connection of its own, so that another process can take the next one.
fn respond(value: &Value) -> Response {
    (
        [(CONTENT_TYPE, JSON), (CONNECTION, "close")],
        value.to_string(),
    )
        .into_response()
}

#[cfg(test)]
mod tests {
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::UnixStream,
        task::JoinSet,
    };

    use super::*;

    /// Has one network, which every container may join.
    struct Fake;

    impl Driver for Fake {
        async fn request_pool(self: Arc<Self>, call: RequestPool) -> Result<Pool, DriverError> {
            let pool = call
                .subnet()
                .ok_or_else(|| DriverError("say which subnet".to_owned()))?;
            Ok(Pool {
                id: pool.to_string(),
                pool,
            })
        }

        async fn request_address(
            self: Arc<Self>,
            _: RequestAddress,
        ) -> Result<Address, DriverError> {
            Err(DriverError("none is left".to_owned()))
        }

        async fn release_address(self: Arc<Self>, _: ReleaseAddress) {}

        async fn allocate_network(self: Arc<Self>, _: AllocateNetwork) {}

        async fn free_network(self: Arc<Self>, _: DeleteNetwork) {}

        async fn create_network(self: Arc<Self>, _: CreateNetwork) -> Result<(), DriverError> {
            Ok(())
        }

        async fn delete_network(self: Arc<Self>, _: DeleteNetwork) {}

        async fn create_endpoint(
            self: Arc<Self>,
            _: CreateEndpoint,
        ) -> Result<Created, DriverError> {
            Ok(Created::default())
        }

        async fn join(self: Arc<Self>, _: Join) -> Result<Joined, DriverError> {
            Ok(Joined::default())
        }

        async fn publish(
            self: Arc<Self>,
            _: ProgramExternalConnectivity,
        ) -> Result<(), DriverError> {
            Ok(())
        }

        async fn unpublish(self: Arc<Self>, _: EndpointCall) {}

        async fn leave(self: Arc<Self>, _: EndpointCall) {}

        async fn delete_endpoint(self: Arc<Self>, _: EndpointCall) {}
    }

    /// Docker 20.10 sends an empty host.
    async fn call(socket: &Path, path: &str, body: &str) -> String {
        let mut stream = UnixStream::connect(socket).await.unwrap();
        let length = body.len();
        let request = format!(
            "POST {path} HTTP/1.1\r\nHost: \r\nConnection: close\r\nContent-Length: {length}\r\n\r\n{body}"
        );
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        let (head, answer) = response.split_once("\r\n\r\n").unwrap();
        assert!(head.starts_with("HTTP/1.1 200 OK"), "{head}");
        answer.to_owned()
    }

    #[tokio::test]
    async fn a_driver_that_hangs_gets_its_calls_later_and_in_order() {
        let directory = tempfile::tempdir().unwrap();
        let [front, back] = ["front", "back"].map(|name| directory.path().join(name));
        let [listener, driver] = [&front, &back].map(|path| UnixListener::bind(path).unwrap());
        let (calls, mut called) = mpsc::unbounded_channel();
        let echo = Router::new().fallback(move |body: Bytes| async move {
            calls.send(body.clone()).unwrap();
            body
        });
        let (returned, mut serving) = (CancellationToken::new(), JoinSet::new());
        serving.spawn(axum::serve(driver, echo).into_future());
        serving.spawn(postpone(
            listener,
            back,
            Scope::Swarm,
            |_| {},
            returned.clone(),
        ));

        let others = async {
            for (method, body) in [
                ("DiscoverNew", "0"),
                ("Leave", "1"),
                ("DeleteEndpoint", "2"),
            ] {
                assert_eq!(
                    call(&front, &format!("/NetworkDriver.{method}"), body).await,
                    "{}"
                );
            }
            assert!(called.is_empty());
            returned.cancel();
        };
        let (joined, ()) = tokio::join!(call(&front, "/NetworkDriver.Join", "3"), others);

        assert_eq!(joined, "3");
        for body in ["1", "2", "3"] {
            assert_eq!(called.try_recv().unwrap(), body);
        }
        serving.join_next().await.unwrap().unwrap().unwrap();
    }

    #[tokio::test]
    async fn every_call_of_docker_is_answered() {
        let directory = tempfile::tempdir().unwrap();
        let socket = directory.path().join("driver.sock");
        let listener = UnixListener::bind(&socket).unwrap();
        let cancel = CancellationToken::new();
        let mut serving = JoinSet::new();
        serving.spawn(serve(
            listener,
            Arc::new(Fake),
            Scope::Swarm,
            cancel.clone(),
        ));

        for (path, body, answer) in [
            (
                "/Plugin.Activate",
                "",
                r#"{"Implements":["NetworkDriver","IpamDriver"]}"#,
            ),
            (
                "/IpamDriver.RequestPool",
                r#"{"Pool":"10.51.0.0/24"}"#,
                r#"{"Pool":"10.51.0.0/24","PoolID":"10.51.0.0/24"}"#,
            ),
            (
                "/IpamDriver.RequestPool",
                r#"{"Pool":""}"#,
                r#"{"Err":"say which subnet","Error":"say which subnet"}"#,
            ),
            ("/NetworkDriver.Leave", r#"{"NetworkID":"1"}"#, "{}"),
            ("/NetworkDriver.CreateNetwork", "{}", "{}"),
            (
                "/NetworkDriver.GetCapabilities",
                "",
                r#"{"ConnectivityScope":"global","Scope":"global"}"#,
            ),
            (
                "/NetworkDriver.AllocateNetwork",
                r#"{"NetworkID":"1","Options":{"encrypted":""}}"#,
                r#"{"Options":{"encrypted":""}}"#,
            ),
            ("/NetworkDriver.DiscoverNew", "{}", "{}"),
        ] {
            assert_eq!(call(&socket, path, body).await, answer, "{path} {body}");
        }

        cancel.cancel();
        serving.join_next().await.unwrap().unwrap().unwrap();
    }
}
