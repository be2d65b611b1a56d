//! Requests that servers answer with their name. Each one is recorded: its start, its duration, and the server or the
//! failure.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::{ErrorKind, Read as _, Write as _},
    net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket},
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow};

use crate::{Namespace, interrupt};

/// How often a client asks for a port before it takes one that it has used. A long load can use up all ports.
const PORT_DRAWS: u32 = 32;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestKind {
    /// A GET over its own TCP connection; the body is the server's name.
    Http,
    /// A datagram from its own port; the reply is the server's name.
    Udp,
    /// A datagram from the same port as the one before.
    UdpFlow,
}

#[derive(Clone, Debug)]
pub struct Target {
    pub from: Namespace,
    pub to: SocketAddr,
    pub kind: RequestKind,
    pub timeout: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// This server answered.
    Answered(String),
    /// A reset, or "port unreachable".
    Refused,
    /// An established connection was reset, or the kernel closed the socket.
    Broken,
    /// No reply within the timeout.
    Silent,
    /// The client's own kernel has no route.
    NoRoute(String),
}

#[derive(Clone, Debug)]
pub struct Attempt {
    pub begun: Instant,
    /// Its duration, whatever the result.
    pub took: Duration,
    pub outcome: Outcome,
}

/// All requests of a run, by their start.
#[derive(Clone, Debug, Default)]
pub struct Record {
    attempts: Vec<Attempt>,
}

/// Requests that continue until [`Load::stop`].
#[derive(Debug)]
pub struct Load {
    stop: Arc<AtomicBool>,
    workers: Vec<JoinHandle<Result<Record>>>,
}

impl Target {
    /// HTTP requests with a timeout of two seconds.
    pub fn http(from: &Namespace, to: SocketAddr) -> Self {
        Self {
            from: from.clone(),
            to,
            kind: RequestKind::Http,
            timeout: Duration::from_secs(2),
        }
    }

    /// Datagrams with a timeout of half a second.
    pub fn udp(from: &Namespace, to: SocketAddr, kind: RequestKind) -> Self {
        Self {
            from: from.clone(),
            to,
            kind,
            timeout: Duration::from_millis(500),
        }
    }

    pub fn request(&self) -> Result<Attempt> {
        let record = self.request_many(1)?;
        let mut attempts = record.attempts.into_iter();
        attempts.next().context("BUG: a request left no record")
    }

    /// Makes `count` requests, one after the other.
    pub fn request_many(&self, count: u32) -> Result<Record> {
        let done = AtomicBool::new(false);
        self.work(&done, Duration::ZERO, count)
    }

    /// Makes `count` requests from each of several concurrent clients.
    pub fn request_concurrently(&self, count: u32, clients: u32) -> Result<Record> {
        thread::scope(|scope| {
            let share = count.div_ceil(clients);
            let working: Vec<_> = (0..clients)
                .map(|_| scope.spawn(move || self.request_many(share)))
                .collect();
            let records = working.into_iter().map(|worker| match worker.join() {
                Ok(record) => record,
                Err(panic) => std::panic::resume_unwind(panic),
            });
            records.collect::<Result<Vec<Record>>>().map(Record::of)
        })
    }

    /// Makes requests until one is answered; returns the time until then.
    pub fn await_answer(&self, limit: Duration) -> Result<Duration> {
        let begun = Instant::now();
        let mut last = None;
        let answered = interrupt::wait_until(limit, || {
            last = self.request().ok();
            last.as_ref().is_some_and(Attempt::is_answered)
        })?;
        anyhow::ensure!(
            answered,
            "{} does not answer {}: {last:?}",
            self.to,
            self.from.name()
        );
        Ok(begun.elapsed())
    }

    /// Starts clients that make a request every `interval` until they are stopped.
    pub fn load(&self, clients: u32, interval: Duration) -> Load {
        let stop = Arc::new(AtomicBool::new(false));
        let worker = |_| {
            let (target, stop) = (self.clone(), Arc::clone(&stop));
            thread::spawn(move || target.work(&stop, interval, u32::MAX))
        };
        Load {
            workers: (0..clients).map(worker).collect(),
            stop,
        }
    }

