//! The [deadlines](overlay_common::deadline) of the programs.

use std::{path::Path, time::Duration};

use aya::maps::{Array, MapData};
use nix::time::{ClockId, clock_gettime};
use overlay_common::{abi::map, deadline::Deadline};
use overlay_files::FileError;

use super::{Error, Pins, cache::failed, maps::open};

/// Lets a deadline pass after `left`.
pub fn renew_deadline(pins: &Pins, deadline: Deadline, left: Duration) -> Result<(), Error> {
    let until = now()?.saturating_add(nanoseconds(left));
    let mut deadlines: Array<MapData, u64> = open(pins, map::DEADLINE)?;
    deadlines
        .set(deadline as u32, until, 0)
        .map_err(failed(map::DEADLINE))
}

/// The programs' time, nanoseconds.
pub(super) fn now() -> Result<u64, Error> {
    let now = clock_gettime(ClockId::CLOCK_MONOTONIC_COARSE)
        .map_err(|errno| FileError::of("read", Path::new("CLOCK_MONOTONIC"))(errno.into()))?;
    Ok(nanoseconds(now.into()))
}

fn nanoseconds(time: Duration) -> u64 {
    time.as_nanos().try_into().unwrap_or(u64::MAX)
}
