//! Keeps a flood from filling a socket that other containers share, and counts what the kernel drops nevertheless.

use std::{collections::BTreeMap, net::IpAddr, os::fd::AsFd};

use nix::{
    libc,
    sys::socket::{getsockopt, sockopt},
};
use tokio::net::UdpSocket;

/// Datagrams in a row between two looks at the socket. A full buffer has more, so every loss is followed by a look.
const BURST: u32 = 16;

/// While the socket is crowded, each sender gets `SHARE` of every `ROUND` datagrams. Skipping one takes less time than sending it.
const SHARE: u32 = 256;
const ROUND: u32 = 16_384;

/// `SK_MEMINFO_*`: the bytes in the receive buffer, its size, and last the dropped datagrams.
#[derive(Clone, Copy, Debug)]
struct MemoryInfo;

nix::getsockopt_impl!(
    MemoryInfo,
    libc::SOL_SOCKET,
    libc::SO_MEMINFO,
    [u32; 9],
    sockopt::GetStruct<[u32; 9]>
);

pub(super) fn dropped_so_far(socket: &impl AsFd) -> u32 {
    let [.., dropped] = getsockopt(socket, MemoryInfo).unwrap_or_default();
    dropped
}

#[derive(Debug, Default)]
pub(super) struct Backlog {
    /// Since the socket was empty.
    received: u32,
    dropped: u32,
    /// Whether the buffer is more than half full.
    is_crowded: bool,
    /// Datagrams of this round by their sender, while it is crowded.
    senders: BTreeMap<IpAddr, u32>,
}

impl Backlog {
    /// Begins after so many dropped datagrams.
    pub(super) fn after(dropped: u32) -> Self {
        Self {
            dropped,
            ..Self::default()
        }
    }

    /// Notes a datagram. Returns how many the kernel has dropped since the last call.
    pub(super) fn note(&mut self, socket: &UdpSocket) -> u32 {
        self.received = self.received.wrapping_add(1);
        if self.received.is_multiple_of(ROUND) {
            self.senders.clear();
        }
        let info = self.received.is_multiple_of(BURST);
        let Some(Ok([used, size, .., dropped])) = info.then(|| getsockopt(socket, MemoryInfo))
        else {
            return 0;
        };
        self.is_crowded = used > size / 2;
        dropped.wrapping_sub(std::mem::replace(&mut self.dropped, dropped))
    }

    pub(super) fn note_empty(&mut self) {
        (self.received, self.is_crowded) = (0, false);
        self.senders.clear();
    }

    /// Whether a sender's datagram should be skipped.
    pub(super) fn is_flood(&mut self, sender: IpAddr) -> bool {
        self.is_crowded && {
            let count = self.senders.entry(sender).or_default();
            *count += 1;
            *count > SHARE
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_a_busy_sender_at_a_crowded_socket_is_skipped() {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let [busy, quiet] = [1, 2].map(|last| IpAddr::from([10, 0, 0, last]));
        let mut backlog = Backlog::default();
        let mut skipped = |sender| {
            let is_skipped = |_: &u32| {
                backlog.note(&socket);
                backlog.is_flood(sender)
            };
            let count = if sender == busy { 1000 } else { 100 };
            (0..count).filter(is_skipped).count()
        };
        assert_eq!(skipped(busy), 0);

        for _ in 0..20_000 {
            let own = socket.local_addr().unwrap();
            socket.send_to(&[0; 1000], own).await.unwrap();
        }

        assert!(skipped(busy) > 700);
        assert_eq!(skipped(quiet), 0);
    }
}
