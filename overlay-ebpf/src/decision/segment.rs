//! The size of TCP segments at which a write of 128 KiB leaves in three GSO packets. That is the size of iperf3's writes, and of `cat`'s.
//!
//! The kernel fills two packets with whole segments. If the rest exceeds one segment, its last part waits, and makes a fourth packet.

const WRITE: u32 = 128 << 10;

/// The most payload of a GSO packet, bytes: the kernel keeps `MAX_TCP_HEADER` and one more.
const GSO_PAYLOAD: u32 = (64 << 10) - 321;

/// Bytes of the MSS that timestamps take.
const TIMESTAMPS: u32 = 12;

/// Segments shrink by at most one part in this many.
const MAX_LOSS: u32 = 60;

/// The MSS to announce instead, if a slightly smaller one splits such a write evenly.
#[inline(always)]
pub fn even_mss(announced: u16) -> Option<u16> {
    let size = u32::from(announced).checked_sub(TIMESTAMPS)?;
    let count = GSO_PAYLOAD.checked_div(size)?;
    let smaller = GSO_PAYLOAD / (count + 1);
    let is_even = |size: u32, count: u32| (2 * count + 1) * size >= WRITE;
    let is_better = !is_even(size, count) && is_even(smaller, count + 1);
    (is_better && (size - smaller) * MAX_LOSS <= size).then_some((smaller + TIMESTAMPS) as u16)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_uneven_sizes_change() {
        // The MTUs 1450, 1500 and 8950, each with IPv4 and IPv6.
        let sizes = [1410, 1390, 1460, 1440, 8910, 8890].map(even_mss);

        assert_eq!(
            sizes,
            [Some(1399), Some(1370), None, Some(1429), None, None]
        );
    }

    #[test]
    fn no_size_grows_or_changes_twice_or_loses_much() {
        for (old, new) in (0..=u16::MAX).filter_map(|mss| Some((mss, even_mss(mss)?))) {
            assert!(new < old && old - new <= old / 50, "{old} to {new}");
            assert_eq!(even_mss(new), None, "{old}");
        }
    }
}
