//! The two ends of a packet.

use crate::packet::transport::Transport;

/// Which end of a packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Side {
    Source,
    Destination,
}

impl Side {
    /// An ICMP error goes the other way than what it is about.
    #[inline(always)]
    #[must_use]
    pub fn other(self) -> Self {
        match self {
            Self::Source => Self::Destination,
            Self::Destination => Self::Source,
        }
    }

    /// Offset of the address in the IP header.
    #[inline(always)]
    pub fn address_at(self, is_v4: bool) -> u32 {
        match (self, is_v4) {
            (Self::Source, true) => 12,
            (Self::Destination, true) => 16,
            (Self::Source, false) => 8,
            (Self::Destination, false) => 24,
        }
    }

    /// Offset of the port in the transport header.
    #[inline(always)]
    pub fn port_at(self, transport: &Transport) -> u32 {
        match self {
            // An ICMP message has one identifier for both ends.
            _ if transport.is_icmp() => 4,
            Self::Source => 0,
            Self::Destination => 2,
        }
    }
}
