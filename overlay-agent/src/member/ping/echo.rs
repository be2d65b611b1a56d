//! Asks a host's kernel with ICMP echo requests.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd as _,
};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, socket,
};
use overlay_model::NodeId;
use tokio::net::UdpSocket;
use tracing::debug;

/// Random payload of an echo request: only a host that received it can repeat it.
type Nonce = [u8; 16];

/// Type, code, checksum, identifier, sequence number.
const HEADER: usize = 8;
const LENGTH: usize = HEADER + size_of::<Nonce>();

/// Sends echo requests and matches the replies.
pub(super) struct Pinger {
    socket: UdpSocket,
    is_v6: bool,
    pending: BTreeMap<IpAddr, (NodeId, Nonce)>,
}

impl Pinger {
    /// Pings hosts with addresses of the family of `own`, and from `own`: the same path as the data plane's.
    pub(super) fn open(own: IpAddr) -> io::Result<Self> {
        let (family, protocol) = match own {
            IpAddr::V4(_) => (AddressFamily::Inet, SockProtocol::Icmp),
            IpAddr::V6(_) => (AddressFamily::Inet6, SockProtocol::IcmpV6),
        };
        let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
        let raw = socket(family, SockType::Raw, flags, protocol)?;
        let from = SockaddrStorage::from(SocketAddr::new(own, 0));
        bind(raw.as_raw_fd(), &from)?;
        Ok(Self {
            // Sending and receiving work alike on every kind of IP socket.
            socket: UdpSocket::from_std(raw.into())?,
            is_v6: own.is_ipv6(),
            pending: BTreeMap::new(),
        })
    }

    /// Waits until a host has answered.
    pub(super) async fn next_reply(&self) -> io::Result<NodeId> {
        let mut packet = [0; 256];
        loop {
            let (length, from) = self.socket.recv_from(&mut packet).await?;
            if let Some(node) = self.responder(&packet[..length], from.ip()) {
                return Ok(node);
            }
        }
    }

    pub(super) async fn send(&mut self, node: NodeId, address: IpAddr) {
        let fresh = || (node, rand::random());
        let pending = self.pending.entry(address).or_insert_with(fresh);
        if pending.0 != node {
            *pending = fresh();
        }
        let packet = echo_request(&pending.1, self.is_v6);
        let to = SocketAddr::new(address, 0);
        if let Err(error) = self.socket.send_to(&packet, to).await {
            debug!(%error, %address, "could not ping the host");
        }
    }

    fn responder(&self, packet: &[u8], from: IpAddr) -> Option<NodeId> {
        let nonce = echo_reply(packet, self.is_v6)?;
        let (node, sent) = self.pending.get(&from)?;
        (*sent == nonce).then_some(*node)
    }
}

fn echo_request(nonce: &Nonce, is_v6: bool) -> [u8; LENGTH] {
    let mut message = [0; LENGTH];
    message[0] = if is_v6 { 128 } else { 8 };
    message[HEADER..].copy_from_slice(nonce);
    // The kernel computes the ICMPv6 checksum.
    if !is_v6 {
        let sum = checksum(&message);
        message[2..4].copy_from_slice(&sum.to_be_bytes());
    }
    message
}

/// The payload of an echo reply. IPv4's raw sockets deliver the IP header, too.
fn echo_reply(packet: &[u8], is_v6: bool) -> Option<Nonce> {
    let (at, reply) = if is_v6 {
        (0, 129)
    } else {
        (usize::from(packet.first()? & 0x0f) * 4, 0)
    };
    let message: &[u8; LENGTH] = packet.get(at..)?.try_into().ok()?;
    let nonce = message[HEADER..].try_into().ok()?;
    (message[0] == reply).then_some(nonce)
}

/// RFC 1071, of an even number of bytes.
fn checksum(message: &[u8; LENGTH]) -> u16 {
    let words = message.chunks_exact(2);
    let words = words.map(|word| u32::from(u16::from_be_bytes([word[0], word[1]])));
    let sum: u32 = words.sum();
    // The sum of twelve 16-bit words needs two folds at most.
    let folded = (sum >> 16) + (sum & 0xffff);
    !((folded >> 16) + (folded & 0xffff)) as u16
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const NONCE: Nonce = [0xf7; 16];

    #[test]
    fn a_reply_repeats_the_nonce_and_nothing_else_is_one() {
        let mut reply = echo_request(&NONCE, true).to_vec();
        assert_eq!(echo_reply(&reply, true), None, "a request");
        reply[0] = 129;
        assert_eq!(echo_reply(&reply, true), Some(NONCE));
        assert_eq!(echo_reply(&reply[1..], true), None);
        assert_eq!(echo_reply(&[], true), None);

        let mut packet = vec![0x46; 24];
        packet.extend(echo_request(&NONCE, false));
        assert_eq!(echo_reply(&packet, false), None, "a request");
        packet[24] = 0;
        assert_eq!(echo_reply(&packet, false), Some(NONCE));
        assert_eq!(echo_reply(&packet[..20], false), None);
    }

    #[tokio::test]
    #[ignore = "needs root"]
    async fn the_hosts_own_kernel_answers() {
        let node = NodeId::from_random(7);
        for own in ["127.0.0.1", "::1"] {
            let own: IpAddr = own.parse().unwrap();
            let mut pinger = Pinger::open(own).unwrap();
            pinger.send(node, own).await;
            let answered = tokio::time::timeout(Duration::from_secs(5), pinger.next_reply()).await;
            assert_eq!(answered.unwrap().unwrap(), node);
        }
    }
}
