//! `STATION` and `LISTENER`: who gets frames for Ethernet addresses and for groups.

use overlay_common::switch::{
    self, LIST_ENDPOINTS, LIST_NODES, LIST_NODES_BY_NUMBER, StationKey, mac_bytes, mac_number,
};
use overlay_model::{
    MacAddress, OverlayAddress, Vni,
    switch::{List, ListenerKey, LocalMac, MAX_ENDPOINTS, MAX_NODES},
};

use super::Codec;

const _: () = assert!(MAX_ENDPOINTS == switch::MAX_ENDPOINTS && MAX_NODES == switch::MAX_NODES);

/// The bits of a position.
const POSITION: u32 = LIST_NODES - 1;

impl Codec for LocalMac {
    type Encoded = StationKey;

    fn encode(self) -> StationKey {
        StationKey::new(self.vni.into(), mac_number(&self.mac.0))
    }

    fn decode(key: StationKey) -> Option<Self> {
        let station = Self {
            vni: Vni::decode(key.vni)?,
            mac: MacAddress(mac_bytes(key.mac)),
        };
        (station.encode() == key).then_some(station)
    }
}

impl Codec for ListenerKey {
    type Encoded = switch::ListenerKey;

    fn encode(self) -> switch::ListenerKey {
        let list = match self.list {
            List::Endpoints => LIST_ENDPOINTS,
            List::Nodes => LIST_NODES,
            List::NodesByNumber => LIST_NODES_BY_NUMBER,
        };
        switch::ListenerKey {
            group: self.group.address.into(),
            vni: self.group.vni.into(),
            number: list | self.position,
        }
    }

    fn decode(key: switch::ListenerKey) -> Option<Self> {
        Some(Self {
            group: OverlayAddress {
                vni: Vni::decode(key.vni)?,
                address: key.group.into(),
            },
            list: match key.number & !POSITION {
                LIST_ENDPOINTS => List::Endpoints,
                LIST_NODES => List::Nodes,
                LIST_NODES_BY_NUMBER => List::NodesByNumber,
                _ => return None,
            },
            position: key.number & POSITION,
        })
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::switch::{ANNOUNCEMENT, BROADCAST, UNCHECKED};

    use super::*;

    #[test]
    fn the_agent_and_the_programs_have_the_same_groups() {
        assert_eq!(
            [BROADCAST, UNCHECKED, ANNOUNCEMENT].map(Codec::encode),
            [
                switch::GROUP_BROADCAST,
                switch::GROUP_UNCHECKED,
                switch::GROUP_ANNOUNCEMENT
            ]
        );
    }
}
