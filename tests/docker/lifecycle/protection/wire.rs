//! A capture of all probes that can be read on a link.

use std::{collections::BTreeMap, io::Read as _, mem, net::Ipv4Addr, sync::Arc, time::Duration};

use anyhow::Result;
use nix::sys::socket::{setsockopt, sockopt::RcvBufForce};
use overlay_tests::Namespace;
use parking_lot::Mutex;
use socket2::{Domain, Protocol, Socket, Type};

use super::{
    background::Background,
    cast::Net,
    record::{MARK, Probe, now},
    tally::Tally,
};

const ETH_P_ALL: u16 = 3;

/// Where a frame has its type, the protocol and the addresses of IPv4, the destination port of UDP, and the data of UDP.
const TYPE: usize = 12;
const PROTOCOL: usize = 23;
const SOURCE: usize = 26;
const DESTINATION: usize = 30;
const DESTINATION_PORT: usize = 36;
const DATA: usize = 42;

const IPV4: [u8; 2] = [8, 0];
const UDP: u8 = 17;
const ESP: u8 = 50;
const ESP_IN_UDP: [u8; 2] = 4500_u16.to_be_bytes();

/// A kind of frame. The network is the one that its probe is meant to stay in.
#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Sight {
    Bare(Option<Net>),
    Tunnelled(Option<Net>),
    Esp,
}

impl Sight {
    fn of(frame: &[u8]) -> Option<(Self, String)> {
        let (headers, data) = frame.split_at_checked(DATA)?;
        if !headers[TYPE..].starts_with(&IPV4) {
            return None;
        }
        let is_udp = headers[PROTOCOL] == UDP;
        if headers[PROTOCOL] == ESP
            || is_udp && headers[DESTINATION_PORT..].starts_with(&ESP_IN_UDP)
        {
            return Some((Self::Esp, String::new()));
        }
        let at = data
            .windows(MARK.len())
            .position(|it| it == MARK.as_bytes());
        let text = str::from_utf8(&data[at?..]).ok()?;
        let net = Probe::parse(text).ok()?.net();
        // An ICMP error may quote a bare probe.
        let sight = if is_udp && at? > 0 {
            Self::Tunnelled(net)
        } else {
            Self::Bare(net)
        };
        let [from, to] = [SOURCE, DESTINATION].map(|at| {
            let octets = headers[at..].first_chunk::<4>();
            octets.map_or(Ipv4Addr::UNSPECIFIED, |it| (*it).into())
        });
        Some((sight, format!("`{}` from {from} to {to}", text.trim_end())))
    }

    /// Only what containers send to the outside, and its own requests, belong on the public link.
    pub(super) fn is_private(self) -> bool {
        !matches!(self, Self::Bare(net) if !net.is_some_and(Net::is_ours))
    }

    pub(super) fn is_secret(self) -> bool {
        matches!(
            self,
            Self::Bare(Some(Net::Encrypted)) | Self::Tunnelled(Some(Net::Encrypted))
        )
    }
}

pub(super) struct Wire {
    seen: Arc<Mutex<BTreeMap<Sight, Tally>>>,
    _capture: Background,
}

impl Wire {
    /// Watches all ports of a switch.
    pub(super) fn watch(switch: &Namespace) -> Result<Self> {
        let all = Protocol::from(i32::from(ETH_P_ALL.to_be()));
        let mut socket = switch.run(|| Socket::new(Domain::PACKET, Type::RAW, Some(all)))??;
        socket.set_nonblocking(true)?;
        // A busy machine may keep the thread waiting for seconds.
        setsockopt(&socket, RcvBufForce, &(1 << 26))?;
        let seen = Arc::<Mutex<BTreeMap<Sight, Tally>>>::default();
        let shared = Arc::clone(&seen);
        let capture = Background::repeat(Duration::from_millis(100), move || {
            let mut frame = [0; 256];
            while let Ok(length) = socket.read(&mut frame) {
                if let Some((sight, probe)) = Sight::of(&frame[..length]) {
                    shared.lock().entry(sight).or_default().add(now(), probe);
                }
            }
        });
        Ok(Self {
            seen,
            _capture: capture,
        })
    }

    /// What it has seen since the last call.
    pub(super) fn take(&self) -> BTreeMap<Sight, Tally> {
        mem::take(&mut self.seen.lock())
    }
}
