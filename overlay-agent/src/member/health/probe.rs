//! A single probe, from inside the task's own network namespace. Nothing stays open there afterwards.

use std::{
    io,
    net::{SocketAddr, TcpStream},
    pin::pin,
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use http_body_util::Empty;
use hyper::{Request, client::conn::http1, header};
use hyper_util::rt::TokioIo;
use overlay_kernel::netlink::Namespace;
use overlay_model::{HealthProbe, chain};
use tokio::{task, time};

use super::Check;

/// Probes once; the error says why it failed.
pub(super) async fn probe(check: &Arc<Check>) -> Result<(), String> {
    let limit = Duration::from_millis(check.health.timeout_ms.max(1).into());
    time::timeout(limit, attempt(Arc::clone(check), limit))
        .await
        .unwrap_or_else(|_elapsed| Err(timeout_message(limit)))
}

async fn attempt(check: Arc<Check>, limit: Duration) -> Result<(), String> {
    let probe = check.health.probe.clone();
    let port = match &probe {
        HealthProbe::Tcp { port } | HealthProbe::Http { port, .. } => *port,
    };
    let address = SocketAddr::new(check.address, port);
    let connecting = task::spawn_blocking(move || connect(&check, address, limit));
    let stream = connecting
        .await
        .map_err(|panicked| panicked.to_string())??;
    match probe {
        HealthProbe::Tcp { .. } => Ok(()),
        HealthProbe::Http { path, .. } => {
            let status = get(stream, address, &path)
                .await
                .map_err(|error| chain(&*error))?;
            if (200..400).contains(&status) {
                Ok(())
            } else {
                Err(format!("status {status}"))
            }
        }
    }
}

fn connect(check: &Check, address: SocketAddr, limit: Duration) -> Result<TcpStream, String> {
    let namespace =
        Namespace::find(&check.netns, check.namespace).map_err(|error| chain(&error))?;
    let namespace = namespace.ok_or("network namespace not found")?;
    let connected = namespace
        .run(|| TcpStream::connect_timeout(&address, limit))
        .map_err(|error| chain(&error))?;
    connected.map_err(|error| {
        if error.kind() == io::ErrorKind::ConnectionRefused {
            "connection refused".to_owned()
        } else if error.kind() == io::ErrorKind::TimedOut {
            timeout_message(limit)
        } else {
            chain(&error)
        }
    })
}

fn timeout_message(limit: Duration) -> String {
    format!("no response within {} ms", limit.as_millis())
}

async fn get(
    stream: TcpStream,
    address: SocketAddr,
    path: &str,
) -> Result<u16, Box<dyn std::error::Error + Send + Sync>> {
    stream.set_nonblocking(true)?;
    let stream = TokioIo::new(tokio::net::TcpStream::from_std(stream)?);
    let (mut sender, connection) = http1::handshake(stream).await?;
    let request = Request::get(path)
        .header(header::HOST, address.to_string())
        .header(header::USER_AGENT, "overlay-health")
        .header(header::CONNECTION, "close")
        .body(Empty::<Bytes>::new())?;
    let mut asked = pin!(sender.send_request(request));
    // The connection has to be driven while the answer is awaited, and may end before it is read.
    let answer = tokio::select! {
        answer = &mut asked => answer?,
        ended = connection => {
            ended?;
            asked.await?
        }
    };
    Ok(answer.status().as_u16())
}

#[cfg(test)]
mod tests {
    use std::{
        io::{Read as _, Write as _},
        net::{Ipv4Addr, TcpListener},
        path::PathBuf,
        thread,
    };

    use overlay_model::{HealthCheck, TaskState};

    use super::*;

    fn check(probe: HealthProbe) -> Arc<Check> {
        let netns = PathBuf::from("/proc/thread-self/ns/net");
        Arc::new(Check {
            name: "web-1".to_owned(),
            namespace: Namespace::open(&netns).unwrap().id(),
            netns,
            address: Ipv4Addr::LOCALHOST.into(),
            health: HealthCheck {
                probe,
                interval_ms: 1000,
                timeout_ms: 300,
                retries: 3,
            },
            initial: TaskState::Starting,
            is_resumed: false,
        })
    }

    /// A server that answers every request with this line, or not at all.
    fn server(status: Option<&'static str>) -> u16 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        thread::spawn(move || {
            for stream in listener.incoming() {
                let mut stream = stream.unwrap();
                let mut request = [0; 512];
                let length = stream.read(&mut request).unwrap();
                let is_asked = request[..length].starts_with(b"GET /ready HTTP/1.1\r\n");
                match status {
                    Some(status) if is_asked => {
                        write!(stream, "HTTP/1.1 {status}\r\ncontent-length: 0\r\n\r\n").unwrap();
                    }
                    Some(_) => {}
                    None => thread::sleep(Duration::from_secs(1)),
                }
            }
        });
        port
    }

    fn http(port: u16) -> HealthProbe {
        HealthProbe::Http {
            port,
            path: "/ready".to_owned(),
        }
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_port_that_accepts_is_enough_for_tcp() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();

        assert_eq!(probe(&check(HealthProbe::Tcp { port })).await, Ok(()));
        drop(listener);
        let refused = probe(&check(HealthProbe::Tcp { port })).await;
        assert_eq!(refused, Err("connection refused".to_owned()));
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn http_wants_a_good_status_in_time() {
        assert_eq!(probe(&check(http(server(Some("200 OK"))))).await, Ok(()));
        assert_eq!(probe(&check(http(server(Some("302 Found"))))).await, Ok(()));
        let sick = probe(&check(http(server(Some("503 Service Unavailable"))))).await;
        assert_eq!(sick, Err("status 503".to_owned()));
        let silent = probe(&check(http(server(None)))).await.unwrap_err();
        assert!(silent.contains("within 300 ms"), "{silent}");
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_namespace_is_found_after_the_end_of_the_process_that_named_it() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        let moved = Arc::new(Check {
            netns: "/proc/0/ns/net".into(),
            ..(*check(HealthProbe::Tcp { port })).clone()
        });

        assert_eq!(probe(&moved).await, Ok(()));
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn a_namespace_that_is_gone_is_a_failure() {
        let there = check(HealthProbe::Tcp { port: 1 });
        let other = Namespace::create().unwrap();
        let gone = Arc::new(Check {
            namespace: other.id(),
            ..(*there).clone()
        });

        assert_eq!(
            probe(&gone).await,
            Err("network namespace not found".to_owned())
        );
    }
}