    fn work(&self, stop: &AtomicBool, interval: Duration, count: u32) -> Result<Record> {
        self.from.run(|| {
            let mut record = Record::default();
            let mut kept = None;
            let mut due = Instant::now();
            for number in 0..count {
                if stop.load(Ordering::SeqCst) || interrupt::is_raised() {
                    break;
                }
                let begun = Instant::now();
                let outcome = match self.kind {
                    RequestKind::Http => self.get(),
                    RequestKind::Udp => datagram(&self.socket_of_new_flow()?, number),
                    RequestKind::UdpFlow => {
                        if kept.is_none() {
                            kept = Some(self.socket()?);
                        }
                        let socket = kept.as_ref().context("BUG: no socket")?;
                        let outcome = datagram(socket, number);
                        // After an error the client opens a new socket.
                        if outcome == Outcome::Broken {
                            kept = None;
                        }
                        outcome
                    }
                };
                record.attempts.push(Attempt {
                    begun,
                    took: begun.elapsed(),
                    outcome,
                });
                due += interval;
                thread::sleep(due.saturating_duration_since(Instant::now()));
            }
            Ok(record)
        })?
    }

    fn get(&self) -> Outcome {
        let stream = match TcpStream::connect_timeout(&self.to, self.timeout) {
            Ok(stream) => stream,
            Err(error) => return failed(&error, Outcome::Refused),
        };
        match read_name(stream, self.timeout) {
            Ok(name) => Outcome::Answered(name),
            Err(error) => failed(&error, Outcome::Broken),
        }
    }

    /// The kernel chooses ports at random. A datagram from one that was used in the last minutes would continue that port's
    /// flow, and so go to its task even if that is ending.
    fn socket_of_new_flow(&self) -> Result<UdpSocket> {
        static USED: Mutex<BTreeSet<(SocketAddr, SocketAddr)>> = Mutex::new(BTreeSet::new());
        for _ in 0..PORT_DRAWS {
            let socket = self.socket()?;
            let flow = (socket.local_addr()?, self.to);
            let mut used = USED.lock().unwrap_or_else(PoisonError::into_inner);
            if used.insert(flow) {
                return Ok(socket);
            }
        }
        self.socket()
    }

    fn socket(&self) -> Result<UdpSocket> {
        let any: SocketAddr = match self.to {
            SocketAddr::V4(_) => (Ipv4Addr::UNSPECIFIED, 0).into(),
            SocketAddr::V6(_) => (Ipv6Addr::UNSPECIFIED, 0).into(),
        };
        let socket = UdpSocket::bind(any).context("opening a socket")?;
        socket.set_read_timeout(Some(self.timeout))?;
        socket
            .connect(self.to)
            .with_context(|| format!("aiming at {}", self.to))?;
        Ok(socket)
    }
}

fn datagram(socket: &UdpSocket, number: u32) -> Outcome {
    let question = number.to_be_bytes();
    if let Err(error) = socket.send(&question) {
        return failed(&error, Outcome::Refused);
    }
    let mut answer = [0; 512];
    loop {
        match socket.recv(&mut answer) {
            Ok(length) if answer[..length].starts_with(&question) => {
                let name = &answer[question.len()..length];
                return Outcome::Answered(String::from_utf8_lossy(name).into_owned());
            }
            // The late reply to an earlier request.
            Ok(_) => {}
            Err(error) => return failed(&error, Outcome::Refused),
        }
    }
}

fn read_name(mut stream: TcpStream, timeout: Duration) -> std::io::Result<String> {
    stream.set_read_timeout(Some(timeout))?;
    stream.set_write_timeout(Some(timeout))?;
    stream.write_all(b"GET / HTTP/1.0\r\nHost: service\r\n\r\n")?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer)?;
    let body = answer.split_once("\r\n\r\n").map(|(_head, body)| body);
    let name = body.map(|body| body.trim().to_owned());
    name.filter(|name| {
        answer.starts_with("HTTP/1.") && answer.contains(" 200 ") && !name.is_empty()
    })
    .ok_or_else(|| std::io::Error::new(ErrorKind::UnexpectedEof, answer.clone()))
}

/// `reset`: the outcome of a reset at this point.
fn failed(error: &std::io::Error, reset: Outcome) -> Outcome {
    let is = |kinds: &[ErrorKind]| kinds.contains(&error.kind());
    if is(&[ErrorKind::ConnectionRefused]) {
        Outcome::Refused
    } else if is(&[ErrorKind::ConnectionAborted]) || is_unconnected(error) {
        Outcome::Broken
    } else if is(&[
        ErrorKind::ConnectionReset,
        ErrorKind::BrokenPipe,
        ErrorKind::UnexpectedEof,
    ]) {
        reset
    } else if is(&[ErrorKind::TimedOut, ErrorKind::WouldBlock]) {
        Outcome::Silent
    } else {
        Outcome::NoRoute(error.to_string())
    }
}

/// The error of a UDP socket that the kernel disconnected while it waited.
fn is_unconnected(error: &std::io::Error) -> bool {
    error.raw_os_error() == Some(nix::libc::EDESTADDRREQ)
}

