//! Whether a peer gets lanes: those that fail are tried ever more rarely.

use overlay_common::lane::{History, SECOND, Watch};

const MINUTE: u64 = 60 * SECOND;
const HOUR: u64 = 60 * MINUTE;

/// Only the GSO packets whose data passes a multiple of 2¹⁸ in the sequence numbers are counted, so that the flow cache can serve the others.
const SAMPLE_BITS: u32 = 18;

/// A connection is busy with this many of them, which is after 512 to 768 KiB. A lane costs about as much as one such packet in the tunnel.
const BUSY: u16 = 3;

/// So many offers may be under way. Each further one that gets no answer doubles the time to the next, up to five minutes.
const AT_ONCE: u32 = 8;
const FIRST_WAIT: u64 = SECOND / 100;
const MAX_DOUBLINGS: u32 = 15;

/// Lanes that have carried 2²⁸ bytes have saved about the time that a stall costs.
const CREDIT_BITS: u32 = 28;

/// Strikes are forgotten this long after the last one.
const MEMORY: u64 = 24 * HOUR;

/// Whether a GSO packet counts for [`is_busy`].
#[inline(always)]
pub fn is_sample(sequence: u32, bytes: u32) -> bool {
    (sequence ^ sequence.wrapping_add(bytes)) >> SAMPLE_BITS != 0
}

/// Counts a sample of the connection with this hash. True if that is due for an offer.
#[inline(always)]
pub fn is_busy(watch: &mut Watch, hash: u32) -> bool {
    let load = watch.load * u16::from(watch.sender == hash as u16) + 1;
    watch.sender = hash as u16;
    watch.load = if load < BUSY { load } else { 0 };
    load >= BUSY
}

#[inline(always)]
pub fn may_offer(history: &History, now: u64) -> bool {
    let doublings = history.unanswered.checked_sub(AT_ONCE);
    let wait = doublings.map_or(0, |it| FIRST_WAIT << it.min(MAX_DOUBLINGS));
    !history.is_paused(now) && now >= history.offered + wait
}

#[inline(always)]
pub(super) fn note_offer(history: &mut History, now: u64) {
    history.offered = now;
    history.offers += 1;
    history.unanswered = history.unanswered.saturating_add(1);
}

/// The peer has no room for a lane, which says nothing about the path.
#[inline(always)]
pub fn note_decline(history: &mut History) {
    history.unanswered = history.unanswered.saturating_sub(1);
}

#[inline(always)]
pub(super) fn note_lane(history: &mut History) {
    history.lanes += 1;
    history.unanswered = 0;
}

/// The peer has acknowledged the sequence numbers from one to the other.
#[inline(always)]
pub(super) fn note_progress(history: &mut History, from: u32, to: u32) {
    if (from ^ to) >> CREDIT_BITS != 0 {
        history.strikes = history.strikes.saturating_sub(1);
    }
}

/// A lost packet can look like a broken lane, so the first two strikes pause nothing. A path that always breaks lanes gets four in
/// the first hour, of a fifth of a second each.
#[inline(always)]
pub(super) fn note_stall(history: &mut History, opened: u64, now: u64) {
    history.stalls += 1;
    // One event, such as a firewall's restart, stalls all open lanes.
    if opened <= history.struck {
        return;
    }
    let earlier = history.strikes * u32::from(now < history.struck + MEMORY);
    (history.strikes, history.struck) = ((earlier + 1).min(7), now);
    history.paused_until = now
        + match history.strikes {
            0..=2 => 0,
            3 => MINUTE,
            strikes => HOUR << (strikes - 4),
        };
}
