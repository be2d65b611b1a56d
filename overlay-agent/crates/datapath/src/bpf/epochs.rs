//! `RULE_EPOCH`: tells the programs which connections their rules must judge again.

use std::{fmt, net::IpAddr, time::SystemTime};

use aya::maps::{Array, MapData};
use overlay_common::{
    abi::map,
    policy::{EPOCH_STEP, epoch_slot},
};
use overlay_model::PeerId;

use super::{Error, Pins, error::failed, maps::open};
use crate::control::{Key, Row};

/// The connections about which rules may say something else after a change.
#[derive(Debug, Eq, PartialEq)]
pub(super) enum Concerned {
    All,
    /// Those from and to these addresses.
    Addresses(Vec<IpAddr>),
}

/// `row` is the entry of `key` after the change; `stored` reads others. Lists and sets of ports are known by their
/// contents, so new ones change nothing.
pub(super) fn concerned(
    key: &Key,
    row: Option<&Row>,
    stored: impl FnOnce(&Key) -> Result<Option<Row>, Error>,
) -> Result<Concerned, Error> {
    let addresses = match (key, row) {
        (Key::Policy(ifindex) | Key::Interface(ifindex), _) => {
            match stored(&Key::Interface(*ifindex))? {
                Some(Row::Interface(_, entry)) => {
                    entry.ipv4.into_iter().chain(entry.ipv6).collect()
                }
                Some(_) | None => Vec::new(),
            }
        }
        (Key::Identity(place) | Key::Route(place), _) => vec![place.address],
        (Key::OwnAddress(address), _) => vec![*address],
        (Key::Rule(_) | Key::Ports(_), None) | (Key::OwnRange(_) | Key::Lan(_), _) => {
            return Ok(Concerned::All);
        }
        // A new subnet, whose addresses are no longer outside.
        (_, Some(Row::Block(_, route))) if route.peer == PeerId::NOBODY => {
            return Ok(Concerned::All);
        }
        _ => Vec::new(),
    };
    Ok(Concerned::Addresses(addresses))
}

pub(super) struct RuleEpochs(Array<MapData, u32>);

// aya's `Array` does not implement `Debug`.
impl fmt::Debug for RuleEpochs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RuleEpochs").finish_non_exhaustive()
    }
}

impl RuleEpochs {
    /// Flows may be older than the map, and an agent may have been killed between a write and its epoch.
    pub(super) fn open(pins: &Pins) -> Result<Self, Error> {
        let mut epochs = Self(open(pins, map::RULE_EPOCH)?);
        let any = SystemTime::UNIX_EPOCH
            .elapsed()
            .unwrap_or_default()
            .subsec_nanos();
        epochs.add(0, any | 1)?;
        Ok(epochs)
    }

    pub(super) fn renew(&mut self, concerned: Concerned) -> Result<(), Error> {
        match concerned {
            Concerned::All => self.renew_all(),
            Concerned::Addresses(addresses) => {
                let mut slots = addresses
                    .into_iter()
                    .map(|address| epoch_slot(&address.into()));
                slots.try_for_each(|slot| self.add(slot, 1))
            }
        }
    }

    pub(super) fn renew_all(&mut self) -> Result<(), Error> {
        self.add(0, 1)
    }

    fn add(&mut self, slot: u32, steps: u32) -> Result<(), Error> {
        let epoch = self
            .0
            .get(&slot, 0)
            .map_err(failed("read", map::RULE_EPOCH))?;
        let epoch = epoch.wrapping_add(steps.wrapping_mul(EPOCH_STEP));
        self.0
            .set(slot, epoch, 0)
            .map_err(failed("write", map::RULE_EPOCH))
    }
}
