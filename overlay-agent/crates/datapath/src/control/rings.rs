//! Allocates regions of the slot array to rings.

use std::collections::BTreeMap;

use overlay_model::RingSpan;

/// Slots that are written at once; every ring begins at a multiple of it.
pub(super) const SLOTS: u32 = 32;

/// Allocator for regions of the array. Neighbouring free regions are merged.
#[derive(Clone, Debug)]
pub(super) struct Regions {
    /// Length of each free region by its start, in entries of [`SLOTS`] slots.
    free: BTreeMap<u32, u32>,
    /// Released regions that entries may still name until the changes are written.
    released: Vec<RingSpan>,
}

impl Regions {
    /// An array of this many slots, of which nothing is in use.
    pub(super) fn new(slots: u32) -> Self {
        let entries = slots / SLOTS;
        Self {
            free: (entries > 0).then_some((0, entries)).into_iter().collect(),
            released: Vec::new(),
        }
    }

    /// Reserves a region that an earlier agent used. False if a part of it is in use or outside the array.
    pub(super) fn reserve(&mut self, ring: RingSpan) -> bool {
        let (start, length) = region(ring);
        if length == 0 || !ring.first.is_multiple_of(SLOTS) {
            return length == 0;
        }
        let Some((around, free)) = self.free.range(..=start).next_back() else {
            return false;
        };
        let (around, free) = (*around, *free);
        let (end, free_end) = (start.saturating_add(length), around + free);
        if end > free_end {
            return false;
        }
        self.free.remove(&around);
        self.put(around, start - around);
        self.put(end, free_end - end);
        true
    }

    /// Allocates the first free region that fits so many slots.
    pub(super) fn allocate(&mut self, size: u32) -> Option<RingSpan> {
        let needed = size.div_ceil(SLOTS);
        let fitting = self.free.iter().find(|(_, length)| **length >= needed);
        let (start, length) = fitting.map(|(start, length)| (*start, *length))?;
        self.free.remove(&start);
        self.put(start + needed, length - needed);
        let first = start * SLOTS;
        Some(RingSpan { first, size })
    }

    /// Releases a region. It can be allocated again only after [`Self::reclaim`].
    pub(super) fn release(&mut self, ring: RingSpan) {
        if region(ring).1 > 0 {
            self.released.push(ring);
        }
    }

    /// Makes released regions available again: no entry names them any more.
    pub(super) fn reclaim(&mut self) {
        for ring in std::mem::take(&mut self.released) {
            let (mut start, mut length) = region(ring);
            if let Some((before, free)) = self.free.range(..start).next_back()
                && before + free == start
            {
                (start, length) = (*before, length + free);
            }
            if let Some(free) = self.free.remove(&(start + length)) {
                length += free;
            }
            self.put(start, length);
        }
    }

    fn put(&mut self, start: u32, length: u32) {
        if length > 0 {
            self.free.insert(start, length);
        }
    }
}

/// The entries of the array that a ring takes: the first, and how many.
pub(super) fn region(ring: RingSpan) -> (u32, u32) {
    match ring.size {
        RingSpan::SINGLE => (0, 0),
        size => (ring.first / SLOTS, size.div_ceil(SLOTS)),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::prelude::*;

    use super::*;

    const NOTHING: u32 = 0;

    fn free(regions: &Regions) -> u32 {
        regions.free.values().sum()
    }

    #[test]
    fn a_released_region_is_allocated_again_only_once_it_is_reclaimed() {
        let mut regions = Regions::new(64);
        let first = regions.allocate(61).unwrap();

        regions.release(first);

        assert_eq!(regions.allocate(61), None);
        regions.reclaim();
        assert_eq!(regions.allocate(61), Some(first));
    }

    #[test]
    fn regions_of_an_earlier_agent_are_not_allocated() {
        let mut regions = Regions::new(512);
        let used = RingSpan {
            first: 128,
            size: 127,
        };

        assert!(regions.reserve(used));
        assert!(!regions.reserve(used));
        assert!(!regions.reserve(RingSpan {
            first: 480,
            size: 61
        }));
        assert!(!regions.reserve(RingSpan {
            first: 33,
            size: 61
        }));
        assert!(regions.reserve(RingSpan {
            first: 7,
            size: NOTHING
        }));

        assert_eq!(
            regions.allocate(251),
            Some(RingSpan {
                first: 256,
                size: 251
            })
        );
        assert_eq!(
            regions.allocate(127),
            Some(RingSpan {
                first: 0,
                size: 127
            })
        );
        assert_eq!(regions.allocate(61), None);
    }

    proptest! {
        #[test]
        fn regions_never_overlap_and_nothing_is_lost(
            steps in prop::collection::vec((any::<bool>(), 0_usize..8, 1_u32..700), 1..200),
        ) {
            let mut regions = Regions::new(8192);
            let mut held: Vec<RingSpan> = Vec::new();
            for (takes, which, size) in steps {
                if takes {
                    held.extend(regions.allocate(size));
                } else if !held.is_empty() {
                    regions.release(held.swap_remove(which % held.len()));
                    regions.reclaim();
                }
                let entries: Vec<u32> = held
                    .iter()
                    .flat_map(|ring| { let (start, length) = region(*ring); start..start + length })
                    .collect();
                let distinct: BTreeSet<u32> = entries.iter().copied().collect();
                prop_assert_eq!(distinct.len(), entries.len());
                prop_assert_eq!(free(&regions) + entries.len() as u32, 8192 / SLOTS);
            }
            for ring in held {
                regions.release(ring);
            }
            regions.reclaim();
            prop_assert_eq!(regions.free, BTreeMap::from([(0, 8192 / SLOTS)]));
        }
    }
}
