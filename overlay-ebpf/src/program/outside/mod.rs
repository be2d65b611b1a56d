//! Connections with the outside: the host's kernel decides about the first packet of each direction, and about one more
//! every few seconds. The programs carry the others.
//!
//! | where | does |
//! |---|---|
//! | [`carry`] | translates a packet by its entry, or leaves it to the kernel |
//! | [`learn`] | makes the entries from what the kernel has done |
//! | [`firewall`] | shows the host the clients of published ports |

pub(super) mod carry;
pub(super) mod firewall;
pub(super) mod learn;

use overlay_common::address::Address;
use overlay_ebpf::packet::{header::PROTOCOL_TCP, transport};

use crate::map::{self, work::Work};

/// How long connection tracking keeps an idle TCP connection by default, seconds.
const TCP_IDLE: u32 = 5 * 24 * 60 * 60;
/// Longer than it keeps any other.
const OTHER_IDLE: u32 = 10 * 60;

/// Whether a packet from this address and port may belong to a container's connection.
#[inline(always)]
pub(super) fn is_contacted(source: &Address, port: [u8; 2], protocol: u8) -> bool {
    let idle = if protocol == PROTOCOL_TCP {
        TCP_IDLE
    } else {
        OTHER_IDLE
    };
    map::outside::is_contacted(source, port, protocol, idle)
}

/// Whether the packet `work.key` with the TCP flags `work.flags` may be an answer to a container.
#[inline(never)]
pub(super) fn may_be_answer(work: &Work) -> bool {
    !transport::is_start(work.flags)
        && is_contacted(&work.key.source, work.key.source_port, work.key.protocol())
}
