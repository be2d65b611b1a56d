//! Maps whose size depends on the processors. Virtual machines often have few, and could be given hundreds.

use std::{fs, sync::LazyLock};

/// Entries of a map that replaces the least recently used, for each processor. Up to Linux 6.15, a processor takes 128 at
/// once, and one that finds none free can store nothing.
const LRU_ENTRIES: u32 = 256;

/// One more than the highest number of a processor that is present. One that is added later does without the flow cache.
pub(super) fn present() -> u32 {
    static PRESENT: LazyLock<u32> = LazyLock::new(|| {
        let listed = fs::read_to_string("/sys/devices/system/cpu/present").unwrap_or_default();
        let possible = || aya::util::nr_cpus().ok()?.try_into().ok();
        count(&listed).or_else(possible).unwrap_or(1)
    });
    *PRESENT
}

fn count(list: &str) -> Option<u32> {
    let highest: u32 = list.trim().rsplit([',', '-']).next()?.parse().ok()?;
    highest.checked_add(1)
}

/// The capacity of such a map, which has `usual` entries on most hosts.
pub(super) fn lru_capacity(usual: u32, processors: u32) -> u32 {
    usual.max(LRU_ENTRIES * processors)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_processor_has_entries() {
        assert_eq!(
            ["0\n", "0-1\n", "0-3,8-255\n", ""].map(count),
            [Some(1), Some(2), Some(256), None]
        );
        assert_eq!(
            [2, 256].map(|count| lru_capacity(4096, count)),
            [4096, 65_536]
        );
    }
}
