//! `TRAFFIC` and `TRAFFIC_MORE`: the counters of endpoints. The programs count; here an endpoint gets its entry, and
//! its network keeps what was counted when the endpoint goes.

use std::{collections::BTreeMap, fmt};

use aya::maps::{MapData, MapError, PerCpuArray, PerCpuHashMap, PerCpuValues};
use overlay_common::{
    abi::map,
    traffic::{TRAFFIC_SLOTS, Traffic, gone, slot},
};
use overlay_model::Vni;
use parking_lot::{Mutex, MutexGuard};
use zerocopy::FromZeros as _;

use crate::bpf::{Error, Pins, Total, error::failed, maps::open, table_map::found};

/// What an endpoint has sent and received, or all former endpoints of a network.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Metered {
    pub sent: Total,
    pub received: Total,
}

#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct Readings {
    /// Of the endpoints, in the order in which they were asked for.
    pub endpoints: Vec<Metered>,
    /// Of all former endpoints of each network.
    pub former: BTreeMap<Vni, Metered>,
}

/// Held while counters move from an endpoint to its network: a reader would miss them, or count them twice.
static MOVE: Mutex<()> = Mutex::new(());

pub struct Meters {
    slots: PerCpuArray<MapData, Traffic>,
    more: PerCpuHashMap<MapData, u32, Traffic>,
}

// aya's per-CPU maps do not implement `Debug`.
impl fmt::Debug for Meters {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Meters").finish_non_exhaustive()
    }
}

impl Meters {
    pub fn open(pins: &Pins) -> Result<Self, Error> {
        Ok(Self {
            slots: open(pins, map::TRAFFIC)?,
            more: open(pins, map::TRAFFIC_MORE)?,
        })
    }

    /// What the endpoints with these host ends, and the former ones of these networks, have sent and received. An
    /// endpoint that has just gone has zeros.
    pub fn read(
        &self,
        endpoints: impl IntoIterator<Item = u32>,
        networks: &[Vni],
    ) -> Result<Readings, Error> {
        let _moving = lock();
        let mut readings = Readings::default();
        for ifindex in endpoints {
            let counted = self.find(ifindex)?;
            let metered = counted.map(|counted| sum(&counted));
            readings.endpoints.push(metered.unwrap_or_default());
        }
        for vni in networks {
            if let Some(counted) = self.elsewhere(gone((*vni).into()))? {
                readings.former.insert(*vni, sum(&counted));
            }
        }
        Ok(readings)
    }

    /// Begins to count for the endpoints that have no entry yet, and ends it for those that are not among these.
    pub(in crate::bpf) fn adopt(&mut self, endpoints: &BTreeMap<u32, Vni>) -> Result<(), Error> {
        for index in 0..TRAFFIC_SLOTS {
            let owner = self.slot(index)?.first().map_or(0, |first| first.ifindex);
            if owner != 0 && !endpoints.contains_key(&owner) {
                self.end(owner)?;
            }
        }
        for (ifindex, vni) in endpoints {
            self.begin(*ifindex, *vni)?;
        }
        Ok(())
    }

    /// Gives an endpoint its entry, unless it has one.
    pub(in crate::bpf) fn begin(&mut self, ifindex: u32, vni: Vni) -> Result<(), Error> {
        if self.find(ifindex)?.is_some() {
            return Ok(());
        }
        let empty = Traffic {
            ifindex,
            vni: vni.into(),
            ..Traffic::new_zeroed()
        };
        let index = slot(ifindex);
        let present = self.slot(index)?;
        let values = on_every_cpu(vec![empty; present.len()])?;
        if present.first().is_none_or(|first| first.ifindex == 0) {
            let set = self.slots.set(index, values, 0);
            return set.map_err(failed("write", map::TRAFFIC));
        }
        self.more
            .insert(ifindex, values, 0)
            .map_err(failed("write", map::TRAFFIC_MORE))
    }

    /// Frees the entry of an endpoint. Its network keeps what was counted.
    pub(in crate::bpf) fn end(&mut self, ifindex: u32) -> Result<(), Error> {
        let _moving = lock();
        let Some(counted) = self.find(ifindex)? else {
            return Ok(());
        };
        let vni = counted.first().map_or(0, |first| first.vni);
        let mut values = match self.elsewhere(gone(vni))? {
            Some(former) => former.to_vec(),
            None => vec![Traffic::new_zeroed(); counted.len()],
        };
        for (total, last) in values.iter_mut().zip(counted.iter()) {
            total.sent.packets += last.sent.packets;
            total.sent.bytes += last.sent.bytes;
            total.received.packets += last.received.packets;
            total.received.bytes += last.received.bytes;
        }
        self.more
            .insert(gone(vni), on_every_cpu(values)?, 0)
            .map_err(failed("write", map::TRAFFIC_MORE))?;
        let index = slot(ifindex);
        if self.owns(index, ifindex)? {
            let free = on_every_cpu(vec![Traffic::new_zeroed(); counted.len()])?;
            let set = self.slots.set(index, free, 0);
            return set.map_err(failed("clear", map::TRAFFIC));
        }
        self.more
            .remove(&ifindex)
            .map_err(failed("clear", map::TRAFFIC_MORE))
    }

    fn find(&self, ifindex: u32) -> Result<Option<PerCpuValues<Traffic>>, Error> {
        let first = self.slot(slot(ifindex))?;
        if first.first().is_some_and(|first| first.ifindex == ifindex) {
            return Ok(Some(first));
        }
        self.elsewhere(ifindex)
    }

    fn owns(&self, index: u32, ifindex: u32) -> Result<bool, Error> {
        let values = self.slot(index)?;
        Ok(values.first().is_some_and(|first| first.ifindex == ifindex))
    }

    fn slot(&self, index: u32) -> Result<PerCpuValues<Traffic>, Error> {
        self.slots
            .get(&index, 0)
            .map_err(failed("read", map::TRAFFIC))
    }

    fn elsewhere(&self, key: u32) -> Result<Option<PerCpuValues<Traffic>>, Error> {
        found(self.more.get(&key, 0)).map_err(failed("read", map::TRAFFIC_MORE))
    }
}

fn lock() -> MutexGuard<'static, ()> {
    MOVE.lock()
}

fn on_every_cpu(values: Vec<Traffic>) -> Result<PerCpuValues<Traffic>, Error> {
    PerCpuValues::try_from(values)
        .map_err(MapError::from)
        .map_err(failed("write", map::TRAFFIC))
}

fn sum(counted: &[Traffic]) -> Metered {
    Metered {
        sent: Total::of(counted.iter().map(|traffic| &traffic.sent)),
        received: Total::of(counted.iter().map(|traffic| &traffic.received)),
    }
}
