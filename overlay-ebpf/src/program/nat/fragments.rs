//! NAT for IP fragments. Only the first fragment has the ports, so they are stored for the later ones.
//!
//! A later fragment may overtake the first, and a program cannot hold it back. Fragments of requests are [put together by the
//! kernel](super::reassembly). Fragments of replies get the ports of the latest connection between their two addresses: any
//! connection that gives them the right source address will do. After a wrong guess the packet is lost, and its first fragment
//! is dropped so that the loss is counted.

use overlay_common::{
    flow::{FLOW_REVERSE, FRAGMENT_GUESSED, FlowKey, Fragment, FragmentKey, LATEST_FLOW},
    reason::Reason,
    service::mixed,
};
use overlay_ebpf::packet::transport::{FragmentKind, Icmp};
use zerocopy::FromZeros as _;

use crate::{
    map::{
        flow::lookup,
        fragment::{insert_ports, insert_ports_if_absent, ports_of},
    },
    program::parse::Parsed,
};

/// Stores the ports of a request's first fragment.
#[inline(never)]
pub(in crate::program) fn track_request(parsed: &Parsed) {
    if parsed.transport.fragment == FragmentKind::First && parsed.icmp != Icmp::Error {
        insert_ports(&parsed.fragment_key(), &Fragment::of(&parsed.key));
    }
}

/// Makes a new connection the latest between its two addresses.
#[inline(never)]
pub(in crate::program) fn expect_replies(reverse_key: &FlowKey) {
    let latest = FragmentKey::of(reverse_key, LATEST_FLOW);
    insert_ports(&latest, &Fragment::of(reverse_key));
}

/// Stores the ports of a first fragment, or guesses the ports of a fragment that has overtaken the first. Also call it for packets that are no replies: their
/// identification may be that of an earlier reply.
#[inline(always)]
pub(in crate::program) fn track_reply(parsed: &mut Parsed) -> Result<(), Reason> {
    if parsed.lacks_ports {
        guess_ports(parsed);
        parsed.lookup_ports();
    } else if parsed.transport.fragment == FragmentKind::First {
        store_ports(parsed)?;
    }
    Ok(())
}

#[inline(never)]
fn guess_ports(parsed: &Parsed) {
    let mut key = FragmentKey::of(&parsed.key, LATEST_FLOW);
    let guessed = Fragment {
        flags: FRAGMENT_GUESSED,
        ..ports_of(&key).unwrap_or(Fragment::new_zeroed())
    };
    key.identification = parsed.transport.identification;
    // Another CPU may have seen the first fragment meanwhile.
    let _is_guessed: bool = insert_ports_if_absent(&key, &guessed);
}

#[inline(never)]
fn store_ports(parsed: &Parsed) -> Result<(), Reason> {
    let ports = if parsed.icmp == Icmp::Query {
        Fragment::new_zeroed()
    } else {
        Fragment::of(&parsed.key)
    };
    let mut key = parsed.fragment_key();
    let mut earlier = Fragment::new_zeroed();
    if !insert_ports_if_absent(&key, &ports) {
        earlier = ports_of(&key).unwrap_or(earlier);
        insert_ports(&key, &ports);
    }
    key.identification = LATEST_FLOW;
    insert_ports(&key, &ports);
    if earlier.flags == FRAGMENT_GUESSED
        && new_source(&parsed.key, earlier) != new_source(&parsed.key, ports)
    {
        return Err(Reason::UnknownFragment);
    }
    Ok(())
}

/// A hash of the source address that NAT gives a packet with the addresses of `key` and these ports; 0 without NAT.
#[inline(never)]
fn new_source(key: &FlowKey, ports: Fragment) -> u64 {
    let key = FlowKey {
        source_port: ports.source_port,
        destination_port: ports.destination_port,
        ..*key
    };
    match lookup(&key) {
        Some(entry) if entry.flow().kind == FLOW_REVERSE => {
            let [high, low] = entry.flow().server_address.words;
            mixed(mixed(1, high), low)
        }
        _ => 0,
    }
}
