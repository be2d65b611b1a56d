//! Limits the number of concurrent streams.
//!
//! Unknown addresses share a few slots, so a flood of them leaves the members' slots free.

use std::{
    collections::{HashMap, HashSet},
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

use super::limits::Limits;

/// The slots, and which are in use.
#[derive(Clone, Debug)]
pub(super) struct Slots(Arc<Mutex<Taken>>);

/// One slot; released when dropped.
#[derive(Debug)]
pub(crate) struct Slot {
    slots: Slots,
    origin: Origin,
}

#[derive(Debug)]
struct Taken {
    members: HashSet<IpAddr>,
    by_origin: HashMap<Origin, usize>,
    of_members: usize,
    of_unknown: usize,
    limits: Limits,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq, Hash)]
enum Origin {
    Member(IpAddr),
    Unknown(IpAddr),
}

impl Slots {
    pub(super) fn new(limits: Limits) -> Self {
        Self(Arc::new(Mutex::new(Taken {
            members: HashSet::new(),
            by_origin: HashMap::new(),
            of_members: 0,
            of_unknown: 0,
            limits,
        })))
    }

    pub(super) fn set_members(&self, members: impl Iterator<Item = IpAddr>) {
        self.lock().members = members.map(|address| address.to_canonical()).collect();
    }

    /// Reserves a slot for a stream from this address, unless all are in use.
    pub(super) fn take(&self, from: IpAddr) -> Option<Slot> {
        let mut taken = self.lock();
        let from = from.to_canonical();
        let origin = if taken.members.contains(&from) {
            Origin::Member(from)
        } else {
            Origin::Unknown(prefix(from))
        };
        let limits = taken.limits;
        let held = taken.by_origin.get(&origin).copied().unwrap_or(0);
        let (all, limit) = match origin {
            Origin::Member(_) => (&mut taken.of_members, limits.streams),
            Origin::Unknown(_) => (&mut taken.of_unknown, limits.strangers),
        };
        if held >= limits.per_address || *all >= limit {
            return None;
        }
        *all += 1;
        taken.by_origin.insert(origin, held + 1);
        Some(Slot {
            slots: self.clone(),
            origin,
        })
    }

    fn lock(&self) -> MutexGuard<'_, Taken> {
        self.0.lock()
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.slots.lock();
        match self.origin {
            Origin::Member(_) => taken.of_members -= 1,
            Origin::Unknown(_) => taken.of_unknown -= 1,
        }
        if let Some(held) = taken.by_origin.get_mut(&self.origin) {
            *held -= 1;
            if *held == 0 {
                taken.by_origin.remove(&self.origin);
            }
        }
    }
}

/// A host can use every address of its IPv6 prefix.
fn prefix(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(_) => address,
        IpAddr::V6(address) => Ipv6Addr::from(u128::from(address) >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LIMITS: fn() -> Limits = || Limits {
        streams: 4,
        strangers: 3,
        per_address: 2,
        ..Limits::default()
    };

    fn ip(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn each_address_has_its_share_and_gives_it_back() {
        let slots = Slots::new(LIMITS());
        let first = slots.take(ip("192.0.2.1")).unwrap();
        let second = slots.take(ip("::ffff:192.0.2.1")).unwrap();

        assert!(slots.take(ip("192.0.2.1")).is_none());
        drop(first);
        assert!(slots.take(ip("192.0.2.1")).is_some());
        drop(second);
        assert!(slots.lock().by_origin.is_empty());
        assert_eq!(slots.lock().of_unknown, 0);
    }

    #[test]
    fn unknown_addresses_leave_the_slots_of_members_free() {
        let slots = Slots::new(LIMITS());
        slots.set_members([ip("192.0.2.9"), ip("2001:db8::9")].into_iter());
        let taken: Vec<Slot> = (1..=5)
            .filter_map(|host| slots.take(ip(&format!("192.0.2.{host}"))))
            .collect();

        assert_eq!(taken.len(), 3);
        assert!(slots.take(ip("192.0.2.9")).is_some());
        assert!(slots.take(ip("2001:db8::9")).is_some());
    }

    #[test]
    fn an_unknown_host_gains_nothing_by_the_many_addresses_of_its_prefix() {
        let slots = Slots::new(LIMITS());
        let taken: Vec<Slot> = (1..=5)
            .filter_map(|host| slots.take(ip(&format!("2001:db8::{host}"))))
            .collect();

        assert_eq!(taken.len(), 2);
    }
}
