//! Sends requests and measures their rate and latency.

use std::{
    io::{ErrorKind, Read, Write},
    net::{IpAddr, SocketAddr, TcpStream, UdpSocket},
    sync::Barrier,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::{BULK, MESSAGE, NUMBER, Protocol, Server, latency::Latencies};

/// Round trips before the measurement: they resolve neighbours and warm caches.
const WARM_UP: u32 = 200;

/// Losses during the warm-up after which the server counts as dead.
const GIVE_UP: u32 = 5;

/// How long a response may take before its datagram counts as lost.
const TIMEOUT: Duration = Duration::from_millis(500);

#[derive(Debug, clap::Args)]
pub(super) struct Options {
    #[command(flatten)]
    server: Server,
    /// Duration of the run in seconds
    #[arg(long, default_value_t = 3)]
    seconds: u32,
}

#[derive(Debug, Deserialize, Serialize)]
pub struct Outcome {
    /// Completed round trips per second, of all flows together.
    pub rt_per_s: f64,
    /// Median round trip, microseconds.
    pub p50_us: f64,
    /// The 99th percentile of round trips, microseconds.
    pub p99_us: f64,
    /// Requests without a response.
    pub lost: u64,
}

pub(super) fn run(options: &Options) -> Result<()> {
    let outcome = measure(options)?;
    println!(
        "{}",
        serde_json::to_string(&outcome).context("could not write the result")?
    );
    Ok(())
}

fn measure(options: &Options) -> Result<Outcome> {
    let Server {
        protocol,
        address,
        port,
        flows,
    } = options.server;
    let flows = (0..flows)
        .map(|flow| Flow::open(protocol, address, port, flow))
        .collect::<Result<Vec<Flow>>>()?;
    let start = Barrier::new(flows.len());
    let duration = Duration::from_secs(options.seconds.into());
    let results = thread::scope(|scope| {
        let threads: Vec<_> = flows
            .into_iter()
            .map(|flow| scope.spawn(|| run_for(flow, &start, duration)))
            .collect();
        let join = |thread: thread::ScopedJoinHandle<'_, _>| match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        };
        threads
            .into_iter()
            .map(join)
            .collect::<Result<Vec<Counts>>>()
    })?;
    let mut latencies = Latencies::default();
    let mut rt_per_s = 0.0;
    let mut lost = 0;
    for counts in results {
        let trips = u32::try_from(counts.latencies.count()).context("too many round trips")?;
        rt_per_s += f64::from(trips) / counts.elapsed.as_secs_f64();
        lost += counts.lost;
        latencies.merge(&counts.latencies);
    }
    let [p50_us, p99_us] = latencies
        .percentiles_us([500, 990])
        .with_context(|| format!("no response from {address} port {port}"))?;
    Ok(Outcome {
        rt_per_s,
        p50_us,
        p99_us,
        lost,
    })
}

struct Counts {
    latencies: Latencies,
    elapsed: Duration,
    lost: u64,
}

fn run_for(mut flow: Flow, start: &Barrier, duration: Duration) -> Result<Counts> {
    let warm = flow.warm_up();
    // No flow may start to measure while another one still warms up, or wait for one that failed.
    start.wait();
    warm?;
    let mut latencies = Latencies::default();
    let mut lost = 0;
    let begin = Instant::now();
    loop {
        let sent = Instant::now();
        if sent - begin >= duration {
            return Ok(Counts {
                latencies,
                elapsed: sent - begin,
                lost,
            });
        }
        if flow.request()? {
            latencies.add(sent.elapsed());
        } else {
            lost += 1;
        }
    }
}

enum Connection {
    Udp(UdpSocket),
    Tcp(TcpStream),
    Connect(SocketAddr),
    Bulk(TcpStream, Vec<u8>),
}

pub(super) struct Flow {
    connection: Connection,
    message: [u8; MESSAGE],
    sent: u64,
}

impl Flow {
    pub(super) fn open(protocol: Protocol, address: IpAddr, port: u16, flow: u16) -> Result<Self> {
        let connection = match protocol {
            Protocol::Udp => Connection::Udp(connect_udp(SocketAddr::new(address, port + flow))?),
            Protocol::Tcp => Connection::Tcp(connect_tcp(SocketAddr::new(address, port))?),
            Protocol::Connect => Connection::Connect(SocketAddr::new(address, port)),
            Protocol::Bulk => {
                let stream = connect_tcp(SocketAddr::new(address, port))?;
                Connection::Bulk(stream, vec![0; BULK])
            }
        };
        Ok(Self {
            connection,
            message: [0; MESSAGE],
            sent: 0,
        })
    }

    pub(super) fn warm_up(&mut self) -> Result<()> {
        let mut lost = 0;
        for _ in 0..WARM_UP {
            lost += u32::from(!self.request()?);
            ensure!(lost < GIVE_UP, "{GIVE_UP} requests got no response");
        }
        Ok(())
    }

    /// One round trip. Returns false if the response did not come in time.
    pub(super) fn request(&mut self) -> Result<bool> {
        self.sent += 1;
        let number = self.sent.to_be_bytes();
        self.message[..NUMBER].copy_from_slice(&number);
        let mut response = [0; MESSAGE];
        match &mut self.connection {
            Connection::Tcp(stream) => {
                exchange(stream, &self.message, &mut response)?;
                ensure!(
                    response[..NUMBER] == number,
                    "received the response to a different request"
                );
                Ok(true)
            }
            Connection::Bulk(stream, bulk) => {
                exchange(stream, bulk, &mut response)?;
                Ok(true)
            }
            Connection::Connect(server) => {
                let mut stream = connect_tcp(*server)?;
                exchange(&mut stream, &self.message, &mut response)?;
                // The server closes first.
                let rest = stream
                    .read(&mut [0])
                    .context("could not wait for the connection to close")?;
                ensure!(rest == 0, "unexpected data after the response");
                Ok(true)
            }
            Connection::Udp(socket) => {
                socket
                    .send(&self.message)
                    .context("could not send a request")?;
                loop {
                    match socket.recv(&mut response) {
                        Ok(MESSAGE) if response[..NUMBER] == number => return Ok(true),
                        // The late response to an earlier request.
                        Ok(_) => {}
                        Err(error)
                            if matches!(
                                error.kind(),
                                ErrorKind::WouldBlock | ErrorKind::TimedOut
                            ) =>
                        {
                            return Ok(false);
                        }
                        Err(error) => return Err(error).context("could not receive a response"),
                    }
                }
            }
        }
    }
}

fn exchange(stream: &mut TcpStream, request: &[u8], response: &mut [u8]) -> Result<()> {
    stream
        .write_all(request)
        .context("could not send a request")?;
    stream
        .read_exact(response)
        .context("could not receive a response")
}

fn connect_udp(server: SocketAddr) -> Result<UdpSocket> {
    let any: SocketAddr = if server.is_ipv4() {
        ([0; 4], 0).into()
    } else {
        ([0_u16; 8], 0).into()
    };
    let socket = UdpSocket::bind(any).context("could not open a UDP socket")?;
    socket
        .connect(server)
        .with_context(|| format!("could not connect to {server}"))?;
    socket
        .set_read_timeout(Some(TIMEOUT))
        .context("could not set the timeout")?;
    Ok(socket)
}

fn connect_tcp(server: SocketAddr) -> Result<TcpStream> {
    let stream =
        TcpStream::connect(server).with_context(|| format!("could not connect to {server}"))?;
    stream
        .set_nodelay(true)
        .context("could not set TCP_NODELAY")?;
    Ok(stream)
}
