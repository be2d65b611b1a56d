//! What `overlay status` says of lanes, and connections that are busy enough to get one.

use std::{
    io::{Read as _, Write as _},
    net::TcpStream,
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, anyhow, ensure};

use crate::{Host, eventually, setting};

/// The reason that `overlay status` gives for a path on which nothing keeps connections from lanes.
pub const DIRECT: &str = "busy connections get lanes";

/// Bytes after which a connection has its lane, also on a busy machine.
pub const BUSY: usize = 8 << 20;

/// Whether `OVERLAY_DIRECT_ROUTING=1` gives the option to every network that can have it.
pub(crate) fn is_everywhere() -> bool {
    setting::number("OVERLAY_DIRECT_ROUTING", 0) != 0
}

/// Waits until all paths to a peer have this reason.
#[track_caller]
pub fn await_reason(host: &Host, peer: &str, reason: &str) {
    let what = format!("from {} to {peer}: {reason}", host.name());
    eventually(Duration::from_secs(30), what, || {
        let status = host.status().unwrap_or_default();
        let paths = status["direct_routing"].as_array().into_iter().flatten();
        let paths = paths.filter(|it| it["node"] == peer);
        let reasons: Vec<_> = paths.map(|it| it["reason"].to_string()).collect();
        !reasons.is_empty() && reasons.iter().all(|it| it.contains(reason))
    });
}

/// A number of a host's lanes, summed over its peers: `open`, `opened`, `stalls` or `pause_s`.
pub fn count(host: &Host, key: &str) -> Result<u64> {
    let status = host.status()?;
    let peers = status["lanes"].as_array().into_iter().flatten();
    Ok(peers.filter_map(|it| it[key].as_u64()).sum())
}

/// Sends `length` bytes from one end of a connection to the other, and compares them. `midway` runs when half of them have arrived.
pub fn carry(
    mut from: &TcpStream,
    mut to: &TcpStream,
    length: usize,
    midway: impl FnOnce(),
) -> Result<()> {
    // Its length is a prime, so that bytes in a wrong place differ.
    let block: Vec<u8> = (0..262_139_u32)
        .map(|at| (at.wrapping_mul(0x9e37_79b1) >> 24) as u8)
        .collect();
    let parts = || {
        (0..length)
            .step_by(block.len())
            .map(|at| &block[..block.len().min(length - at)])
    };
    from.set_write_timeout(to.read_timeout()?)?;
    thread::scope(|scope| {
        let sending = scope.spawn(move || parts().try_for_each(|part| from.write_all(part)));
        let (mut room, mut arrived, mut midway) = (vec![0; block.len()], 0, Some(midway));
        for part in parts() {
            let room = &mut room[..part.len()];
            to.read_exact(room)
                .with_context(|| format!("after {arrived} of {length} bytes"))?;
            ensure!(
                room == part,
                "other bytes arrived than were sent, after {arrived}"
            );
            arrived += part.len();
            if let Some(midway) = midway.take_if(|_| arrived >= length / 2) {
                midway();
            }
        }
        Ok(sending
            .join()
            .map_err(|_panic| anyhow!("BUG: a sender panicked"))??)
    })
}
