//! The endpoints of this node, indexed by identifier, name, interface, address, namespace and transit position.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    path::{Path, PathBuf},
    sync::Arc,
};

use overlay_model::{Attachment, Lease, NamespaceId, OverlayAddress, TransitPools, Vni};

/// Endpoints by ID, with indexes that map everything else to the ID. The indexes are always consistent. A reserved
/// address maps to an empty ID until its endpoint is created.
#[derive(Clone, Debug, Default)]
pub(crate) struct Directory {
    endpoints: BTreeMap<String, Arc<Attachment>>,
    names: BTreeMap<(String, String), String>,
    interfaces: BTreeMap<u32, String>,
    places: BTreeMap<OverlayAddress, String>,
    namespaces: BTreeMap<(NamespaceId, Vni), String>,
    paths: BTreeSet<(PathBuf, String)>,
    transits: BTreeMap<u32, String>,
}

/// More than one identifier has this prefix.
#[derive(Debug, Eq, PartialEq)]
pub(crate) struct Ambiguous;

impl Directory {
    /// Adds an endpoint; replaces one with the same identifier.
    pub(crate) fn insert(&mut self, attachment: impl Into<Arc<Attachment>>) {
        let attachment = attachment.into();
        self.remove(&attachment.id);
        let id = attachment.id.clone();
        let name = (attachment.network.clone(), attachment.name.clone());
        self.names.insert(name, id.clone());
        self.interfaces.insert(attachment.host_ifindex, id.clone());
        for place in attachment.places() {
            self.places.insert(place, id.clone());
        }
        self.namespaces
            .insert((attachment.namespace, attachment.vni), id.clone());
        self.paths.insert((attachment.netns.clone(), id.clone()));
        if let Some(position) = attachment.transit {
            self.transits.insert(position, id.clone());
        }
        self.endpoints.insert(id, attachment);
    }

    pub(crate) fn remove(&mut self, id: &str) -> Option<Arc<Attachment>> {
        let attachment = self.endpoints.remove(id)?;
        self.names
            .remove(&(attachment.network.clone(), attachment.name.clone()));
        self.interfaces.remove(&attachment.host_ifindex);
        for place in attachment.places() {
            self.places.remove(&place);
        }
        self.namespaces
            .remove(&(attachment.namespace, attachment.vni));
        self.paths
            .remove(&(attachment.netns.clone(), id.to_owned()));
        if let Some(position) = attachment.transit {
            self.transits.remove(&position);
        }
        Some(attachment)
    }

    /// Reserves an address for an endpoint that will be created later.
    pub(crate) fn reserve(&mut self, place: OverlayAddress) {
        self.places.entry(place).or_default();
    }

    pub(crate) fn is_reserved(&self, place: OverlayAddress) -> bool {
        self.places.get(&place).is_some_and(String::is_empty)
    }

    /// Frees an address that no endpoint has.
    pub(crate) fn release(&mut self, place: OverlayAddress) {
        if self.is_reserved(place) {
            self.places.remove(&place);
        }
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Attachment> + Clone {
        self.endpoints.values().map(|attachment| &**attachment)
    }

    /// All endpoints, for use after the lock is released.
    pub(crate) fn list(&self) -> Vec<Arc<Attachment>> {
        self.endpoints.values().map(Arc::clone).collect()
    }

    /// A copy of all endpoints, by identifier.
    pub(crate) fn all(&self) -> BTreeMap<String, Arc<Attachment>> {
        self.endpoints.clone()
    }

    pub(crate) fn by_id(&self) -> &BTreeMap<String, Arc<Attachment>> {
        &self.endpoints
    }

    pub(crate) fn get(&self, id: &str) -> Option<&Arc<Attachment>> {
        self.endpoints.get(id)
    }

    pub(crate) fn len(&self) -> usize {
        self.endpoints.len()
    }

    /// The first free position in the transit pools; `None` if all are taken.
    pub(crate) fn free_transit(&self, pools: TransitPools) -> Option<u32> {
        let mut taken = self.transits.range(1..).map(|(position, _)| position);
        (1..=pools.last()).find(|position| taken.next() != Some(position))
    }

    pub(crate) fn has_transit(&self, position: u32) -> bool {
        self.transits.contains_key(&position)
    }

    /// The number of assigned and reserved addresses.
    pub(crate) fn addresses(&self) -> usize {
        self.places.len()
    }

    /// The one with this name in this network.
    pub(crate) fn named(&self, network: &str, name: &str) -> Option<&Arc<Attachment>> {
        let id = self.names.get(&(network.to_owned(), name.to_owned()))?;
        self.endpoints.get(id)
    }

    /// The one behind this host end.
    pub(crate) fn by_ifindex(&self, ifindex: u32) -> Option<&Arc<Attachment>> {
        self.endpoints.get(self.interfaces.get(&ifindex)?)
    }

    /// The one with this address.
    pub(crate) fn at(&self, place: OverlayAddress) -> Option<&Arc<Attachment>> {
        self.endpoints.get(self.places.get(&place)?)
    }

    /// The one of this namespace in this network.
    pub(crate) fn of_namespace(
        &self,
        namespace: NamespaceId,
        vni: Vni,
    ) -> Option<&Arc<Attachment>> {
        self.endpoints.get(self.namespaces.get(&(namespace, vni))?)
    }

    /// The one with this position in the transit pools.
    pub(crate) fn at_transit(&self, position: u32) -> Option<&Arc<Attachment>> {
        self.endpoints.get(self.transits.get(&position)?)
    }

    /// All of one namespace, in the order of networks.
    pub(crate) fn all_of_namespace(
        &self,
        namespace: NamespaceId,
    ) -> impl Iterator<Item = &Arc<Attachment>> {
        let first = (namespace, Vni::LEAST);
        let from_there = self.namespaces.range(first..);
        from_there
            .take_while(move |((of, _), _)| *of == namespace)
            .filter_map(|(_, id)| self.endpoints.get(id))
    }

    /// All that were attached with this path of a namespace, also those whose interfaces are not in it yet.
    pub(crate) fn all_of_path(&self, path: &Path) -> impl Iterator<Item = &Arc<Attachment>> {
        let from_there = self.paths.range((path.to_owned(), String::new())..);
        from_there
            .take_while(move |(of, _)| of == path)
            .filter_map(|(_, id)| self.endpoints.get(id))
    }

    /// Addresses in a network that endpoints have, from `first` to `last`, ascending.
    pub(crate) fn taken(
        &self,
        vni: Vni,
        first: IpAddr,
        last: IpAddr,
    ) -> impl Iterator<Item = IpAddr> + '_ {
        let range = OverlayAddress {
            vni,
            address: first,
        }..=OverlayAddress { vni, address: last };
        self.places.range(range).map(|(place, _)| place.address)
    }

