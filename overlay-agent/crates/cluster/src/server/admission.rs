//! Limits the number of connections. Nodes and unauthenticated clients have separate limits.

use std::{
    collections::BTreeMap,
    net::{IpAddr, Ipv6Addr},
    sync::Arc,
};

use parking_lot::{Mutex, MutexGuard};

use super::Limits;

/// Assigns connection slots.
#[derive(Debug)]
pub(super) struct Admission {
    limits: Limits,
    taken: Mutex<Taken>,
}

#[derive(Debug, Default)]
struct Taken {
    nodes: usize,
    unauthenticated: usize,
    by_source: BTreeMap<IpAddr, usize>,
}

/// The slot of one connection; released when dropped.
#[derive(Debug)]
pub(super) struct Slot {
    admission: Arc<Admission>,
    owner: Owner,
}

#[derive(Debug)]
enum Owner {
    Node,
    Unauthenticated(IpAddr),
}

impl Admission {
    pub(super) fn new(limits: Limits) -> Arc<Self> {
        Arc::new(Self {
            limits,
            taken: Mutex::default(),
        })
    }

    /// Reserves a slot for an unauthenticated client at this address.
    pub(super) fn reserve(self: &Arc<Self>, address: IpAddr) -> Option<Slot> {
        let source = source(address);
        let mut taken = self.taken();
        let of_source = taken.by_source.get(&source).copied().unwrap_or(0);
        if taken.unauthenticated >= self.limits.unauthenticated
            || of_source >= self.limits.unauthenticated_per_source
        {
            return None;
        }
        taken.unauthenticated += 1;
        taken.by_source.insert(source, of_source + 1);
        drop(taken);
        Some(Slot {
            admission: Arc::clone(self),
            owner: Owner::Unauthenticated(source),
        })
    }

    fn taken(&self) -> MutexGuard<'_, Taken> {
        self.taken.lock()
    }
}

impl Slot {
    /// Moves the connection to the nodes' limit after its client has authenticated.
    pub(super) fn for_node(self) -> Option<Self> {
        let admission = Arc::clone(&self.admission);
        drop(self);
        let mut taken = admission.taken();
        if taken.nodes >= admission.limits.nodes {
            return None;
        }
        taken.nodes += 1;
        drop(taken);
        Some(Self {
            admission,
            owner: Owner::Node,
        })
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        let mut taken = self.admission.taken();
        match self.owner {
            Owner::Node => taken.nodes -= 1,
            Owner::Unauthenticated(source) => {
                taken.unauthenticated -= 1;
                if let Some(number) = taken.by_source.get_mut(&source) {
                    *number -= 1;
                    if *number == 0 {
                        taken.by_source.remove(&source);
                    }
                }
            }
        }
    }
}

/// One host may have a whole /64.
fn source(address: IpAddr) -> IpAddr {
    match address.to_canonical() {
        IpAddr::V4(address) => address.into(),
        IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn admission() -> Arc<Admission> {
        Admission::new(Limits {
            nodes: 1,
            unauthenticated: 3,
            unauthenticated_per_source: 2,
            ..Limits::default()
        })
    }

    #[test]
    fn no_source_takes_all_slots() {
        let admission = admission();
        let a: IpAddr = "fd00::1".parse().unwrap();
        let same_host: IpAddr = "fd00::2".parse().unwrap();
        let b: IpAddr = "10.0.0.1".parse().unwrap();
        let first = admission.reserve(a);
        let second = admission.reserve(same_host);

        assert!(first.is_some() && second.is_some());
        assert!(admission.reserve(a).is_none());
        let third = admission.reserve(b);
        assert!(third.is_some());
        assert!(admission.reserve(b).is_none());

        drop(second);
        assert!(admission.reserve(same_host).is_some());
        drop((first, third));
        assert!(admission.taken().by_source.is_empty());
    }

    #[test]
    fn nodes_have_slots_of_their_own() {
        let admission = admission();
        let slot = || admission.reserve("10.0.0.1".parse().unwrap()).unwrap();

        let node = slot().for_node();
        assert!(node.is_some());
        assert!(slot().for_node().is_none());
        drop(node);

        assert!(slot().for_node().is_some());
        let taken = admission.taken();
        assert_eq!((taken.nodes, taken.unauthenticated), (0, 0));
    }
}
