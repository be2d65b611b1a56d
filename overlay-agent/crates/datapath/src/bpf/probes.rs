//! `PROBE`: the probes of other nodes that have arrived.

use aya::maps::{HashMap, MapData};
use overlay_common::{abi::map, peer::PROBE_VNI, switch::mac_bytes};

use super::{Error, Pins, error::failed, maps::open, table_map::found};

/// The first Ethernet type for local experiments (IEEE 802).
const ETHERTYPE: u16 = 0x88b5;

/// A number has 48 bits.
pub const MAX_NUMBER: u64 = (1 << 48) - 1;

/// The UDP payload of a probe that is as long as a container's packet of `length` bytes.
pub fn payload(number: u64, length: usize) -> Vec<u8> {
    let vxlan = [0x0800_0000, PROBE_VNI << 8].map(u32::to_be_bytes);
    let source = [2, 0, 0, 0, 0, 0];
    let ethernet = [&mac_bytes(number)[..], &source, &ETHERTYPE.to_be_bytes()].concat();
    [vxlan.as_flattened(), &ethernet, &vec![0; length]].concat()
}

/// Those of `numbers` that have arrived.
pub fn arrived(pins: &Pins, numbers: &[u64]) -> Result<Vec<u64>, Error> {
    let probes: HashMap<MapData, u64, u32> = open(pins, map::PROBE)?;
    let mut arrived = Vec::new();
    for number in numbers {
        let entry = found(probes.get(number, 0)).map_err(failed("read", map::PROBE))?;
        arrived.extend(entry.map(|_| *number));
    }
    Ok(arrived)
}
