//! Which addresses of a name a container's rules and theirs let it reach. Pure.

use std::{collections::BTreeMap, net::IpAddr};

use overlay_datapath::control::policy::{Counterpart, Subject};
use overlay_dns::Zone;
use overlay_model::{
    Attachment, OverlayAddress,
    policy::{self, Direction},
};

use crate::shared::Directory;

/// Among more addresses, all tasks of a service count as one.
const FEW: usize = 16;

/// The own rules of other nodes' containers are not known here.
pub(super) fn retain(
    directory: &Directory,
    zone: &Zone,
    asker: &Attachment,
    addresses: &mut Vec<IpAddr>,
) {
    let (vni, network) = (asker.vni, zone.view().networks.get(&asker.vni));
    let sender = Subject::new(asker, network);
    let may_reach = |place: OverlayAddress| {
        let (service, local) = (zone.service_behind(place), directory.at(place));
        let has_lists = sender.has_lists()
            || service.is_some_and(|it| policy::is_in_labels(&it.labels))
            || local.is_some_and(|it| it.policy.has_lists());
        if !has_lists || local.is_some_and(|it| it.id == asker.id) {
            return true;
        }
        let mut receiver = network.map(Subject::of_network).unwrap_or_default();
        receiver.own = local.map(|it| it.policy.clone()).unwrap_or_default();
        receiver.own.service = service.map(Into::into);
        let names = local.map_or_else(|| zone.identity(place), |it| it.names());
        let mut own = asker.addresses();
        let own = own.find(|it| it.is_ipv4() == place.address.is_ipv4());
        own.is_none_or(|own| {
            receiver.admits(
                Direction::From,
                &Counterpart::inside(own, asker.names().as_ref()),
            )
        }) && sender.admits(
            Direction::To,
            &Counterpart::inside(place.address, names.as_ref()),
        )
    };
    let (mut by_service, are_many) = (BTreeMap::new(), addresses.len() > FEW);
    addresses.retain(|&address| {
        let place = OverlayAddress { vni, address };
        match zone.service_behind(place).filter(|_| are_many) {
            Some(service) => *by_service
                .entry((service.id, address.is_ipv4()))
                .or_insert_with(|| may_reach(place)),
            None => may_reach(place),
        }
    });
}
