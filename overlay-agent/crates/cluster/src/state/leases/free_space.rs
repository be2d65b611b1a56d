//! Free addresses of one family, as aligned blocks in a buddy allocator. Every operation takes logarithmic time,
//! however large a subnet is.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// Aligned blocks; two free buddies are always merged.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct FreeSpace {
    /// By binary logarithm of the size, then by first address.
    blocks: BTreeSet<(u8, u128)>,
    count: u128,
}

impl FreeSpace {
    pub(super) fn count(&self) -> u128 {
        self.count
    }

    /// Adds a block of 2^`exponent` addresses that is not free yet, and merges it with its buddies.
    pub(super) fn add(&mut self, mut exponent: u8, mut start: u128) {
        self.count = self.count.saturating_add(1 << exponent);
        while exponent < 127 && self.blocks.remove(&(exponent, start ^ (1 << exponent))) {
            start &= !(1 << exponent);
            exponent += 1;
        }
        self.blocks.insert((exponent, start));
    }

    /// Removes the lowest block of 2^`wanted` addresses from the smallest free block that is large enough. If there is
    /// none, removes the lowest of the largest blocks. Returns the exponent and the first address.
    pub(super) fn take(&mut self, wanted: u8) -> Option<(u8, u128)> {
        let (mut exponent, start) = self.to_split(wanted)?;
        self.blocks.remove(&(exponent, start));
        while exponent > wanted {
            exponent -= 1;
            self.blocks.insert((exponent, start + (1 << exponent)));
        }
        self.count -= 1 << exponent;
        Some((exponent, start))
    }

    /// What [`take`](Self::take) would return.
    pub(super) fn next(&self, wanted: u8) -> Option<(u8, u128)> {
        let (exponent, start) = self.to_split(wanted)?;
        Some((exponent.min(wanted), start))
    }

