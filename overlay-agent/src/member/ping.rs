//! Pings hosts whose agents do not respond, because a host keeps forwarding traffic without its agent.
//!
//! Input: [`GossipHandle::report_suspect_hosts`], echo replies. Output: [`GossipHandle::host_answered`]. Exits with the
//! gossip. If ICMP echo is filtered, a host with an unresponsive agent is treated as down.

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    os::fd::AsRawFd as _,
    sync::Arc,
    time::Duration,
};

use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, SockaddrStorage, bind, socket,
};
use overlay_gossip::{GossipHandle, Stopped};
use overlay_model::{ClusterView, Member, NodeId, chain};
use tokio::{
    net::UdpSocket,
    sync::{mpsc, watch},
    time::{Instant, timeout_at},
};
use tracing::{debug, warn};

/// Queue length. Fits all nodes of a large swarm, in case all agents restart at once.
const QUEUED_NODES: usize = 1 << 16;

/// An unused socket is closed after this time: it gets a copy of every ICMP packet.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Random payload of an echo request: only a host that received it can repeat it.
type Nonce = [u8; 16];

/// Type, code, checksum, identifier, sequence number.
const HEADER: usize = 8;
const LENGTH: usize = HEADER + size_of::<Nonce>();

/// Pings suspected hosts until the gossip ends.
pub(super) async fn run(
    gossip: GossipHandle,
    view: watch::Receiver<Arc<ClusterView>>,
    this: NodeId,
) {
    let (sender, mut suspects) = mpsc::channel(QUEUED_NODES);
    if gossip.report_suspect_hosts(sender).await.is_err() {
        return;
    }
    let mut hosts = Hosts::new(view);
    while let Some(node) = suspects.recv().await {
        let mut address = |node| hosts.address(node);
        let Some(own) = address(this) else { continue };
        let probed = match Pinger::open(own) {
            Ok(pinger) => pinger.run(node, &mut suspects, address, &gossip).await,
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not open an ICMP socket; a host whose agent does not respond will be treated as down"
                );
                Ok(())
            }
        };
        if probed.is_err() {
            return;
        }
    }
}

/// Whether a node's host answers one of a few pings from this address.
pub(super) async fn is_answered(own: IpAddr, node: &Member) -> io::Result<bool> {
    const ATTEMPTS: usize = 4;
    const WAIT: Duration = Duration::from_millis(500);
    let (mut pinger, mut packet) = (Pinger::open(own)?, [0; 256]);
    for _ in 0..ATTEMPTS {
        pinger.send(node.id, node.data_path).await;
        let end = Instant::now() + WAIT;
        while let Ok(received) = timeout_at(end, pinger.socket.recv_from(&mut packet)).await {
            let (length, from) = received?;
            if pinger.responder(&packet[..length], from.ip()).is_some() {
                return Ok(true);
            }
        }
    }
    Ok(false)
}

/// The addresses of the nodes' hosts, by the newest view.
struct Hosts {
    view: watch::Receiver<Arc<ClusterView>>,
    addresses: BTreeMap<NodeId, IpAddr>,
}

impl Hosts {
    fn new(mut view: watch::Receiver<Arc<ClusterView>>) -> Self {
        let addresses = addresses(&view.borrow_and_update());
        Self { view, addresses }
    }

    fn address(&mut self, node: NodeId) -> Option<IpAddr> {
        let view = self.view.borrow_and_update();
        if view.has_changed() {
            self.addresses = addresses(&view);
        }
        drop(view);
        self.addresses.get(&node).copied()
    }
}

/// A host that has joined more than once answers for its newest node only: the others are gone.
fn addresses(view: &ClusterView) -> BTreeMap<NodeId, IpAddr> {
    let mut members: Vec<_> = view.members.values().collect();
    members.sort_by_key(|member| (member.joined, member.id));
    let newest: BTreeMap<_, _> = members.iter().map(|it| (it.data_path, it.id)).collect();
    let by_node = newest.into_iter().map(|(address, node)| (node, address));
    by_node.collect()
}

/// Sends echo requests and matches the replies.
struct Pinger {
    socket: UdpSocket,
    is_v6: bool,
    pending: BTreeMap<IpAddr, (NodeId, Nonce)>,
}

impl Pinger {
    /// Pings hosts with addresses of the family of `own`, and from `own`: the same path as the data plane's.
    fn open(own: IpAddr) -> io::Result<Self> {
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

    /// Pings this host and other suspects, until there are none for [`IDLE_TIMEOUT`].
    async fn run(
        mut self,
        first: NodeId,
        suspects: &mut mpsc::Receiver<NodeId>,
        mut address: impl FnMut(NodeId) -> Option<IpAddr>,
        gossip: &GossipHandle,
    ) -> Result<(), Stopped> {
        let mut next = Some(first);
        let mut end = Instant::now() + IDLE_TIMEOUT;
        let mut packet = [0; 256];
        loop {
            if let Some(node) = next.take() {
                end = Instant::now() + IDLE_TIMEOUT;
                if let Some(address) = address(node) {
                    self.send(node, address).await;
                }
            }
            tokio::select! {
                more = timeout_at(end, suspects.recv()) => match more {
                    Ok(Some(node)) => next = Some(node),
                    Ok(None) => return Err(Stopped),
                    Err(_idle) => return Ok(()),
                },
                received = self.socket.recv_from(&mut packet) => match received {
                    Ok((length, from)) => {
                        if let Some(node) = self.responder(&packet[..length], from.ip()) {
                            gossip.host_answered(node).await?;
                        }
                    }
                    Err(error) => {
                        debug!(%error, "could not receive on the ICMP socket; closing it");
                        return Ok(());
                    }
                },
            }
        }
    }

    async fn send(&mut self, node: NodeId, address: IpAddr) {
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
            let answered = async {
                let mut packet = [0; 256];
                loop {
                    let (length, from) = pinger.socket.recv_from(&mut packet).await.unwrap();
                    if let Some(node) = pinger.responder(&packet[..length], from.ip()) {
                        return node;
                    }
                }
            };
            let answered = tokio::time::timeout(Duration::from_secs(5), answered).await;
            assert_eq!(answered.unwrap(), node);
        }
    }
}
