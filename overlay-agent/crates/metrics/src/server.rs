//! The HTTP server of the metrics.
//!
//! | task | takes | gives | ends |
//! |---|---|---|---|
//! | [`serve`] | requests for [`PATH`] | pages; why it does not listen | never; if it cannot listen, it tries again |

use std::{convert::Infallible, io, net::SocketAddr, sync::Arc, time::Duration};

use axum::response::{IntoResponse as _, Response};
use hyper::{
    Method, Request, StatusCode,
    body::Incoming,
    header::{ALLOW, CONTENT_TYPE},
    server::conn::http1,
    service::service_fn,
};
use hyper_util::rt::TokioIo;
use overlay_model::chain;
use prometheus_client::encoding::prometheus_text;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Mutex, Semaphore, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tracing::{debug, info, trace, warn};

pub const PATH: &str = "/metrics";

const RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Connections at once; others wait.
const MAX_CONNECTIONS: usize = 16;

/// How long a connection may take. Each has one request, so nobody can hold one for long.
const TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after a failed `accept`, as when no file descriptor is free.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// Why the server does not listen, and what to do about it; `None` while it does.
pub type Problem = Option<String>;

/// Serves the pages that `make` returns, one at a time. Runs until it is dropped.
pub async fn serve<M, P>(address: SocketAddr, problem: watch::Sender<Problem>, make: M)
where
    M: Fn() -> P + Send + Sync + 'static,
    P: Future<Output = Result<String, String>> + Send + 'static,
{
    let pages = Arc::new(Pages {
        make,
        one_at_a_time: Mutex::default(),
    });
    loop {
        match TcpListener::bind(address).await {
            Ok(listener) => {
                problem.send_replace(None);
                info!("serving metrics at http://{address}{PATH}");
                return accept(&listener, &pages).await;
            }
            Err(error) => {
                let reason = Some(reason(address, &error));
                if *problem.borrow() != reason {
                    warn!(reason, "could not start the metrics server; retrying");
                    problem.send_replace(reason);
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// What the requests share.
struct Pages<M> {
    make: M,
    one_at_a_time: Mutex<()>,
}

async fn accept<M, P>(listener: &TcpListener, pages: &Arc<Pages<M>>)
where
    M: Fn() -> P + Send + Sync + 'static,
    P: Future<Output = Result<String, String>> + Send + 'static,
{
    let permits = Arc::new(Semaphore::new(MAX_CONNECTIONS));
    let mut connections = JoinSet::new();
    loop {
        let Ok(permit) = Arc::clone(&permits).acquire_owned().await else {
            return;
        };
        let stream = match listener.accept().await {
            Ok((stream, _)) => stream,
            Err(error) => {
                debug!(
                    error = chain(&error),
                    "could not accept a metrics connection"
                );
                sleep(ACCEPT_RETRY_DELAY).await;
                continue;
            }
        };
        while connections.try_join_next().is_some() {}
        let pages = Arc::clone(pages);
        connections.spawn(async move {
            if timeout(TIMEOUT, serve_one(stream, &pages)).await.is_err() {
                trace!("metrics connection timed out");
            }
            drop(permit);
        });
    }
}

/// Answers one request, and closes the connection.
async fn serve_one<M, P>(stream: TcpStream, pages: &Pages<M>)
where
    M: Fn() -> P + Send + Sync,
    P: Future<Output = Result<String, String>> + Send,
{
    let answering = http1::Builder::new().keep_alive(false).serve_connection(
        TokioIo::new(stream),
        service_fn(async |request| Ok::<_, Infallible>(answer(&request, pages).await)),
    );
    if let Err(error) = answering.await {
        trace!(error = chain(&error), "metrics connection failed");
    }
}

async fn answer<M, P>(request: &Request<Incoming>, pages: &Pages<M>) -> Response
where
    M: Fn() -> P,
    P: Future<Output = Result<String, String>>,
{
    if request.uri().path() != PATH {
        let text = format!("metrics are served at {PATH}\n");
        return (StatusCode::NOT_FOUND, text).into_response();
    }
    if !matches!(*request.method(), Method::GET | Method::HEAD) {
        let text = format!("use GET for {PATH}\n");
        return (StatusCode::METHOD_NOT_ALLOWED, [(ALLOW, "GET, HEAD")], text).into_response();
    }
    let _one = pages.one_at_a_time.lock().await;
    match (pages.make)().await {
        Ok(page) => ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], page).into_response(),
        Err(error) => {
            warn!(error, "could not collect metrics");
            (StatusCode::INTERNAL_SERVER_ERROR, format!("{error}\n")).into_response()
        }
    }
}

/// Why listening failed, and what to do about it.
fn reason(address: SocketAddr, error: &io::Error) -> String {
    if error.kind() == io::ErrorKind::AddrInUse {
        let port = address.port();
        return format!(
            "{address} is in use by another program; run `ss -lntp sport = :{port}` to find it"
        );
    }
    if error.kind() == io::ErrorKind::AddrNotAvailable {
        return format!(
            "{} is not assigned to any interface on this host",
            address.ip()
        );
    }
    format!("could not listen on {address}: {}", chain(error))
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    async fn ask(address: SocketAddr, request: &str) -> String {
        let mut stream = TcpStream::connect(address).await.unwrap();
        let request = format!("{request} HTTP/1.1\r\nHost: a\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await.unwrap();
        answer
    }

    /// A server, and its problem, which it reports once it has tried to listen.
    fn start(address: SocketAddr) -> (JoinSet<()>, watch::Receiver<Problem>) {
        let (sender, problem) = watch::channel(None);
        let mut tasks = JoinSet::new();
        let make = async || Ok("overlay_endpoints 1\n".to_owned());
        tasks.spawn(serve(address, sender, make));
        (tasks, problem)
    }

    #[tokio::test]
    async fn one_path_has_the_metrics_and_the_others_name_it() {
        let address = {
            let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
            free.local_addr().unwrap()
        };
        let (_tasks, mut problem) = start(address);
        problem.changed().await.unwrap();
        assert_eq!(*problem.borrow(), None);

        let page = ask(address, "GET /metrics").await;
        let elsewhere = ask(address, "GET /").await;
        let written = ask(address, "POST /metrics").await;

        assert!(page.starts_with("HTTP/1.1 200 "), "{page}");
        assert!(page.contains("text/plain; version=0.0.4"), "{page}");
        assert!(page.ends_with("\r\n\r\noverlay_endpoints 1\n"), "{page}");
        assert!(elsewhere.starts_with("HTTP/1.1 404 "), "{elsewhere}");
        assert!(elsewhere.contains("/metrics"), "{elsewhere}");
        assert!(written.starts_with("HTTP/1.1 405 "), "{written}");
        assert!(written.contains("allow: GET, HEAD"), "{written}");
    }

    #[tokio::test]
    async fn a_taken_port_is_named() {
        let taken = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
        let address = taken.local_addr().unwrap();

        let (_tasks, mut problem) = start(address);
        problem.changed().await.unwrap();

        let reported = problem.borrow().clone().unwrap();
        assert!(reported.starts_with(&format!("{address} is in use")));
    }
}
