//! The subnets and addresses that the address driver has given to Docker, until the network driver hears of them.

use std::{collections::BTreeMap, net::IpAddr};

use ipnet::IpNet;
use parking_lot::Mutex;

use super::{pools::Offers, restarts::Restarts};
use crate::member::AttachPermit;

/// Docker asks for a subnet or an address in one call, and says in a later one what it is for. A subnet is at all times either
/// offered or in a network's record, so that no two networks get it.
#[derive(Debug, Default)]
pub(in crate::docker) struct Reservations {
    pub(super) offers: Mutex<Offers>,
    /// Keep the networks of reserved addresses on this node until their endpoints come.
    permits: Mutex<BTreeMap<(String, IpAddr), AttachPermit>>,
    pub(super) restarts: Mutex<Restarts>,
}

impl Reservations {
    /// Ends the offers of a new network's subnets. `save` gets the ranges that were asked for with them, and saves the record.
    pub(in crate::docker) fn hand_over<T>(
        &self,
        subnets: &[IpNet],
        save: impl FnOnce(Vec<IpNet>) -> T,
    ) -> T {
        for subnet in subnets {
            self.restarts.lock().forget(*subnet);
        }
        let mut offers = self.offers.lock();
        let ranges = subnets.iter().filter_map(|subnet| offers.range(*subnet));
        let ranges = ranges.collect();
        offers.end(subnets);
        save(ranges)
    }

    pub(super) fn keep_permit(&self, network: String, address: IpAddr, permit: AttachPermit) {
        self.permits.lock().insert((network, address), permit);
    }

    pub(in crate::docker) fn forget_permit(&self, network: &str, address: IpAddr) {
        let permit = self.permits.lock().remove(&(network.to_owned(), address));
        drop(permit);
    }

    /// These addresses must not go to the next container.
    pub(in crate::docker) fn fix(&self, addresses: impl IntoIterator<Item = IpAddr>) {
        let mut restarts = self.restarts.lock();
        for address in addresses {
            restarts.fix(address);
        }
    }

    /// Those of `addresses` that Docker has asked for by name.
    pub(in crate::docker) fn fixed(&self, addresses: &[IpAddr]) -> Vec<IpAddr> {
        let restarts = self.restarts.lock();
        let addresses = addresses.iter().copied();
        addresses.filter(|it| restarts.is_fixed(*it)).collect()
    }
}
