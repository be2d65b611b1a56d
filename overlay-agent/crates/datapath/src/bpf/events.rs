//! What the programs report as it happens: sampled drops, changes of multicast groups, busy connections, and queries to
//! 127.0.0.11.

use std::{
    io,
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::{SystemTime, UNIX_EPOCH},
};

use aya::maps::{MapData, RingBuf};
use nix::time::{ClockId, clock_gettime};
use overlay_common::{
    abi::map,
    event::{Event, Hook},
    node::{ENGINE_DNS, FALLBACK_DNS_PORT, LOOPBACK_DNS_PORT},
    reason::Reason,
};
use overlay_files::FileError;
use tokio::io::unix::AsyncFd;
use zerocopy::FromBytes;

use super::{Error, Pins, maps::open};

/// One sampled drop.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct DropEvent {
    /// When, nanoseconds since 1970.
    pub unix_ns: u64,
    /// The program that dropped the packet.
    pub hook: &'static str,
    pub reason: &'static str,
    /// Where the packet came in.
    pub ifindex: u32,
    /// VXLAN network identifier, if it was reached.
    pub vni: Option<u32>,
    /// Inner (else outer) source, if it was reached.
    pub source: Option<IpAddr>,
    /// Inner (else outer) destination, if it was reached.
    pub destination: Option<IpAddr>,
    /// Length of the packet, bytes.
    pub length: u32,
    /// How many packets this one stands for.
    pub sample: u32,
}

/// Yields drops in the order in which they happened. There must be one reader only.
#[derive(Debug)]
pub struct DropEvents {
    ring: AsyncFd<Ring>,
}

/// What `AsyncFd` can hold and print.
struct Ring(RingBuf<MapData>);

impl std::fmt::Debug for Ring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Ring")
    }
}

impl std::os::fd::AsRawFd for Ring {
    fn as_raw_fd(&self) -> std::os::fd::RawFd {
        self.0.as_raw_fd()
    }
}

impl Ring {
    fn open(pins: &Pins, name: &'static str) -> Result<AsyncFd<Self>, Error> {
        #[expect(
            deprecated,
            reason = "its successor is unsafe, which this crate forbids; the ring keeps its descriptor as \
                      long as it lives, which is all that is asked"
        )]
        let ring = AsyncFd::new(Self(open(pins, name)?));
        Ok(ring.map_err(FileError::of("watch", &pins.map(name)))?)
    }

    /// Waits for the next record. Loses nothing if it is cancelled.
    async fn next<T: FromBytes>(ring: &mut AsyncFd<Self>) -> io::Result<T> {
        loop {
            let mut ready = ring.readable_mut().await?;
            while let Some(record) = ready.get_inner_mut().0.next() {
                if let Ok(record) = T::read_from_bytes(&record) {
                    return Ok(record);
                }
            }
            ready.clear_ready();
        }
    }
}

impl DropEvents {
    /// Opens the pinned ring buffer.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ring::open(pins, map::EVENT).map(|ring| Self { ring })
    }

    /// Waits for the next drop. Loses nothing if it is cancelled.
    pub async fn next(&mut self) -> io::Result<DropEvent> {
        Ok(drop_of(&Ring::next(&mut self.ring).await?))
    }
}

/// Yields the host ends of endpoints that have joined or left a multicast group. There must be one reader only.
#[derive(Debug)]
pub struct MembershipEvents {
    ring: AsyncFd<Ring>,
}

impl MembershipEvents {
    /// Opens the pinned ring buffer.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ring::open(pins, map::MEMBERSHIP).map(|ring| Self { ring })
    }

    /// Waits for the next one. Loses nothing if it is cancelled.
    pub async fn next(&mut self) -> io::Result<u32> {
        Ring::next(&mut self.ring).await
    }
}

/// Yields the cookies of namespaces that have asked 127.0.0.11 while nobody listened at [`Self::SERVER`]. There must be one
/// reader only.
#[derive(Debug)]
pub struct DnsWantedEvents {
    ring: AsyncFd<Ring>,
}

impl DnsWantedEvents {
    /// Where the programs send these queries, in the client's own namespace, once a UDP socket is bound there.
    pub const SERVER: SocketAddr = SocketAddr::new(
        IpAddr::V4(Ipv4Addr::from_octets(ENGINE_DNS)),
        LOOPBACK_DNS_PORT,
    );

    /// For a namespace in which [`Self::SERVER`] is taken. The programs look here first.
    pub const FALLBACK: SocketAddr = SocketAddr::new(Self::SERVER.ip(), FALLBACK_DNS_PORT);

    /// Opens the pinned ring buffer.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ring::open(pins, map::DNS_WANTED).map(|ring| Self { ring })
    }

    /// Waits for the next one. Loses nothing if it is cancelled.
    pub async fn next(&mut self) -> io::Result<u64> {
        Ring::next(&mut self.ring).await
    }
}

fn drop_of(event: &Event) -> DropEvent {
    let address = |address: overlay_common::address::Address| {
        (!address.is_unspecified()).then(|| IpAddr::from(address))
    };
    DropEvent {
        unix_ns: booted_unix_ns().saturating_add(event.boot_ns),
        hook: Hook::label(event.hook),
        reason: Reason::from_number(event.reason).map_or("unknown", Reason::label),
        ifindex: event.ifindex,
        vni: (event.vni != 0).then_some(event.vni),
        source: address(event.source),
        destination: address(event.destination),
        length: event.length,
        sample: event.sample,
    }
}

/// When the machine was started, by today's clock.
fn booted_unix_ns() -> u64 {
    let now = SystemTime::now()
        .duration_since(UNIX_EPOCH)
        .unwrap_or_default();
    let since_boot = clock_gettime(ClockId::CLOCK_BOOTTIME)
        .map_or_else(|_unsupported| now, std::time::Duration::from);
    u64::try_from(now.saturating_sub(since_boot).as_nanos()).unwrap_or_default()
}