impl Attempt {
    pub fn is_answered(&self) -> bool {
        matches!(self.outcome, Outcome::Answered(_))
    }

    pub fn ended(&self) -> Instant {
        self.begun + self.took
    }
}

impl Record {
    fn of(records: Vec<Self>) -> Self {
        let mut attempts: Vec<Attempt> = records
            .into_iter()
            .flat_map(|record| record.attempts)
            .collect();
        attempts.sort_by_key(|attempt| attempt.begun);
        Self { attempts }
    }

    pub fn attempts(&self) -> &[Attempt] {
        &self.attempts
    }

    /// Number of answered requests by server.
    pub fn answers(&self) -> BTreeMap<&str, u32> {
        let mut answers = BTreeMap::new();
        for attempt in &self.attempts {
            if let Outcome::Answered(server) = &attempt.outcome {
                *answers.entry(server.as_str()).or_default() += 1;
            }
        }
        answers
    }

    /// The requests without an answer.
    pub fn failures(&self) -> impl Iterator<Item = &Attempt> {
        self.attempts
            .iter()
            .filter(|attempt| !attempt.is_answered())
    }

    /// Panics if a request has no answer.
    ///
    /// # Panics
    /// With the first such request.
    #[track_caller]
    pub fn assert_answered(&self) {
        assert_eq!(self.failures().count(), 0, "{:?}", self.failures().next());
    }

    /// The requests that began at `moment` or later.
    #[must_use]
    pub fn since(&self, moment: Instant) -> Self {
        let attempts = self.attempts.iter();
        Self {
            attempts: attempts
                .filter(|attempt| attempt.begun >= moment)
                .cloned()
                .collect(),
        }
    }

    /// Time from `moment` to the start of the last failed request; zero without failures.
    pub fn outage(&self, moment: Instant) -> Duration {
        let failed = self
            .failures()
            .filter(|attempt| attempt.ended() >= moment)
            .map(|attempt| attempt.begun.saturating_duration_since(moment));
        failed.max().unwrap_or_default()
    }

    /// How far the busiest and the idlest of `servers` servers are from an equal share, as a fraction of it.
    pub fn imbalance(&self, servers: u32) -> f64 {
        let answers = self.answers();
        let all: u32 = answers.values().sum();
        let share = f64::from(all) / f64::from(servers);
        let off = |count: u32| (f64::from(count) - share).abs() / share;
        let missing = if answers.len() < servers as usize {
            1.0
        } else {
            0.0
        };
        answers
            .values()
            .map(|count| off(*count))
            .fold(missing, f64::max)
    }
}

impl Load {
    /// Stops the clients and returns all requests.
    pub fn stop(mut self) -> Result<Record> {
        self.stop.store(true, Ordering::SeqCst);
        let workers = std::mem::take(&mut self.workers);
        let records = workers.into_iter().map(|worker| {
            worker
                .join()
                .map_err(|_panic| anyhow!("BUG: a client panicked"))?
        });
        records.collect::<Result<Vec<Record>>>().map(Record::of)
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for worker in self.workers.drain(..) {
            // The record is not needed any more.
            drop(worker.join());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn attempt(begun: Instant, milliseconds: u64, outcome: Outcome) -> Attempt {
        Attempt {
            begun: begun + Duration::from_millis(milliseconds),
            took: Duration::from_millis(10),
            outcome,
        }
    }

    #[test]
    fn an_outage_lasts_until_the_last_failure_after_its_cause() {
        let begun = Instant::now();
        let answered = || Outcome::Answered("a".to_owned());
        let record = Record::of(vec![Record {
            attempts: vec![
                attempt(begun, 500, Outcome::Refused),
                attempt(begun, 100, Outcome::Silent),
                attempt(begun, 300, answered()),
                attempt(begun, 620, answered()),
            ],
        }]);
        let cause = begun + Duration::from_millis(400);

        assert_eq!(record.outage(cause), Duration::from_millis(100));
        assert_eq!(
            record.outage(begun + Duration::from_secs(1)),
            Duration::ZERO
        );
        assert_eq!(record.failures().count(), 2);
        assert_eq!(record.since(cause).attempts().len(), 2);
    }

    #[test]
    fn a_server_that_never_answers_is_no_balance() {
        let begun = Instant::now();
        let by = |server: &str| attempt(begun, 0, Outcome::Answered(server.to_owned()));
        let record = Record {
            attempts: vec![by("a"), by("a"), by("b"), by("b"), by("b"), by("b")],
        };

        assert!((record.imbalance(2) - 1.0 / 3.0).abs() < 1e-9);
        assert!(record.imbalance(3) >= 1.0);
        assert_eq!(record.answers()["b"], 4);
    }
}
