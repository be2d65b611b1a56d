//! Takes over the connections of an earlier generation of maps. Up to 0.2.0, new flows had a table of their own, and
//! endpoints with a policy had two more.

use std::{cmp::Reverse, collections::HashMap};

use overlay_common::{
    abi::map,
    flow::{
        Flow, FlowKey,
        progress::{FINISHED, OPEN, STARTED},
    },
    interface::Interface,
    policy::{
        SESSION_EXEMPT, SESSION_INBOUND, SESSION_KNOWN, SESSION_UNLOGGED, Session, SessionKey,
    },
};

use super::{super::maps::visit, Error, Flows, Pins, Write, expiry::connections, sessions::direct};

/// Flags of a [`Session`].
const ANSWERED: u32 = 8;
const CLOSING: u32 = 16;

/// Those of these maps that a generation has.
fn present(pins: &Pins, names: [&'static str; 2]) -> impl Iterator<Item = &'static str> {
    names.into_iter().filter(|name| pins.map(name).exists())
}

/// Copies connections whole, the established and the recent ones first. Returns how many established ones do not fit.
pub(in crate::bpf) fn copy_flows(from: &Pins, to: &Pins, capacity: u32) -> Result<usize, Error> {
    let mut entries: Vec<(FlowKey, Flow)> = Vec::new();
    for name in present(from, [map::FLOW, map::FLOW_NEW]) {
        visit(from, name, |key, flow| entries.push((key, flow)))?;
    }
    let mut all = connections(&entries);
    all.sort_unstable_by_key(|it| (it.conn_state().is_evictable(), Reverse(it.seen())));
    let (mut flows, mut left_out) = (Flows::open(to)?, 0);
    // New connections need room, too.
    let mut room = (capacity - capacity / 8) as usize;
    for connection in all {
        let mut is_copied = room >= connection.entries().count();
        for (key, flow) in connection.entries() {
            is_copied = is_copied && flows.put(key, flow, Write::OnlyNew)?;
            room -= usize::from(is_copied);
        }
        left_out += usize::from(!is_copied && !connection.conn_state().is_evictable());
    }
    Ok(left_out)
}

/// Writes the sessions of 0.2.0 into the entries of their connections, in whichever table these are.
pub(in crate::bpf) fn copy_sessions(from: &Pins, to: &Pins) -> Result<(), Error> {
    let mut sessions: Vec<(SessionKey, Session)> = Vec::new();
    for name in present(from, map::SESSIONS) {
        visit(from, name, |key, session| sessions.push((key, session)))?;
    }
    if sessions.is_empty() {
        return Ok(());
    }
    let mut interfaces: HashMap<u32, Interface> = HashMap::new();
    visit(from, map::INTERFACE, |ifindex, interface| {
        interfaces.insert(ifindex, interface);
    })?;
    let mut flows = Flows::open(to)?;
    flows.expect()?;
    let earlier = present(from, [map::FLOW, map::FLOW_NEW]).map(|name| Flows::named(from, name));
    let mut earlier = earlier.collect::<Result<Vec<_>, _>>()?;
    for (key, session) in sessions {
        let converted = interfaces
            .get(&key.ifindex)
            .and_then(|it| convert(&key, session, it));
        let Some((key, flow)) = converted else {
            continue;
        };
        let mut has_entry = flows.set_session(&key, flow.session)?;
        for table in &mut earlier {
            has_entry |= table.set_session(&key, flow.session)?;
        }
        if !has_entry {
            flows.put(&key, &flow, Write::OnlyNew)?;
        }
    }
    Ok(())
}

/// `None` for the fragments of a packet.
pub(super) fn convert(
    key: &SessionKey,
    session: Session,
    interface: &Interface,
) -> Option<(FlowKey, Flow)> {
    let protocol = u8::try_from(key.protocol).ok()?;
    let flow_key = FlowKey {
        source: key.own,
        destination: key.peer,
        scope: if [interface.ipv4, interface.ipv6].contains(&key.own) {
            FlowKey::scope(interface.vni, protocol)
        } else {
            FlowKey::interface_scope(key.ifindex, protocol)
        },
        source_port: key.own_port,
        destination_port: key.peer_port,
    };
    let flags = session.flags as u8 & (SESSION_INBOUND | SESSION_EXEMPT | SESSION_UNLOGGED);
    let progress = if session.flags & ANSWERED == 0 {
        STARTED
    } else {
        OPEN
    };
    let mut flow = direct(key.ifindex, flags | SESSION_KNOWN, (progress, session.seen));
    if session.flags & CLOSING != 0 {
        // It does not say which side has closed, or whether both have.
        flow.state = OPEN << 4 | FINISHED;
    }
    Some((flow_key, flow))
}