    /// Every free address, in the order in which [`take`](Self::take) gives single ones.
    pub(super) fn addresses(&self) -> impl Iterator<Item = u128> + '_ {
        self.blocks
            .iter()
            .flat_map(|(exponent, start)| (0..1_u128 << exponent).map(move |offset| start + offset))
    }

    pub(super) fn has(&self, address: u128) -> bool {
        (0..128).any(|exponent| {
            let start = address & !((1 << exponent) - 1);
            self.blocks.contains(&(exponent, start))
        })
    }

    /// Removes half of the free addresses, in the order in which small blocks are leased; single addresses stay.
    pub(super) fn take_half(&mut self) -> Vec<(u8, u128)> {
        let mut taken = Vec::new();
        let mut left = self.count / 2;
        while let Some(most) = left.checked_ilog2().filter(|most| *most > 0) {
            let Some((smallest, _)) = self.blocks.range((1, 0)..).next() else {
                break;
            };
            let Some((exponent, start)) = self.take((*smallest).min(most as u8)) else {
                break;
            };
            left = left.saturating_sub(1 << exponent);
            taken.push((exponent, start));
        }
        taken
    }

    /// Removes one address. Returns whether it was free.
    pub(super) fn carve(&mut self, address: u128) -> bool {
        let holds = |exponent: &u8| {
            let start = address & !((1 << exponent) - 1);
            self.blocks.contains(&(*exponent, start))
        };
        let Some(mut exponent) = (0..128).find(holds) else {
            return false;
        };
        let mut start = address & !((1 << exponent) - 1);
        self.blocks.remove(&(exponent, start));
        while exponent > 0 {
            exponent -= 1;
            let upper = start + (1 << exponent);
            if address < upper {
                self.blocks.insert((exponent, upper));
            } else {
                self.blocks.insert((exponent, start));
                start = upper;
            }
        }
        self.count -= 1;
        true
    }

    /// The smallest block of at least 2^`wanted` addresses, or else the largest; of several the lowest.
    fn to_split(&self, wanted: u8) -> Option<(u8, u128)> {
        let (largest, _) = self.blocks.last()?;
        self.blocks
            .range((wanted.min(*largest), 0)..)
            .next()
            .copied()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn the_smallest_block_that_suffices_is_split() {
        let mut free = FreeSpace::default();
        free.add(8, 0);
        assert!(free.carve(0));

        assert_eq!(free.take(2), Some((2, 4)));
        assert_eq!(free.take(2), Some((2, 8)));
        assert_eq!(free.take(0), Some((0, 1)));
        assert_eq!(free.take(7), Some((7, 128)));
        assert_eq!(free.count(), 256 - 1 - 4 - 4 - 1 - 128);
    }

    #[test]
    fn addresses_are_listed_as_they_would_be_given() {
        let mut free = FreeSpace::default();
        free.add(4, 0);
        assert!(free.carve(0) && free.carve(9));

        let listed: Vec<u128> = free.addresses().collect();
        assert!(listed.iter().all(|address| free.has(*address)));
        assert!(!free.has(9) && !free.has(16));
        let given: Vec<u128> = (0..14).map(|_| free.take(0).unwrap().1).collect();

        assert_eq!(listed, given);
    }

    #[test]
    fn where_no_block_suffices_the_largest_is_given() {
        let mut free = FreeSpace::default();
        free.add(1, 2);
        free.add(1, 8);
        free.add(0, 5);

        assert_eq!(free.take(6), Some((1, 2)));
        assert_eq!(free.take(6), Some((1, 8)));
        assert_eq!(free.take(6), Some((0, 5)));
        assert_eq!(free.take(6), None);
    }

    #[test]
    fn the_half_that_is_taken_is_what_would_have_been_given_next() {
        let mut free = FreeSpace::default();
        free.add(8, 0);
        for reserved in [0, 1, 255] {
            assert!(free.carve(reserved));
        }
        let mut as_it_was = free.clone();

        let taken = free.take_half();

        let holds = |address: u128| {
            let mut blocks = taken.iter();
            blocks.any(|(exponent, start)| (*start..start + (1 << exponent)).contains(&address))
        };
        for _ in 0..20 {
            let (exponent, start) = as_it_was.take(2).unwrap();
            assert!(exponent == 2 && holds(start) && holds(start + 3), "{start}");
        }
        assert_eq!(free.count(), 253 - 126);
        assert!(free.take(5).is_some_and(|(exponent, _)| exponent == 5));
        let mut ipv6 = FreeSpace::default();
        ipv6.add(64, 0);
        assert!(ipv6.take_half().len() < 130);
        assert!(FreeSpace::default().take_half().is_empty());
    }

    #[test]
    fn an_address_is_carved_out_once() {
        let mut free = FreeSpace::default();
        let first = 0xfd << 120;
        free.add(64, first);

        assert!(free.carve(first + 77));
        assert!(!free.carve(first + 77));
        assert!(!free.carve(5));
        free.add(0, first + 77);
        assert_eq!(free.take(64), Some((64, first)));
    }

    proptest! {
        /// Compares the allocator with a plain set of addresses.
        #[test]
        fn nothing_is_lost_or_given_twice(steps in prop::collection::vec((0..3_u8, 0..7_u8, 0..256_u128), 1..200)) {
            let mut free = FreeSpace::default();
            free.add(8, 0);
            let mut plain: BTreeSet<u128> = (0..256).collect();
            let mut taken: Vec<(u8, u128)> = Vec::new();
            for (what, exponent, address) in steps {
                match what {
                    0 => {
                        let given = free.take(exponent);
                        prop_assert_eq!(given.is_none(), plain.is_empty());
                        if let Some((exponent, start)) = given {
                            for address in start..start + (1 << exponent) {
                                prop_assert!(plain.remove(&address));
                            }
                            taken.push((exponent, start));
                        }
                    }
                    1 => {
                        let was_in = plain.remove(&address);
                        prop_assert_eq!(free.carve(address), was_in);
                        if was_in {
                            taken.push((0, address));
                        }
                    }
                    _ => {
                        if let Some((exponent, start)) = taken.pop() {
                            free.add(exponent, start);
                            plain.extend(start..start + (1 << exponent));
                        }
                    }
                }
                prop_assert_eq!(free.count(), plain.len() as u128);
            }
            for (exponent, start) in taken {
                free.add(exponent, start);
            }
            prop_assert_eq!(free.take(8), Some((8, 0)));
        }
    }
}
