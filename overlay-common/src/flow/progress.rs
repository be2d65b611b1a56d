//! How far each direction of a connection has come, and what follows from both. The numbers are an ABI.

/// Nothing was sent, or one packet that begins nothing. 0 means the same.
pub const SILENT: u8 = 1;
pub const OPEN: u8 = 2;
/// Only a SYN was sent, or datagrams for less than [`LASTING`].
pub const STARTED: u8 = 4;
pub const FINISHED: u8 = 5;
pub const RESET: u8 = 6;

/// Seconds after which datagrams are more than a request and its reply.
pub const LASTING: u32 = 2;

const TCP: u8 = 6;
const SCTP: u8 = 132;

const FIN: u8 = 1;
const SYN: u8 = 2;
const RST: u8 = 4;

/// What a connection is, by both directions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum ConnState {
    Opening,
    Established,
    HalfClosed,
    Ended,
}

impl ConnState {
    /// Whether a new connection may evict this one.
    #[inline(always)]
    pub const fn is_evictable(self) -> bool {
        matches!(self, Self::Opening | Self::Ended)
    }
}

/// The progress of a direction after a packet with these TCP flags, `age` seconds after the connection's first.
#[inline(always)]
pub const fn advance(progress: u8, protocol: u8, flags: u8, age: u32) -> u8 {
    if protocol != TCP {
        let lasts = progress == OPEN || progress == STARTED && (age >= LASTING || protocol == SCTP);
        return if lasts { OPEN } else { STARTED };
    }
    if flags & RST != 0 {
        RESET
    } else if flags & SYN != 0 {
        STARTED
    } else if flags & FIN != 0 || progress == FINISHED {
        FINISHED
    } else {
        // Also after a reset, which then was not the sender's own.
        OPEN
    }
}

/// The progress of the direction whose packet makes the entry. One segment from the middle of a connection proves nothing.
#[inline(always)]
pub const fn first(protocol: u8, flags: u8) -> u8 {
    match advance(SILENT, protocol, flags, 0) {
        OPEN => SILENT,
        progress => progress,
    }
}

/// Whether both directions of a [state](super::Flow::state) have done nothing but to begin, and `progress` is the same.
#[inline(always)]
pub const fn are_opening(state: u8, progress: u8) -> bool {
    let all = 1_u32 << (state & 0xf) | 1 << (state >> 4) | 1 << (progress & 0xf);
    all & !(1 | 1 << SILENT | 1 << STARTED) == 0
}

#[inline(always)]
pub const fn conn_state(one: u8, other: u8) -> ConnState {
    // A set of both, so that their order makes no branches.
    let both = 1_u32 << (one & 0xf) | 1 << (other & 0xf);
    let is_unanswered_end = both & 1 << FINISHED != 0 && both & (1 << OPEN | 1 << STARTED) == 0;
    if both & 1 << RESET != 0 || is_unanswered_end {
        ConnState::Ended
    } else if both & 1 << FINISHED != 0 {
        ConnState::HalfClosed
    } else if both & 1 << OPEN != 0 {
        ConnState::Established
    } else {
        ConnState::Opening
    }
}

/// Whether a SYN in the direction `own` begins another connection. Otherwise it is repeated, or the server must answer it.
#[inline(always)]
pub const fn is_over(own: u8, other: u8) -> bool {
    matches!(conn_state(own, other), ConnState::Ended) || own != STARTED && other <= SILENT
}

#[cfg(test)]
mod tests {
    use super::*;

    const ACK: u8 = 16;

    /// The standing after packets of the client (`true`) and the server.
    fn after(protocol: u8, packets: &[(bool, u8, u32)]) -> ConnState {
        let mut both = [SILENT, first(protocol, packets[0].1)];
        for &(is_client, flags, age) in &packets[1..] {
            let own = &mut both[usize::from(is_client)];
            *own = advance(*own, protocol, flags, age);
        }
        conn_state(both[0], both[1])
    }

    #[test]
    fn tcp_lasts_from_the_handshake_until_both_sides_have_closed() {
        let life = [
            ((true, SYN, 0), ConnState::Opening),
            ((false, SYN | ACK, 0), ConnState::Opening),
            ((true, SYN, 9), ConnState::Opening),
            ((true, ACK, 9), ConnState::Established),
            ((true, FIN | ACK, 9), ConnState::HalfClosed),
            ((false, ACK, 9), ConnState::HalfClosed),
            ((true, ACK, 9), ConnState::HalfClosed),
            ((false, RST, 9), ConnState::Ended),
            ((false, ACK, 9), ConnState::HalfClosed),
            ((false, FIN | ACK, 9), ConnState::Ended),
            ((true, ACK, 9), ConnState::Ended),
        ];
        let packets = life.map(|(packet, _)| packet);
        for (count, (_, expected)) in (1..).zip(life) {
            assert_eq!(after(TCP, &packets[..count]), expected, "packet {count}");
        }
        for stray in [ACK, FIN | ACK, RST] {
            assert!(after(TCP, &[(true, stray, 0)]).is_evictable());
        }
    }

    #[test]
    fn datagrams_must_last_but_an_association_need_not() {
        let exchange = [
            (true, 0, 0),
            (false, 0, 0),
            (true, 0, 1),
            (false, 0, 1),
            (false, 0, 2),
        ];

        assert_eq!(after(17, &exchange[..4]), ConnState::Opening);
        assert_eq!(after(17, &exchange), ConnState::Established);
        assert_eq!(after(SCTP, &exchange[..3]), ConnState::Established);
    }

    #[test]
    fn a_syn_replaces_no_connection_that_lives() {
        for (own, other) in [
            (STARTED, SILENT),
            (STARTED, STARTED),
            (OPEN, OPEN),
            (FINISHED, OPEN),
        ] {
            assert!(!is_over(own, other), "{own} {other}");
        }
        for (own, other) in [(FINISHED, FINISHED), (OPEN, RESET), (OPEN, SILENT)] {
            assert!(is_over(own, other), "{own} {other}");
        }
    }
}
