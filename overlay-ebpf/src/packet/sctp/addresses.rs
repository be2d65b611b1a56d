//! The address lists of packets that begin an association (RFC 9260, 3.3.2 and 3.3.3). The other end tries these
//! addresses at once, and a host there that does not know the association aborts it.

use overlay_common::reason::Reason;

use super::{HEADER, INIT, INIT_ACK};
use crate::packet::{
    frame::{Bytes, Copied, Frame},
    transport::{FragmentKind, Transport},
};

/// Offset of the parameters in a chunk that begins an association.
const PARAMETERS: u32 = 20;

/// The most parameters that are read. Most packets have fewer than ten.
const MAX_PARAMETERS: u64 = 32;

/// The padding parameter (RFC 4820). Its two highest bits tell receivers that do not know it to skip it.
const PADDING: [u8; 2] = [0x80, 5];

/// The list of address parameters in a packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Addresses {
    /// Offset of the first parameter in the frame.
    pub at: u32,
    length: u16,
}

impl Addresses {
    /// The list of a packet that begins an association; `None` for every other packet.
    #[inline(always)]
    pub fn of<B: Bytes>(frame: &Frame<B>, transport: &Transport) -> Result<Option<Self>, Reason> {
        if transport.fragment != FragmentKind::Whole {
            return Ok(None);
        }
        let chunk = transport.at + HEADER;
        let Copied([kind, _flags, high, low]) = frame.0.copy::<4>(chunk)?;
        if !matches!(kind, INIT | INIT_ACK) {
            return Ok(None);
        }
        let mut parameters = Parameters {
            at: u64::from(chunk + PARAMETERS),
            end: u64::from(chunk) + u64::from(u16::from_be_bytes([high, low])),
            read: 0,
        };
        // Two loops: in a single one the verifier would check each round for every state of the search.
        if !parameters.skip(frame, false) {
            return Ok(None);
        }
        let at = parameters.at;
        parameters.skip(frame, true);
        Ok(Some(Self {
            at: at as u32,
            length: (parameters.at - at) as u16,
        }))
    }

    /// The first four bytes of the list that turn all of it into one padding parameter.
    #[inline(always)]
    pub fn as_padding(self) -> [[u8; 2]; 2] {
        [PADDING, self.length.to_be_bytes()]
    }
}

/// The parameters of a chunk that are still to be read. Whole words, which the verifier can track directly.
struct Parameters {
    at: u64,
    end: u64,
    read: u64,
}

impl Parameters {
    /// Skips parameters that are addresses, or those that are not. Returns whether it found one of the other kind.
    #[inline(always)]
    fn skip<B: Bytes>(&mut self, frame: &Frame<B>, addresses: bool) -> bool {
        while self.read < MAX_PARAMETERS && self.at < self.end {
            let Ok(Copied(start)) = frame.0.copy::<4>(self.at as u32) else {
                return false;
            };
            if is_address(start) != addresses {
                return true;
            }
            self.read += 1;
            let [_, _, high, low] = start;
            let length = u64::from(u16::from_be_bytes([high, low]));
            if length < 4 {
                return false;
            }
            self.at += (length + 3) & !3;
        }
        false
    }
}

/// Whether a parameter that starts so is an address. Compared as words, which are two branches and not seven.
#[inline(always)]
fn is_address(start: [u8; 4]) -> bool {
    const V4: u32 = u32::from_be_bytes([0, 5, 0, 8]);
    const V6: u32 = u32::from_be_bytes([0, 6, 0, 20]);
    matches!(u32::from_be_bytes(start), V4 | V6)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::packet::header::PROTOCOL_SCTP;

    const V4: [u8; 8] = [0, 5, 0, 8, 10, 0, 0, 1];
    const COOKIE: [u8; 8] = [0, 7, 0, 7, 1, 2, 3, 0];

    /// A packet without anything before the SCTP header, with this chunk.
    fn found(kind: u8, parameters: &[u8]) -> Option<Addresses> {
        let length = (20 + parameters.len() as u16).to_be_bytes();
        let mut packet = vec![0; 12];
        packet.extend([kind, 0, length[0], length[1]]);
        packet.extend([7; 16]);
        packet.extend(parameters);
        read(&packet)
    }

    fn read(packet: &[u8]) -> Option<Addresses> {
        let transport = Transport {
            at: 0,
            identification: [0; 4],
            protocol: PROTOCOL_SCTP,
            fragment: FragmentKind::Whole,
            is_v4: true,
        };
        Addresses::of(&Frame(packet), &transport).ok().flatten()
    }

    #[test]
    fn addresses_are_found_before_others_and_behind_them() {
        let v6 = [&[0, 6, 0, 20][..], &[1; 16]].concat();
        let addresses = [&V4[..], &v6, &V4].concat();
        let first = [&addresses[..], &COOKIE].concat();
        let last = [&COOKIE[..], &addresses].concat();

        for kind in [1, 2] {
            for (parameters, at) in [(&first, 32), (&last, 40)] {
                let found = found(kind, parameters).expect("addresses");
                assert_eq!(found.at, at);
                assert_eq!(found.as_padding(), [[0x80, 5], [0, 36]]);
            }
        }
        for kind in [0, 3, 10] {
            assert_eq!(found(kind, &first), None);
        }
        assert_eq!(found(1, &COOKIE), None);
    }

    #[test]
    fn a_parameter_that_cannot_be_ends_the_search() {
        let wrong = [&[0, 7, 0, 3][..], &V4].concat();

        assert_eq!(found(1, &wrong), None);
    }

    proptest! {
        #[test]
        fn no_bytes_break_the_reading(mut packet in prop::collection::vec(any::<u8>(), 13..200)) {
            packet[12] = 1;

            if let Some(found) = read(&packet) {
                prop_assert!((found.at as usize) < packet.len());
            }
        }
    }
}