    /// Whether an endpoint has an address of a lease.
    pub(crate) fn uses(&self, lease: &Lease) -> bool {
        let (first, last) = (lease.block.network(), lease.block.broadcast());
        self.taken(lease.vni, first, last).next().is_some()
    }

    /// The endpoint with the identifier `reference`; else those with this name; else the one whose identifier has this
    /// prefix. In one network or in all.
    pub(crate) fn find(
        &self,
        reference: &str,
        network: Option<&str>,
    ) -> Result<Vec<Arc<Attachment>>, Ambiguous> {
        let is_in =
            |attachment: &Attachment| network.is_none_or(|network| attachment.network == network);
        if let Some(attachment) = self.get(reference).filter(|attachment| is_in(attachment)) {
            return Ok(vec![Arc::clone(attachment)]);
        }
        let all = self
            .endpoints
            .values()
            .filter(|attachment| is_in(attachment));
        let named: Vec<_> = all
            .filter(|attachment| attachment.name == reference)
            .cloned()
            .collect();
        if !named.is_empty() || reference.is_empty() {
            return Ok(named);
        }
        let from = self.endpoints.range(reference.to_owned()..);
        let alike = from.take_while(|(id, _)| id.starts_with(reference));
        let alike: Vec<_> = alike
            .map(|(_, attachment)| Arc::clone(attachment))
            .filter(|attachment| is_in(attachment))
            .collect();
        if alike.len() > 1 {
            Err(Ambiguous)
        } else {
            Ok(alike)
        }
    }

    /// Indexes of every host end.
    pub(crate) fn host_ends(&self) -> BTreeSet<u32> {
        self.interfaces.keys().copied().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::attachment;

    fn directory() -> Directory {
        let mut directory = Directory::default();
        directory.insert(attachment(1));
        directory.insert(attachment(2));
        directory
    }

    #[test]
    fn an_endpoint_is_found_by_every_index() {
        let directory = directory();
        let second = attachment(2);
        let place = OverlayAddress {
            vni: second.vni,
            address: second.addresses().next().unwrap(),
        };

        assert_eq!(**directory.named("blue", "c2").unwrap(), second);
        assert_eq!(**directory.by_ifindex(second.host_ifindex).unwrap(), second);
        assert_eq!(**directory.at(place).unwrap(), second);
        assert_eq!(
            **directory
                .of_namespace(second.namespace, second.vni)
                .unwrap(),
            second
        );
        assert_eq!(directory.find(&second.id, None).unwrap().len(), 1);
        assert_eq!(directory.find(&second.id[..3], None).unwrap().len(), 1);
    }

    #[test]
    fn nothing_of_a_removed_endpoint_is_left() {
        let mut directory = directory();

        let gone = directory.remove(&attachment(2).id).unwrap();

        assert_eq!(directory.len(), 1);
        assert!(directory.named("blue", "c2").is_none());
        assert!(directory.by_ifindex(gone.host_ifindex).is_none());
        assert!(directory.find("c2", None).unwrap().is_empty());
        assert_eq!(directory.addresses(), 1);
    }

    #[test]
    fn a_reserved_address_is_taken_until_its_endpoint_has_come_and_gone() {
        let mut directory = Directory::default();
        let one = attachment(1);
        let (vni, address) = (one.vni, one.addresses().next().unwrap());
        let place = OverlayAddress { vni, address };
        let is_taken =
            |directory: &Directory| directory.taken(vni, address, address).next().is_some();

        directory.reserve(place);
        assert!(is_taken(&directory) && directory.at(place).is_none());
        directory.insert(one.clone());
        directory.reserve(place);
        directory.release(place);
        assert!(directory.at(place).is_some());
        directory.remove(&one.id);
        assert!(!is_taken(&directory));

        directory.reserve(place);
        directory.release(place);
        assert!(!is_taken(&directory));
    }

    #[test]
    fn a_name_is_looked_for_in_one_network_or_in_all() {
        let directory = directory();

        assert_eq!(directory.find("c1", None).unwrap().len(), 1);
        assert_eq!(directory.find("c1", Some("blue")).unwrap().len(), 1);
        assert!(directory.find("c1", Some("red")).unwrap().is_empty());
        assert!(directory.find("", None).unwrap().is_empty());
    }

    #[test]
    fn a_short_identifier_of_several_is_ambiguous() {
        let mut directory = directory();
        let mut third = attachment(3);
        third.id = format!("{}f", &attachment(2).id[..63]);
        directory.insert(third);

        assert_eq!(directory.find(&attachment(2).id[..4], None), Err(Ambiguous));
    }
}
