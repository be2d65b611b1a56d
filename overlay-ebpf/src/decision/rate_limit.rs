//! Limits how many errors, resets and aborts the programs send (RFC 4443, 2.4 f; RFC 1812, 4.3.2.8). Otherwise a flood of
//! packets with forged senders would be reflected one for one. Broadcasts and membership reports are limited alike.

/// Nanoseconds for which one response counts: a thousand per second, as in the kernel (`icmp_msgs_per_sec`).
const INTERVAL: u64 = 1_000_000;
/// The most responses at once, as in the kernel (`icmp_msgs_burst`).
const BURST: u64 = 50;

/// The most broadcasts at once.
const BROADCAST_BURST: u64 = 1000;

/// Kinds of responses, each with limits of its own.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Limited {
    Reset = 0,
    /// An ICMP "destination unreachable", or an abort of SCTP.
    Unreachable = 1,
    /// An ICMP error with the MTU of a path.
    TooBig = 2,
    TimeExceeded = 3,
    /// A note to the agent about a membership report.
    Membership = 4,
    /// The copies of a broadcast.
    Broadcast = 5,
}

/// Devices are told apart by this many of their index's lowest values.
const DEVICES: u32 = 256;
pub const BUDGETS: u32 = 6 * DEVICES;

/// The number of the budget for responses to packets from a device. So neither a flood from outside nor another
/// container uses up a container's budget.
#[inline(always)]
pub fn number(kind: Limited, ifindex: u32) -> u32 {
    kind as u32 * DEVICES + ifindex % DEVICES
}

/// Takes one response from the budget `number`, which is the time until which it is used up. Returns its new value, or `None` if
/// there is no response left. Times are in nanoseconds.
#[inline(always)]
pub fn take(number: u32, used: u64, now: u64) -> Option<u64> {
    let is_broadcast = number / DEVICES == Limited::Broadcast as u32;
    let burst = if is_broadcast { BROADCAST_BURST } else { BURST };
    let full = now.saturating_sub((burst - 1) * INTERVAL);
    let used = if used > full { used } else { full };
    if used > now {
        None
    } else {
        Some(used + INTERVAL)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `tries` responses are sent at `now`.
    fn sent(used: &mut u64, now: u64, tries: u64) -> u64 {
        let taken = (0..tries).filter(|_| match take(0, *used, now) {
            Some(next) => {
                *used = next;
                true
            }
            None => false,
        });
        taken.count() as u64
    }

    #[test]
    fn a_burst_is_answered_and_then_a_thousand_per_second() {
        let (mut used, start) = (0, 1_000_000_000_000);

        assert_eq!(sent(&mut used, start, 1000), 50);
        assert_eq!(sent(&mut used, start, 1000), 0);
        assert_eq!(sent(&mut used, start + 4 * INTERVAL, 1000), 4);
        let steps = (1..=250).map(|step| start + (4 + step * 4) * INTERVAL);
        let second: u64 = steps.map(|now| sent(&mut used, now, 100)).sum();
        assert_eq!(second, 1000);
        assert_eq!(sent(&mut used, start + 3000 * INTERVAL, 1000), 50);
    }

    #[test]
    fn every_kind_and_device_has_its_own_budget() {
        let kinds = [
            Limited::Reset,
            Limited::Unreachable,
            Limited::TooBig,
            Limited::TimeExceeded,
        ];
        let all = kinds.map(|kind| [2, 3, 300].map(|ifindex| number(kind, ifindex)));
        let mut numbers = all.concat();
        numbers.sort_unstable();
        numbers.dedup();

        assert_eq!(numbers.len(), 12);
        assert!(numbers.iter().all(|number| *number < BUDGETS));
    }
}
