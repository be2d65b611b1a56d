//! The host's network, as a table.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    rc::Rc,
};

use ipnet::IpNet;
use overlay_model::UnderlayRoute;

use crate::control::{OperationError, Underlay, UnderlayDevice};

/// Underlay routes by destination, shared with the test.
#[derive(Clone, Debug, Default)]
pub(in crate::control) struct FakeUnderlay {
    pub(in crate::control) underlay_routes: Rc<RefCell<BTreeMap<IpAddr, UnderlayRoute>>>,
    pub(in crate::control) own_device: Option<UnderlayDevice>,
    pub(in crate::control) own_addresses: Rc<RefCell<BTreeMap<IpAddr, u32>>>,
}

impl Underlay for FakeUnderlay {
    fn underlay_routes(
        &mut self,
        _source: IpAddr,
        destinations: &mut dyn Iterator<Item = IpAddr>,
    ) -> Result<BTreeMap<IpAddr, UnderlayRoute>, OperationError> {
        let underlay_routes = self.underlay_routes.borrow();
        let way = |address| Some((address, *underlay_routes.get(&address)?));
        Ok(destinations.filter_map(way).collect())
    }

    fn own_addresses(&mut self) -> Result<BTreeMap<IpAddr, u32>, OperationError> {
        Ok(self.own_addresses.borrow().clone())
    }

    fn own_ranges(
        &mut self,
        _listed: &BTreeMap<IpAddr, u32>,
    ) -> Result<BTreeSet<IpNet>, OperationError> {
        Ok(BTreeSet::new())
    }

    fn client_devices(&mut self) -> Result<Vec<UnderlayDevice>, OperationError> {
        let own = self.own_addresses.borrow();
        let devices = own.values().filter(|ifindex| **ifindex != 0);
        let card = |&ifindex| UnderlayDevice {
            ifindex,
            mtu: 1500,
            is_ethernet: true,
            is_virtual: false,
        };
        Ok(devices.map(card).collect())
    }

    fn takes_xdp_frames(&mut self, _ifindex: u32) -> bool {
        true
    }

    fn device_of(&mut self, _address: IpAddr) -> Result<Option<UnderlayDevice>, OperationError> {
        Ok(self.own_device)
    }
}
