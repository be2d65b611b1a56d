//! Logs the fate of each packet, in the object of `cargo xtask build-ebpf --log`.

use aya_log_ebpf::info;
use overlay_common::{
    event::Hook,
    reason::{REASON_CAPACITY, Reason},
    walk::{WALK_CAPACITY, Walk},
};
use overlay_ebpf::decision::verdict::Verdict;

/// Padded with spaces: the loader cannot relocate a table of pointers, and the verifier needs a fixed length.
type Label = [u8; 24];

const fn padded(label: &str) -> Label {
    let mut padded = [b' '; _];
    padded
        .split_at_mut(label.len())
        .0
        .copy_from_slice(label.as_bytes());
    padded
}

/// A table of labels, by number.
macro_rules! labels {
    ($all:expr) => {{
        let (mut labels, mut place) = ([padded("-"); _], 0);
        while place < $all.len() {
            labels[$all[place] as usize] = padded($all[place].label());
            place += 1;
        }
        labels
    }};
}

static REASONS: [Label; REASON_CAPACITY as usize] = labels!(Reason::ALL);
static WALKS: [Label; WALK_CAPACITY as usize] = labels!(Walk::ALL);
static HOOKS: [Label; 16] = {
    let (mut labels, mut number) = ([padded("-"); _], 0);
    while number < labels.len() {
        labels[number] = padded(Hook::label(number as u32));
        number += 1;
    }
    labels
};

#[inline(always)]
#[expect(unsafe_code, reason = "the verifier cannot follow the check")]
fn text<const N: usize>(labels: &[Label; N], number: u64) -> &str {
    let label = &labels[crate::map::state::opaque(number) as usize % N];
    // SAFETY: a whole `str`, and spaces.
    unsafe { str::from_utf8_unchecked(label) }
}

#[inline(never)]
pub(crate) fn drop(hook: Hook, reason: Reason, length: u32) {
    let (hook, reason) = (text(&HOOKS, hook as u64), text(&REASONS, reason as u64));
    info!((), "{}dropped {}length={}", hook, reason, length);
}

/// Packets that are not counted, such as the host's own, have no line.
#[inline(always)]
pub(crate) fn verdict(hook: Hook, verdict: &Verdict, length: u32) {
    if let Some(walk) = verdict.walk {
        passed(hook, walk, verdict.ifindex, length);
    }
}

#[inline(never)]
fn passed(hook: Hook, walk: Walk, ifindex: u32, length: u32) {
    let (hook, walk) = (text(&HOOKS, hook as u64), text(&WALKS, walk as u64));
    info!(
        (),
        "{}passed  {}length={} to_ifindex={}", hook, walk, length, ifindex
    );
}
