//! Conntrack for a packet that hits the flow cache. The cache entry knows the way to the destination. One lookup in `FLOW`
//! adds whether the connection is allowed, and to which task it belongs.

use overlay_common::{
    flow::{FLOW_NO_NAT, FlowKey, progress::SILENT},
    policy::{ALLOWED_BY_RECEIVER, ALLOWED_BY_SENDER},
};
use overlay_ebpf::{
    decision::cache::{BALANCED_SENDER, ParsedHeaders, RECEIVER_RULES, SENDER_RULES, Tracking},
    packet::{
        header::{PROTOCOL_TCP, Tcp},
        transport::is_syn,
    },
};

use super::Direction;
use crate::{
    map::{
        config, contact,
        flow::{FlowEntry, lookup},
        state::barrier,
    },
    program::conntrack,
};

const _: () = assert!(SENDER_RULES == ALLOWED_BY_SENDER && RECEIVER_RULES == ALLOWED_BY_RECEIVER);

/// The connection of such a packet.
pub(in crate::program) struct Connection {
    key: FlowKey,
    /// `key` with source and destination swapped.
    opposite_key: FlowKey,
    tcp_flags: u8,
    /// Whether the packet may use a cache entry that skips the receiver's rules. The entries of the tasks behind one virtual IP
    /// differ in that, so the entry of the pair does not tell.
    may_skip_rules: bool,
    /// Names the connection's task once [`track`] has found one.
    pub(in crate::program) tracking: Tracking,
}

impl Connection {
    /// `pair` is from the cache entry of the packet's two addresses.
    #[inline(always)]
    pub(in crate::program) fn of(headers: &ParsedHeaders, pair: &Tracking) -> Self {
        let mut key = headers.key.flow;
        key.scope = key.scope & 0xff00_0000 | pair.vni;
        Self {
            key,
            opposite_key: key.opposite(),
            tcp_flags: headers.tcp_flags,
            may_skip_rules: pair.needs & RECEIVER_RULES != 0,
            tracking: Tracking {
                address: [0; 2],
                backend: 0,
                ..*pair
            },
        }
    }

    /// Whether a cache entry is for this connection, once [`track`] has seen the packet.
    #[inline(always)]
    pub(in crate::program) fn may_use(&self, entry: &Tracking) -> bool {
        entry.has_task_of(&self.tracking)
            && (entry.needs & RECEIVER_RULES == 0 || self.may_skip_rules)
    }
}

/// Updates the connection's entries. False if the packet must take the full path. `is_direct`: the pair's cache entry is for
/// connections without NAT. Sets `needs_ingress_policy` if the receiver's rules have yet to allow the packet.
#[inline(never)]
pub(in crate::program) fn track(
    connection: &mut Connection,
    is_direct: bool,
    needs_ingress_policy: &mut bool,
) -> bool {
    let needs = connection.tracking.needs;
    // An endpoint has a direct connection to a port, or gets a service's replies from that port, but not both.
    let is_from_peer = needs & (SENDER_RULES | BALANCED_SENDER) == 0;
    if is_from_peer && needs & RECEIVER_RULES != 0 && is_direct && track_ingress(connection) {
        return true;
    }
    if needs != RECEIVER_RULES {
        match lookup(&connection.key) {
            Some(entry) if entry.flow().kind != FLOW_NO_NAT => return track_nat(entry, connection),
            Some(entry) if !is_from_peer => {
                if !track_egress(entry, connection) {
                    return false;
                }
            }
            None if !is_from_peer && !may_stay_untracked(connection) => return false,
            Some(_) | None => {}
        }
    }
    barrier();
    *needs_ingress_policy = connection.tracking.needs & RECEIVER_RULES != 0
        && (is_from_peer && is_direct || !track_ingress(connection));
    true
}

/// The same for a packet to the outside, which only gets its transit address. Without rules, its connection has no entry.
#[inline(never)]
pub(in crate::program) fn track_to_outside(connection: &Connection, hops: u8) -> bool {
    let key = &connection.key;
    if hops <= 1 || u16::from_be_bytes(key.destination_port) == config::port() {
        return false;
    }
    // Otherwise the packet may be a reply to the client of a published port.
    let is_outgoing = match lookup(key) {
        Some(entry) => entry.flow().kind == FLOW_NO_NAT && track_egress(entry, connection),
        None => connection.tracking.needs & SENDER_RULES == 0,
    };
    if is_outgoing {
        contact::note(&key.destination, key.destination_port, key.protocol());
    }
    is_outgoing
}

/// Updates the receiver's entry of a connection without NAT. False if the receiver's rules must see the packet.
#[inline(never)]
fn track_ingress(connection: &Connection) -> bool {
    let (key, flags) = (&connection.opposite_key, connection.tcp_flags);
    let Some(entry) = lookup(key) else {
        return false;
    };
    let is_allowed = entry.flow().kind == FLOW_NO_NAT
        && !is_syn(flags)
        && conntrack::is_allowed(entry, key, ALLOWED_BY_SENDER);
    if is_allowed {
        conntrack::update(entry, Direction::Opposite, key.protocol(), flags);
    }
    is_allowed
}

/// The same for the sender's entry.
#[inline(always)]
fn track_egress(entry: FlowEntry, connection: &Connection) -> bool {
    let (key, flags) = (&connection.key, connection.tcp_flags);
    let is_allowed = !is_syn(flags)
        && (connection.tracking.needs & SENDER_RULES == 0
            || conntrack::is_allowed(entry, key, ALLOWED_BY_SENDER));
    if is_allowed {
        conntrack::update(entry, Direction::Own, key.protocol(), flags);
    }
    is_allowed
}

/// Must agree with `policy::track`, which decides this on the full path.
#[inline(always)]
fn may_stay_untracked(connection: &Connection) -> bool {
    connection.tracking.needs & SENDER_RULES == 0
        && connection.key.protocol() == PROTOCOL_TCP
        && (!is_syn(connection.tcp_flags) || lookup(&connection.opposite_key).is_none())
}

/// Updates the entry of a packet to a virtual IP, or of a task's reply.
#[inline(never)]
fn track_nat(entry: FlowEntry, connection: &mut Connection) -> bool {
    let (flow, key, flags) = (entry.flow(), &connection.key, connection.tcp_flags);
    // Of a handshake, only the first SYN-ACK may skip the full path. The other packets may show a clash of ports.
    let is_usual = key.protocol() != PROTOCOL_TCP
        || (flags & Tcp::SYN != 0) == (conntrack::own_progress(entry) == SILENT) && !is_syn(flags);
    if !is_usual || !flow.is_dnat_only() {
        return false;
    }
    if connection.tracking.needs & SENDER_RULES != 0
        && !conntrack::is_allowed(entry, key, ALLOWED_BY_SENDER)
    {
        return false;
    }
    connection.may_skip_rules = flow.allowed & ALLOWED_BY_RECEIVER != 0
        && conntrack::is_allowed(entry, key, ALLOWED_BY_RECEIVER);
    conntrack::update(entry, Direction::Own, key.protocol(), flags);
    connection.tracking.set_task(&entry.flow());
    true
}
