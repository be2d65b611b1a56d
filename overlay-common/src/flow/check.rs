//! When the host's rules see a packet of a connection again. An entry has the second of the last one that they let pass, in
//! the upper half of [`Flow::flags`].

use super::Flow;

/// The longest time for which the programs carry a connection alone, seconds.
pub const INTERVAL: u32 = 3;

/// Indices of `OUTSIDE_TIME`. The second in which the host's `IPsec` policies last changed:
pub const CHANGED: u32 = 0;
/// The second from which on no agent keeps the ports of idle connections. The kernel then carries new ones itself.
pub const UNATTENDED: u32 = 1;

/// Whether the host has let no packet pass since the second `changed`.
#[inline(always)]
pub const fn is_outdated(flow: &Flow, now: u32, changed: u32) -> bool {
    age(flow, now) >= now.wrapping_sub(changed)
}

/// Seconds since the last check. Four bits repeat after 16 s, but not without a pause or a packet that was due.
#[inline(always)]
const fn age(flow: &Flow, now: u32) -> u32 {
    now.wrapping_sub((flow.flags >> 4) as u32) % 16
}

/// Whether the host must see this packet.
#[inline(always)]
pub const fn is_due(flow: &Flow, now: u32) -> bool {
    age(flow, now) >= INTERVAL || now >= flow.seen + INTERVAL
}

/// The flags after the host has let a packet pass.
#[inline(always)]
pub const fn passed(flags: u8, now: u32) -> u8 {
    flags & 0xf | (now as u8) << 4
}

/// The flags while every packet is due.
#[inline(always)]
pub const fn pending(flags: u8, now: u32) -> u8 {
    passed(flags, now.wrapping_sub(INTERVAL))
}

#[cfg(test)]
mod tests {
    use zerocopy::FromZeros as _;

    use super::*;

    #[test]
    fn only_a_check_in_a_later_second_follows_a_change() {
        let mut flow = Flow::new_zeroed();
        flow.flags = passed(0, 100);

        for now in [101, 102] {
            let outdated = [0, 99, 100, 101].map(|changed| is_outdated(&flow, now, changed));
            assert_eq!(outdated, [false, false, true, true]);
        }
    }

    #[test]
    fn a_refused_connection_stays_due_whatever_its_pauses() {
        for pause in 1..40 {
            let mut flow = Flow::new_zeroed();
            (flow.flags, flow.seen) = (passed(0xf, 100), 100);
            for now in (100..200).step_by(pause) {
                assert_eq!(is_due(&flow, now), now >= 100 + INTERVAL, "{pause} {now}");
                if is_due(&flow, now) {
                    flow.flags = pending(flow.flags, now);
                }
                flow.seen = now;
            }
            assert_eq!(flow.flags & 0xf, 0xf);
        }
    }
}
