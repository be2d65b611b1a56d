//! The generator of cases.

use rand::{RngExt as _, rngs::StdRng};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Kind {
    Tcp,
    Udp,
    ConnectedUdp,
    /// Several datagrams in one call, with `UDP_SEGMENT`.
    UdpAggregate,
    Echo,
    /// A protocol that no kernel knows.
    OtherProtocol,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Way {
    SameHost,
    OtherHost,
    VirtualIp,
    /// From outside, through one node to a task on the other.
    PublishedPort,
    Outside,
}

impl Way {
    pub(super) const ALL: [Self; 5] = [
        Self::SameHost,
        Self::OtherHost,
        Self::VirtualIp,
        Self::PublishedPort,
        Self::Outside,
    ];
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) kind: Kind,
    pub(super) way: Way,
    pub(super) is_v4: bool,
    /// Bytes of one message. Datagrams beyond the MTU are sent in fragments.
    pub(super) size: usize,
    /// Messages between the same sockets: the flow cache carries the later ones.
    pub(super) messages: usize,
}

impl Case {
    /// Datagrams in one call.
    pub(super) fn segments(&self) -> usize {
        if self.kind == Kind::UdpAggregate {
            10
        } else {
            1
        }
    }

    /// The packets of one message, if each has the least payload that IPv6 allows.
    pub(super) fn most_packets(&self) -> u64 {
        (self.size.div_ceil(1200) * self.segments()) as u64
    }

    pub(super) fn choose(random: &mut StdRng, mtu: usize) -> Self {
        use Kind::{ConnectedUdp, Echo, OtherProtocol, Tcp, Udp, UdpAggregate};
        let way = one_of(random, &Way::ALL);
        let kinds = [Tcp, Udp, ConnectedUdp, UdpAggregate, Echo, OtherProtocol];
        let with_ports = &kinds[..4];
        let kind = one_of(
            random,
            if way == Way::PublishedPort {
                with_ports
            } else {
                &kinds
            },
        );
        let is_v4 = random.random();
        let headers = if is_v4 { 20 } else { 40 }
            + match kind {
                // With timestamps.
                Tcp => 32,
                Udp | ConnectedUdp | UdpAggregate | Echo => 8,
                OtherProtocol => 0,
            };
        // Lengths of IP packets: the least MTUs, the network's, the underlay's, two fragments, a page, and the largest.
        let boundaries = [
            headers + 2,
            576,
            1280,
            mtu - 1,
            mtu,
            1500,
            2 * mtu - 24,
            4096,
            65_534,
        ];
        let within_mtu = &boundaries[..4];
        let boundary = one_of(
            random,
            if kind == UdpAggregate {
                within_mtu
            } else {
                &boundaries
            },
        );
        let size = boundary - headers + random.random_range(0..3) - 1;
        // The host forwards the first 32 packets of each direction to the outside.
        let messages = if way == Way::Outside && size < mtu {
            80
        } else {
            3
        };
        Self {
            kind,
            way,
            is_v4,
            size,
            messages,
        }
    }
}

/// Which devices have their offloads on: segmentation, checksums and GRO.
#[derive(Clone, Copy, Debug)]
pub(super) struct Offloads {
    /// The client, its neighbour, and the container on the other host.
    pub(super) containers: [bool; 3],
    /// The other ends of their interfaces.
    pub(super) host_ends: [bool; 3],
    /// Both nodes, and the host outside.
    pub(super) hosts: [bool; 3],
    /// The ports of the switch. With offloads, aggregates pass whole, and packets arrive one by one.
    pub(super) switch: bool,
}

impl Offloads {
    pub(super) fn choose(random: &mut StdRng, is_like_cards: bool) -> Self {
        Self {
            containers: random.random(),
            host_ends: random.random(),
            hosts: random.random::<[bool; 3]>().map(|it| it || is_like_cards),
            switch: !is_like_cards,
        }
    }
}

fn one_of<T: Copy>(random: &mut StdRng, choices: &[T]) -> T {
    choices[random.random_range(0..choices.len())]
}
