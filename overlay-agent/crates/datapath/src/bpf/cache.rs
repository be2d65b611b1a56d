//! What lets the programs skip the tables: their flow cache, and one bit for each port that may be published.

use std::{
    fmt,
    ops::RangeInclusive,
    time::{Duration, SystemTime},
};

use aya::maps::{Array, MapData, MapError};
use nix::time::ClockId;
use overlay_common::{
    abi::map,
    cache::{LIFETIME, PORT_WORDS, port_bit},
};

use super::{Error, Pins, error, maps::open};

pub(super) struct Cache {
    epochs: Array<MapData, u32>,
    port_bits: Array<MapData, u64>,
    /// What `port_bits` holds. A bit stays set until the next agent starts.
    words: Vec<u64>,
}

// aya's `Array` does not implement `Debug`.
impl fmt::Debug for Cache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Cache").finish_non_exhaustive()
    }
}

impl Cache {
    /// `published`: the ports that the tables have.
    pub(super) fn open(pins: &Pins, published: Vec<RangeInclusive<u16>>) -> Result<Self, Error> {
        let mut cache = Self {
            epochs: open(pins, map::CACHE_EPOCH)?,
            port_bits: open(pins, map::PORT_BITS)?,
            words: vec![0; PORT_WORDS as usize],
        };
        for ports in published {
            cache.set(ports);
        }
        cache.write(0..=PORT_WORDS - 1)?;
        Ok(cache)
    }

    /// Must be called before these ports are written into a table.
    pub(super) fn expect(&mut self, ports: RangeInclusive<u16>) -> Result<(), Error> {
        let words = port_bit(*ports.start()).0..=port_bit(*ports.end()).0;
        self.set(ports);
        self.write(words)
    }

    /// Ends all entries. Must be called after each write to a table.
    pub(super) fn clear(&mut self) -> Result<(), Error> {
        renew(&mut self.epochs)
    }

    fn set(&mut self, ports: RangeInclusive<u16>) {
        for (index, bit) in ports.map(port_bit) {
            self.words[index as usize] |= bit;
        }
    }

    fn write(&mut self, mut words: RangeInclusive<u32>) -> Result<(), Error> {
        words
            .try_for_each(|index| self.port_bits.set(index, self.words[index as usize], 0))
            .map_err(failed(map::PORT_BITS))
    }
}

/// Ends all entries of the flow cache, after a change of the host's network.
pub fn clear_cache(pins: &Pins) -> Result<(), Error> {
    renew(&mut open(pins, map::CACHE_EPOCH)?)
}

/// [`LIFETIME`] in the kernel's ticks, which are the resolution of its coarse clocks.
pub(super) fn lifetime_ticks() -> u16 {
    let tick = ClockId::CLOCK_MONOTONIC_COARSE.res().map(Duration::from);
    let ticks = LIFETIME
        .as_nanos()
        .checked_div(tick.unwrap_or_default().as_nanos());
    ticks.and_then(|ticks| ticks.try_into().ok()).unwrap_or(0)
}

fn renew(epochs: &mut Array<MapData, u32>) -> Result<(), Error> {
    // Any number that no recent entry has.
    let epoch = SystemTime::UNIX_EPOCH
        .elapsed()
        .unwrap_or_default()
        .subsec_nanos();
    epochs.set(0, epoch, 0).map_err(failed(map::CACHE_EPOCH))
}

pub(super) fn failed(map: &'static str) -> impl FnOnce(MapError) -> Error {
    error::failed("write", map)
}
