//! What the programs do with queries between two agents.

use aya::maps::{Array, MapData};
use overlay_common::abi::map;

use super::{Error, Pins, cache::failed, flows::now, maps::open};

/// Keeps queries from Docker's resolver for so many seconds, although no DNS server runs. They are lost, and their senders
/// repeat them.
pub fn await_dns_server(pins: &Pins, seconds: u32) -> Result<(), Error> {
    let mut awaited: Array<MapData, u32> = open(pins, map::DNS_AWAITED)?;
    let until = now()?.saturating_add(seconds);
    awaited.set(0, until, 0).map_err(failed(map::DNS_AWAITED))
}

/// Whether the time of [`await_dns_server`] is still running.
pub fn is_dns_server_awaited(pins: &Pins) -> Result<bool, Error> {
    let awaited: Array<MapData, u32> = open(pins, map::DNS_AWAITED)?;
    Ok(now()? < awaited.get(&0, 0).map_err(failed(map::DNS_AWAITED))?)
}
