//! The Internet checksum (RFC 1071): a ones' complement sum of 16-bit big-endian words.

use core::sync::atomic::{Ordering, compiler_fence};

use overlay_common::address::Address;

/// A running sum. It adds four bytes at once, in memory order, and folds the carry at the end (RFC 1071, 2(B) and 2(C)).
#[derive(Clone, Copy, Debug, Default)]
pub struct Checksum(u64);

impl Checksum {
    /// Adds an even number of bytes.
    #[inline(always)]
    #[must_use]
    pub fn over(mut self, bytes: &[u8]) -> Self {
        // Otherwise the compiler puts the words together from the single bytes that were just written.
        compiler_fence(Ordering::SeqCst);
        let (words, rest) = bytes.as_chunks();
        for word in words {
            self.0 += u64::from(u32::from_ne_bytes(*word));
        }
        if let Some(half) = rest.first_chunk() {
            self.0 += u64::from(u16::from_ne_bytes(*half));
        }
        self
    }

    /// Adds one word given in host byte order.
    #[inline(always)]
    #[must_use]
    pub fn add_word(mut self, word: u16) -> Self {
        self.0 += u64::from(word.to_be());
        self
    }

    /// The checksum, in host byte order: the complement of the folded sum.
    #[inline(always)]
    pub fn finish(self) -> u16 {
        let fold = |sum: u64| (sum & 0xffff) + (sum >> 16);
        u16::from_be(!(fold(fold(fold(self.0))) as u16))
    }
}

/// How much a sum changes when `old` becomes `new`, as the kernel's helpers take it: a ones' complement sum of words
/// in memory order (RFC 1071, 2(B): the byte order does not matter).
#[inline(always)]
pub fn difference(old: &Address, new: &Address) -> u32 {
    let halves = |word: u64| (word & 0xffff_ffff) + (word >> 32);
    let [old_first, old_second] = old.words;
    let [new_first, new_second] = new.words;
    let sum = halves(!old_first) + halves(!old_second) + halves(new_first) + halves(new_second);
    let once = (sum & 0xffff_ffff) + (sum >> 32);
    let twice = (once & 0xffff_ffff) + (once >> 32);
    twice as u32
}

/// A checksum after a word that it covers has changed (RFC 1624, equation 3). All are in memory order.
#[inline(always)]
pub fn corrected(checksum: [u8; 2], old: u32, new: u32) -> [u8; 2] {
    let fold = |word: u32| (word & 0xffff) + (word >> 16);
    let sum = u32::from(!u16::from_ne_bytes(checksum)) + fold(!old) + fold(new);
    (!(fold(fold(sum)) as u16)).to_ne_bytes()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_example_of_rfc_1071_gives_its_sum() {
        let sum = Checksum::default().over(&[0x00, 0x01, 0xf2, 0x03, 0xf4, 0xf5, 0xf6, 0xf7]);

        assert_eq!(sum.finish(), !0xddf2);
    }

    proptest! {
        #[test]
        fn it_is_the_sum_of_the_definition(
            words in prop::collection::vec(prop_oneof![Just(u16::MAX), any::<u16>()], 0..64),
        ) {
            let bytes: Vec<u8> = words.iter().flat_map(|word| word.to_be_bytes()).collect();
            let sum = words.iter().fold(0_u16, |sum, word| {
                let (sum, carry) = sum.overflowing_add(*word);
                sum + u16::from(carry)
            });

            prop_assert_eq!(Checksum::default().over(&bytes).finish(), !sum);
        }

        #[test]
        fn a_message_with_its_checksum_sums_to_zero(mut bytes in prop::collection::vec(any::<u8>(), 20..=60)) {
            bytes.truncate(bytes.len() / 2 * 2);
            bytes[10..12].fill(0);

            let checksum = Checksum::default().over(&bytes).finish();
            bytes[10..12].copy_from_slice(&checksum.to_be_bytes());

            prop_assert_eq!(Checksum::default().over(&bytes).finish(), 0);
        }
    }

    /// What `csum_replace_by_diff` of the kernel makes of a checksum.
    fn replaced(sum: [u8; 2], difference: u32) -> [u8; 2] {
        let sum = u64::from(!u16::from_ne_bytes(sum)) + u64::from(difference);
        let once = (sum & 0xffff) + (sum >> 16 & 0xffff) + (sum >> 32);
        let twice = (once & 0xffff) + (once >> 16);
        let thrice = (twice & 0xffff) + (twice >> 16);
        (!(thrice as u16)).to_ne_bytes()
    }

    proptest! {
        #[test]
        fn a_difference_keeps_a_checksum_true(old: [u8; 16], new: [u8; 16], rest: [u8; 6]) {
            let message = |address: &[u8; 16]| [&address[..], &rest].concat();
            let before = Checksum::default().over(&message(&old)).finish().to_be_bytes();

            let grown = difference(&Address::from_v6(old), &Address::from_v6(new));
            let after = u16::from_be_bytes(replaced(before, grown));

            let whole = Checksum::default().over(&message(&new)).add_word(after).finish();
            prop_assert_eq!(whole, 0);
        }
    }
}
