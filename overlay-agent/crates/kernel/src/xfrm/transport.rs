//! How ESP travels between this node and one other, and whether it arrives. Pure.
//!
//! It travels in UDP if either node needs that. Each node precedes its key messages with a *probe*, an empty encrypted
//! datagram, and with a [`TransportMessage`]. Probes keep the mappings of NAT devices and firewalls alive. If the
//! messages arrive and the probes do not, something drops ESP.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{Direction, SequenceNumber, UdpPorts};

/// The port of ESP in UDP (RFC 3948).
pub const ESP_PORT: u16 = 4500;

/// The first byte of a [`TransportMessage`].
const KIND: u8 = 19;

/// ESP counts as blocked if the probes of this long have not arrived. Shorter than the time between two key messages.
const BLOCKED_AFTER: Duration = Duration::from_secs(8);

/// Precedes each key message, and tells how ESP travels between the two nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct TransportMessage {
    /// That of the key message which follows.
    pub stamp: SequenceNumber,
    /// Whether the sender needs ESP in UDP.
    pub needs_udp: bool,
    /// Whether the sender has just sent a probe.
    pub has_probed: bool,
    /// Whether the receiver's probes do not arrive at the sender.
    pub is_blocked: bool,
}

impl TransportMessage {
    pub fn encoded(&self) -> Vec<u8> {
        postcard::to_extend(self, vec![KIND]).unwrap_or_default()
    }

    /// Decodes a message; `None` if the bytes are none. Later releases may append fields.
    pub fn decoded(bytes: &[u8]) -> Option<Self> {
        postcard::from_bytes(bytes.strip_prefix(&[KIND])?).ok()
    }
}

/// What is known about the other node.
#[derive(Clone, Debug, Default)]
pub struct Transport {
    pub(super) saved: SavedTransport,
    /// Its last message to this run of the agent.
    heard: Option<TransportMessage>,
    /// When it announced the first and the last probe since its ESP was last seen.
    expected: Option<(Duration, Duration)>,
    is_blocked: bool,
}

/// The part of a [`Transport`] that xfrm states depend on.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct SavedTransport {
    needs_udp: bool,
    /// The port from which its ESP arrives, unless that is [`ESP_PORT`].
    port: Option<u16>,
}

impl SavedTransport {
    #[expect(
        clippy::trivially_copy_pass_by_ref,
        reason = "serde passes a reference"
    )]
    pub(super) fn is_default(&self) -> bool {
        *self == Self::default()
    }
}

impl Transport {
    pub(super) fn resumed(saved: SavedTransport) -> Self {
        Self {
            saved,
            ..Self::default()
        }
    }

    pub(super) fn receive(&mut self, message: TransportMessage, now: Duration) {
        if self.heard.is_some_and(|heard| message.stamp <= heard.stamp) {
            return;
        }
        if message.needs_udp != self.saved.needs_udp {
            *self = Self::resumed(SavedTransport {
                needs_udp: message.needs_udp,
                port: None,
            });
        }
        self.heard = Some(message);
        if message.has_probed {
            self.expected.get_or_insert((now, now)).1 = now;
        }
    }

    /// Records the source port of an authentic packet. Returns whether it is new.
    pub(super) fn learn_port(&mut self, port: u16) -> bool {
        let port = (port != ESP_PORT).then_some(port);
        std::mem::replace(&mut self.saved.port, port) != port
    }

    /// Records whether any ESP has arrived since the last call.
    pub(super) fn observe(&mut self, has_arrived: bool) {
        self.expected.take_if(|_| has_arrived);
        self.is_blocked = self
            .expected
            .is_some_and(|(first, last)| first + BLOCKED_AFTER <= last);
    }

    /// The ports of a state. `needs_udp` is about this node.
    pub(super) fn ports(&self, needs_udp: bool, direction: Direction) -> Option<UdpPorts> {
        let theirs = self.saved.port.unwrap_or(ESP_PORT);
        let (source, destination) = match direction {
            Direction::In => (theirs, ESP_PORT),
            Direction::Out => (ESP_PORT, theirs),
        };
        self.is_in_udp(needs_udp).then_some(UdpPorts {
            source,
            destination,
        })
    }

    pub(super) fn is_in_udp(&self, needs_udp: bool) -> bool {
        needs_udp || self.saved.needs_udp
    }

    pub(super) fn is_blocked_inbound(&self) -> bool {
        self.is_blocked
    }

    pub(super) fn is_blocked_outbound(&self) -> bool {
        self.heard.is_some_and(|heard| heard.is_blocked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn message(count: u64, needs_udp: bool) -> TransportMessage {
        TransportMessage {
            stamp: SequenceNumber { run: 1, count },
            needs_udp,
            has_probed: true,
            is_blocked: false,
        }
    }

    #[test]
    fn a_message_is_read_again_unless_it_is_cut() {
        let message = message(u64::MAX, true);

        let bytes = message.encoded();

        assert_eq!(TransportMessage::decoded(&bytes), Some(message));
        assert!((0..bytes.len()).all(|end| TransportMessage::decoded(&bytes[..end]).is_none()));
    }

    #[test]
    fn packets_go_to_the_port_that_the_peer_sends_from() {
        let mut transport = Transport::default();
        assert_eq!(transport.ports(false, Direction::Out), None);

        transport.receive(message(2, true), Duration::ZERO);
        transport.receive(message(1, false), Duration::ZERO);

        assert!(transport.learn_port(61000));
        assert!(!transport.learn_port(61000));
        let ports = |direction| {
            transport
                .ports(false, direction)
                .map(|it| (it.source, it.destination))
        };
        assert_eq!(ports(Direction::Out), Some((4500, 61000)));
        assert_eq!(ports(Direction::In), Some((61000, 4500)));
    }

    #[test]
    fn esp_is_blocked_only_if_announced_probes_stay_away() {
        let mut transport = Transport::default();
        let mut is_blocked = |second: u64, has_arrived| {
            transport.receive(message(second, false), Duration::from_secs(second));
            transport.observe(has_arrived);
            transport.is_blocked_inbound()
        };

        assert!(!is_blocked(1, false));
        assert!(!is_blocked(2, false), "still within the first exchange");
        assert!(is_blocked(12, false));
        assert!(!is_blocked(22, true));
        assert!(!is_blocked(1000, false), "the other agent was down");
    }
}
