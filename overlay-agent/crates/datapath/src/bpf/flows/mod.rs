//! `FLOW`: the table of connections. The programs make its entries, and remove those of short connections.

mod client;
pub(super) mod earlier;
mod expiry;
mod sessions;
mod sweeper;
#[cfg(test)]
mod tests;
mod untracked;

use std::path::Path;

use aya::maps::{Array, HashMap, MapData, PerCpuArray};
use nix::{
    libc,
    time::{ClockId, clock_gettime},
};
use overlay_common::{
    abi::map,
    flow::{Flow, FlowKey, quota::Pending},
};
use overlay_files::FileError;

pub use self::{
    client::ClientFlow,
    expiry::ContainerSocket,
    sessions::Opener,
    sweeper::{Sweep, Sweeper},
    untracked::HostConnection,
};
use super::{
    Error, Pins,
    error::{failed, map_errno},
    maps::{open, visit},
    table_map::found,
};

/// How an entry may be written: `BPF_NOEXIST` or `BPF_EXIST`.
#[derive(Clone, Copy)]
enum Write {
    OnlyNew = 1,
    OnlyPresent = 2,
}

#[derive(Debug)]
pub struct Flows {
    pins: Pins,
    table: HashMap<MapData, FlowKey, Flow>,
}

impl Flows {
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ok(Self {
            pins: pins.clone(),
            table: open(pins, map::FLOW)?,
        })
    }

    fn get(&self, key: &FlowKey) -> Result<Option<Flow>, Error> {
        found(self.table.get(key, 0)).map_err(failed("read", map::FLOW))
    }

    fn entries(&self) -> Result<Vec<(FlowKey, Flow)>, Error> {
        let mut entries = Vec::new();
        visit(&self.pins, map::FLOW, |key, flow| entries.push((key, flow)))?;
        Ok(entries)
    }

    /// False if the table is full. An entry that must not be written is no error.
    fn put(&mut self, key: &FlowKey, flow: &Flow, write: Write) -> Result<bool, Error> {
        match self.table.insert(key, flow, write as u64) {
            Err(error) if map_errno(&error) == Some(libc::E2BIG) => Ok(false),
            Err(error) if matches!(map_errno(&error), Some(libc::EEXIST | libc::ENOENT)) => {
                Ok(true)
            }
            written => written.map(|()| true).map_err(failed("write", map::FLOW)),
        }
    }

    /// Whether there was such an entry.
    fn remove(&mut self, key: &FlowKey) -> Result<bool, Error> {
        match self.table.remove(key) {
            Err(error) if map_errno(&error) == Some(libc::ENOENT) => Ok(false),
            removed => removed.map(|()| true).map_err(failed("clear", map::FLOW)),
        }
    }
}

/// The entries of the table, as the programs count them.
pub(super) fn used(pins: &Pins) -> Result<u32, Error> {
    let counters: Array<MapData, u32> = open(pins, map::FLOW_USE)?;
    let mut used = [counters.get(&0, 0).map_err(failed("read", map::FLOW_USE))?];
    add_pending(pins, &mut used)?;
    Ok(used[0].cast_signed().max(0).cast_unsigned())
}

/// Completes the first counters of `FLOW_USE` with what the processors have gathered.
fn add_pending(pins: &Pins, counters: &mut [u32]) -> Result<(), Error> {
    let pending: PerCpuArray<MapData, Pending> = open(pins, map::FLOW_PENDING)?;
    let pending = pending
        .get(&0, 0)
        .map_err(failed("read", map::FLOW_PENDING))?;
    for changes in pending.iter() {
        for (counter, change) in counters.iter_mut().zip(changes) {
            *counter = counter.wrapping_add_signed((*change).into());
        }
    }
    Ok(())
}

/// Seconds of the clock that the programs read.
pub(super) fn now() -> Result<u32, Error> {
    let time = clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE)
        .map_err(|errno| FileError::of("read", Path::new("CLOCK_MONOTONIC"))(errno.into()))?;
    Ok(u32::try_from(time.tv_sec()).unwrap_or(u32::MAX))
}
