//! Takes over the connections of an earlier generation of maps.

use std::cmp::Reverse;

use super::{Error, Flows, Pins, Write, expiry::connections};

/// Copies connections whole, the established and the recent ones first. Returns how many established ones do not fit.
pub(in crate::bpf) fn copy_flows(from: &Pins, to: &Pins, capacity: u32) -> Result<usize, Error> {
    let entries = Flows::open(from)?.entries()?;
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
