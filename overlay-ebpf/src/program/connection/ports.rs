//! Gives a client another port if its task could not tell two of its connections apart: the client may use the task through
//! two nodes or services, and directly. Ended connections count too, because the task's kernel remembers them.

use overlay_common::flow::{FLOW_DIRECT, FLOW_FORWARD};
use overlay_ebpf::packet::flow::{hash, spare_port};

use super::table;
use crate::map::{
    flow::find,
    service::ATTEMPTS,
    work::{Work, barrier},
};

/// Sets the client's port of the new flow in `work`, and `work.reverse_key`. False if every port that was tried is taken.
#[inline(never)]
pub(in crate::program) fn choose(work: &mut Work) -> bool {
    let hash = hash(&work.key);
    let mut attempt = 0;
    // The loop ends with its condition: Linux 6.1 refuses a loop that jumps back without one.
    while attempt < ATTEMPTS {
        if is_free(work) {
            return true;
        }
        work.flow.partner_port = spare_port(hash.rotate_left(attempt * 8));
        work.reverse_key.destination_port = work.flow.partner_port;
        attempt += 1;
    }
    end_direct(work) && take(work)
}

/// Removes the client's direct connection from the same port, unless that is established. It would get the answers.
#[inline(never)]
fn end_direct(work: &mut Work) -> bool {
    work.other_key.set_opposite(&work.reverse_key);
    find(&work.other_key).is_none_or(|found| {
        found.flow().kind != FLOW_DIRECT || table::end_direct(found, &work.other_key)
    })
}

#[inline(never)]
fn is_free(work: &mut Work) -> bool {
    barrier();
    if find(&work.reverse_key).is_some() {
        return false;
    }
    work.other_key.set_opposite(&work.reverse_key);
    find(&work.other_key).is_none_or(|found| found.flow().kind != FLOW_DIRECT)
}

/// Takes the answers `work.reverse_key` from another flow, unless that is established.
#[inline(never)]
pub(in crate::program) fn take(work: &Work) -> bool {
    let Some(found) = find(&work.reverse_key) else {
        return true;
    };
    let is_taken = found.flow().kind == FLOW_FORWARD
        || !table::standing(found, &work.reverse_key).is_transient();
    if !is_taken {
        table::forget(found, &work.reverse_key);
    }
    !is_taken
}
