//! DNS queries over UDP, sent at a steady rate.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::ErrorKind,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use nix::{
    sched::{CpuSet, sched_setaffinity},
    sys::socket::{setsockopt, sockopt::RcvBufForce},
    unistd::Pid,
};
use parking_lot::Mutex;

use crate::{Namespace, interrupt};

/// Bytes. On a busy machine, the replies of several seconds may come at once.
const RECEIVE_BUFFER: usize = 8 << 20;

/// Time without a reply after which the receiver checks whether it is done.
const SILENCE: Duration = Duration::from_millis(500);

/// How long the last replies may take.
const LAST: Duration = Duration::from_secs(10);

/// Time between two checks of the clock; several queries may be due then.
const PAUSE: Duration = Duration::from_micros(100);

const HEADER: usize = 12;

/// Type A and class IN.
const A_IN: [u8; 4] = [0, 1, 0, 1];

/// DNS queries from one namespace to one server.
#[derive(Clone, Debug)]
pub struct DnsLoad<'a> {
    pub from: &'a Namespace,
    pub server: SocketAddr,
    /// The names to query for IPv4 addresses, in turn.
    pub names: &'a [&'a str],
    pub per_second: u32,
    /// Further queries wait while this many have no reply, so that a starved server slows the load down. `None` keeps
    /// the rate, as a benchmark must.
    pub window: Option<usize>,
    /// The only processor that the threads may use.
    pub processor: Option<usize>,
}

#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum DnsAnswer {
    /// The name has these addresses.
    Addresses(BTreeSet<Ipv4Addr>),
    /// The name does not exist.
    NxDomain,
    /// Another response code.
    Code(u8),
}

#[derive(Clone, Debug, Default)]
pub struct DnsResults {
    pub sent: u32,
    pub latencies: Vec<Duration>,
    /// All different answers for each name.
    pub by_name: BTreeMap<String, BTreeSet<DnsAnswer>>,
    /// Time from the first query to the last.
    pub took: Duration,
}

impl DnsResults {
    /// Number of queries without a reply.
    pub fn lost(&self) -> u32 {
        self.sent - self.latencies.len() as u32
    }

    /// The latency that `thousandths` of all replies stay below.
    pub fn percentile(&self, thousandths: usize) -> Option<Duration> {
        let mut sorted = self.latencies.clone();
        sorted.sort_unstable();
        let last = sorted.len().checked_sub(1)?;
        Some(sorted[last * thousandths / 1000])
    }
}

impl DnsLoad<'_> {
    pub fn run_for(&self, time: Duration) -> Result<DnsResults> {
        let begun = Instant::now();
        self.run_while(|| begun.elapsed() < time)
    }

    pub fn run_while(&self, goes_on: impl Fn() -> bool + Sync) -> Result<DnsResults> {
        ensure!(!self.names.is_empty(), "there is nothing to ask for");
        let messages = self.names.iter().map(|name| message(name));
        let messages: Vec<Vec<u8>> = messages.collect::<Result<_>>()?;
        self.from.run(|| {
            if let Some(number) = self.processor {
                let mut only = CpuSet::new();
                only.set(number).context("choosing a processor")?;
                // New threads inherit it.
                sched_setaffinity(Pid::from_raw(0), &only).context("going to a processor")?;
            }
            let socket = UdpSocket::bind((Ipv4Addr::UNSPECIFIED, 0)).context("opening a socket")?;
            setsockopt(&socket, RcvBufForce, &RECEIVE_BUFFER)
                .context("enlarging the receive buffer")?;
            socket
                .connect(self.server)
                .with_context(|| format!("aiming at {}", self.server))?;
            socket
                .set_read_timeout(Some(SILENCE))
                .context("setting a time limit")?;
            self.exchange(&socket, &messages, &goes_on)
        })?
    }

    fn exchange(
        &self,
        socket: &UdpSocket,
        messages: &[Vec<u8>],
        goes_on: &dyn Fn() -> bool,
    ) -> Result<DnsResults> {
        let open = Mutex::new(BTreeMap::new());
        let is_sending = AtomicBool::new(true);
        thread::scope(|scope| {
            let receiver = scope.spawn(|| self.receive(socket, &open, &is_sending));
            let begun = Instant::now();
            let sent = self.send(socket, messages, &open, goes_on);
            let took = begun.elapsed();
            is_sending.store(false, Ordering::Release);
            let results = match receiver.join() {
                Ok(results) => results,
                Err(panic) => std::panic::resume_unwind(panic),
            };
            Ok(DnsResults {
                sent: sent?,
                took,
                ..results?
            })
        })
    }

    fn send(
        &self,
        socket: &UdpSocket,
        messages: &[Vec<u8>],
        open: &Mutex<BTreeMap<u16, PendingQuery>>,
        goes_on: &dyn Fn() -> bool,
    ) -> Result<u32> {
        let begun = Instant::now();
        let mut sent = 0_u32;
        let has_room = || self.window.is_none_or(|most| open.lock().len() < most);
        while goes_on() {
            interrupt::check()?;
            let due = begun.elapsed().as_secs_f64() * f64::from(self.per_second);
            while f64::from(sent) < due && has_room() && goes_on() {
                let place = sent as usize % messages.len();
                let number = (sent % (1 << 16)) as u16;
                let mut message = messages[place].clone();
                message[..2].copy_from_slice(&number.to_be_bytes());
                let query = PendingQuery {
                    place,
                    at: Instant::now(),
                };
                open.lock().insert(number, query);
                match socket.send(&message) {
                    Ok(_) => {}
                    // An ICMP error about an earlier query, which counts as lost.
                    Err(error) if error.kind() == ErrorKind::ConnectionRefused => {}
                    Err(error) => return Err(error).context("asking"),
                }
                sent += 1;
            }
            thread::sleep(PAUSE);
        }
        Ok(sent)
    }

    fn receive(
        &self,
        socket: &UdpSocket,
        open: &Mutex<BTreeMap<u16, PendingQuery>>,
        is_sending: &AtomicBool,
    ) -> Result<DnsResults> {
        let mut results = DnsResults::default();
        let mut buffer = [0; 4096];
        loop {
            let length = match socket.recv(&mut buffer) {
                Ok(length) => length,
                Err(error) if error.kind() == ErrorKind::ConnectionRefused => continue,
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut) =>
                {
                    let is_given_up = |query: &PendingQuery| query.at.elapsed() > LAST;
                    if !is_sending.load(Ordering::Acquire) && open.lock().values().all(is_given_up)
                    {
                        return Ok(results);
                    }
                    continue;
                }
                Err(error) => return Err(error).context("waiting for answers"),
            };
            let now = Instant::now();
            let answer = &buffer[..length];
            let number = answer.get(..2).context("an answer of no length")?;
            let number = u16::from_be_bytes([number[0], number[1]]);
            let Some(query) = open.lock().remove(&number) else {
                bail!("an answer to nothing that was asked");
            };
            let answer =
                parse_answer(answer).with_context(|| format!("reading the answer {answer:?}"))?;
            results.latencies.push(now - query.at);
            let name = self.names[query.place];
            match results.by_name.get_mut(name) {
                Some(known) if known.contains(&answer) => {}
                Some(known) => drop(known.insert(answer)),
                None => drop(results.by_name.insert(name.to_owned(), [answer].into())),
            }
            if !is_sending.load(Ordering::Acquire) && open.lock().is_empty() {
                return Ok(results);
            }
        }
    }
}

