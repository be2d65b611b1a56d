//! Fragments that may belong to a task's answer. Only the first one has the ports, and a program cannot hold the others
//! back. So those that overtake it get the ports of the latest flow between their addresses. Any flow that gives them
//! the right source will do. Otherwise the packet is lost, and its first fragment is dropped so that this is counted.

use overlay_common::{
    flow::{FLOW_REVERSE, FRAGMENT_GUESSED, Fragment, LATEST_FLOW},
    reason::Reason,
    service::mixed,
};
use overlay_ebpf::packet::{
    copy::copy,
    flow as keys, transport,
    transport::{FragmentKind, Icmp},
};

use crate::{
    map::{
        flow::find,
        fragment::{ports_of, remember_new_ports, remember_ports},
        work::Work,
    },
    program::TcFrame,
};

const NO_PORTS: Fragment = Fragment {
    source_port: [0; 2],
    destination_port: [0; 2],
    flags: 0,
};

/// Makes the answers `work.reverse_key` of a new flow the latest between their addresses.
#[inline(always)]
pub(in crate::program) fn expect(work: &mut Work) {
    let (answers, key) = (&work.reverse_key, &mut work.fragment);
    copy(&answers.source, &mut key.source);
    copy(&answers.destination, &mut key.destination);
    (key.scope, key.identification) = (answers.scope, LATEST_FLOW);
    let latest = Fragment {
        source_port: answers.source_port,
        destination_port: answers.destination_port,
        flags: 0,
    };
    remember_ports(key, &latest);
}

/// Stores the ports for all fragments of a packet, answer or not: its identification may be that of an earlier one.
/// `work` has the network and the packet's family. Unreadable packets are left to the caller.
#[inline(never)]
pub(in crate::program) fn track(frame: &mut TcFrame, work: &mut Work) -> Result<(), Reason> {
    let Ok(Some(transport)) = transport::find(frame, work.packet.is_v4) else {
        return Ok(());
    };
    if !matches!(
        transport.fragment,
        FragmentKind::First | FragmentKind::Later
    ) {
        return Ok(());
    }
    work.transport = transport;
    work.fragment = keys::fragment_key(frame, work.vni, &work.transport)?;
    if work.transport.fragment == FragmentKind::First {
        return first(frame, work);
    }
    if ports_of(&work.fragment).is_none() {
        guess(work);
    }
    Ok(())
}

#[inline(always)]
fn guess(work: &mut Work) {
    work.fragment.identification = LATEST_FLOW;
    let guessed = Fragment {
        flags: FRAGMENT_GUESSED,
        ..ports_of(&work.fragment).unwrap_or(NO_PORTS)
    };
    work.fragment.identification = work.transport.identification;
    // Another processor may have seen the first fragment meanwhile.
    let _is_guessed: bool = remember_new_ports(&work.fragment, &guessed);
}

#[inline(always)]
fn first(frame: &TcFrame, work: &mut Work) -> Result<(), Reason> {
    let ports = match transport::ports(frame, &work.transport) {
        Ok(ports) if ports.icmp != Icmp::Query => keys::fragment(&ports),
        _ => NO_PORTS,
    };
    let mut earlier = NO_PORTS;
    if !remember_new_ports(&work.fragment, &ports) {
        earlier = ports_of(&work.fragment).unwrap_or(NO_PORTS);
        remember_ports(&work.fragment, &ports);
    }
    work.fragment.identification = LATEST_FLOW;
    remember_ports(&work.fragment, &ports);
    if earlier.flags == FRAGMENT_GUESSED && new_source(earlier, work) != new_source(ports, work) {
        return Err(Reason::UnknownFragment);
    }
    Ok(())
}

/// A hash of the source that the packet `work.fragment` gets if it has these ports; 0: it keeps its own.
#[inline(always)]
fn new_source(ports: Fragment, work: &mut Work) -> u64 {
    let (packet, key) = (&work.fragment, &mut work.key);
    copy(&packet.source, &mut key.source);
    copy(&packet.destination, &mut key.destination);
    key.scope = packet.scope;
    (key.source_port, key.destination_port) = (ports.source_port, ports.destination_port);
    match find(key) {
        Some(found) if found.flow().kind == FLOW_REVERSE => {
            let [high, low] = found.flow().address.words;
            mixed(mixed(1, high), low)
        }
        _ => 0,
    }
}