#[derive(Clone, Copy, Debug)]
struct PendingQuery {
    place: usize,
    at: Instant,
}

/// A query without its identifier.
fn message(name: &str) -> Result<Vec<u8>> {
    let mut message = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        let length = u8::try_from(label.len()).context("a long label")?;
        ensure!((1..64).contains(&length), "{name:?} is no name");
        message.push(length);
        message.extend(label.as_bytes());
    }
    message.push(0);
    message.extend(A_IN);
    Ok(message)
}

fn parse_answer(answer: &[u8]) -> Option<DnsAnswer> {
    let flags = answer.get(2..4)?;
    let is_whole = flags[0] & 0x82 == 0x80;
    match flags[1] & 0x0f {
        0 if is_whole => {}
        3 => return Some(DnsAnswer::NxDomain),
        code => return Some(DnsAnswer::Code(code)),
    }
    let u16_at = |at: usize| Some(u16::from_be_bytes([*answer.get(at)?, *answer.get(at + 1)?]));
    let mut at = HEADER;
    for _ in 0..u16_at(4)? {
        at = after_name(answer, at)? + A_IN.len();
    }
    let mut addresses = BTreeSet::new();
    for _ in 0..u16_at(6)? {
        at = after_name(answer, at)?;
        let kind = answer.get(at..at + 4)?;
        let length = usize::from(u16_at(at + 8)?);
        let data = answer.get(at + 10..at + 10 + length)?;
        if kind == A_IN {
            let octets: [u8; 4] = data.try_into().ok()?;
            addresses.insert(octets.into());
        }
        at += 10 + length;
    }
    Some(DnsAnswer::Addresses(addresses))
}

/// The end of a name: after an empty label, or after a compression pointer.
fn after_name(answer: &[u8], mut at: usize) -> Option<usize> {
    loop {
        match *answer.get(at)? {
            0 => return Some(at + 1),
            0xc0.. => return Some(at + 2),
            length => at += 1 + usize::from(length),
        }
    }
}

impl DnsAnswer {
    /// An answer with exactly these addresses.
    pub fn exactly(addresses: &[IpAddr]) -> Self {
        let v4 = addresses.iter().filter_map(|address| match address {
            IpAddr::V4(v4) => Some(*v4),
            IpAddr::V6(_) => None,
        });
        Self::Addresses(v4.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A reply to a query for `db` with these flags and one record.
    fn answer(flags: [u8; 2], data: &[u8]) -> Vec<u8> {
        let mut answer = message("db").expect("a name");
        answer[2..4].copy_from_slice(&flags);
        answer[7] = 1;
        answer.extend([0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 2, 0]);
        answer.push(data.len() as u8);
        answer.extend(data);
        answer
    }

    #[test]
    fn addresses_and_codes_are_distinguished() {
        let found = parse_answer(&answer([0x81, 0x80], &[10, 1, 0, 5]));

        assert_eq!(
            found,
            Some(DnsAnswer::exactly(&[IpAddr::from([10, 1, 0, 5])]))
        );
        assert_eq!(
            parse_answer(&answer([0x81, 0x83], &[])),
            Some(DnsAnswer::NxDomain)
        );
        assert_eq!(
            parse_answer(&answer([0x81, 0x85], &[])),
            Some(DnsAnswer::Code(5))
        );
        assert_eq!(parse_answer(&answer([0x81, 0x80], &[10, 1])), None);
    }

    #[test]
    fn an_invalid_name_is_not_queried() {
        assert!(message("a..b").is_err());
        assert!(message(&"a".repeat(64)).is_err());
        assert_eq!(
            message("a.bc").expect("a name")[HEADER..],
            *b"\x01a\x02bc\x00\x00\x01\x00\x01"
        );
    }
}
