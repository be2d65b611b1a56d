//! This node's endpoints, with change tracking so that the cost of an event does not grow with their number.

use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    sync::Arc,
};

use overlay_model::{Attachment, OverlayAddress, Vni};

use crate::member::claims::claimed_places;

/// The endpoints, by identifier.
#[derive(Debug, Default)]
pub(super) struct Endpoints {
    all: BTreeMap<String, Arc<Attachment>>,
    /// How many each network has; never 0.
    counts: BTreeMap<Vni, usize>,
    touched: BTreeSet<String>,
    vacated: BTreeSet<OverlayAddress>,
}

#[derive(Debug, Default)]
pub(super) struct Changes {
    /// Those that are new, or whose claims may differ.
    pub(super) touched: Vec<Arc<Attachment>>,
    /// Identifiers of those that are gone.
    pub(super) gone: Vec<String>,
    /// Addresses that no connected endpoint has any more.
    pub(super) vacated: BTreeSet<OverlayAddress>,
}

impl Endpoints {
    /// All endpoints start as changed. `announced` may include addresses of endpoints that disappeared while the agent
    /// was down.
    pub(super) fn new(
        all: impl Iterator<Item = Arc<Attachment>>,
        announced: BTreeSet<OverlayAddress>,
    ) -> Self {
        let mut endpoints = Self {
            vacated: announced,
            ..Self::default()
        };
        all.for_each(|endpoint| endpoints.insert(endpoint));
        endpoints
    }

    /// Adds an endpoint, or replaces the one with its identifier.
    pub(super) fn insert(&mut self, endpoint: Arc<Attachment>) {
        self.remove(&endpoint.id);
        *self.counts.entry(endpoint.vni).or_default() += 1;
        self.all.insert(endpoint.id.clone(), endpoint);
    }

    pub(super) fn remove(&mut self, id: &str) {
        self.touch(id);
        let Some(endpoint) = self.all.remove(id) else {
            return;
        };
        self.vacated.extend(claimed_places(&endpoint));
        if let Some(count @ 2..) = self.counts.remove(&endpoint.vni) {
            self.counts.insert(endpoint.vni, count - 1);
        }
    }

    /// Notes that the state of an endpoint's task may have changed.
    pub(super) fn touch(&mut self, id: &str) {
        self.touched.insert(id.to_owned());
    }

    pub(super) fn touch_all(&mut self) {
        self.touch_where(|_| true);
    }

    pub(super) fn touch_where(&mut self, is_touched: impl Fn(&Attachment) -> bool) {
        let touched = self.all.iter().filter(|(_, it)| is_touched(it));
        self.touched.extend(touched.map(|(id, _)| id.clone()));
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.all.contains_key(id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Arc<Attachment>> {
        self.all.values()
    }

    /// The networks that have an endpoint.
    pub(super) fn networks(&self) -> impl Iterator<Item = Vni> {
        self.counts.keys().copied()
    }

    /// The changes since the last call.
    pub(super) fn take_changes(&mut self) -> Changes {
        let mut changes = Changes {
            vacated: mem::take(&mut self.vacated),
            ..Changes::default()
        };
        for id in mem::take(&mut self.touched) {
            match self.all.get(&id) {
                Some(endpoint) => changes.touched.push(Arc::clone(endpoint)),
                None => changes.gone.push(id),
            }
        }
        for place in changes
            .touched
            .iter()
            .flat_map(|endpoint| claimed_places(endpoint))
        {
            changes.vacated.remove(&place);
        }
        changes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{attachment, blue};

    fn unchanged(count: u8) -> Endpoints {
        let all = (1..=count).map(|number| Arc::new(attachment(number)));
        let mut endpoints = Endpoints::new(all, BTreeSet::new());
        assert_eq!(endpoints.take_changes().touched.len(), usize::from(count));
        endpoints
    }

    #[test]
    fn an_endpoint_that_comes_or_goes_touches_no_other() {
        let mut endpoints = unchanged(100);

        endpoints.insert(Arc::new(attachment(101)));
        endpoints.remove(&attachment(7).id);

        let changes = endpoints.take_changes();
        assert_eq!(changes.touched, [Arc::new(attachment(101))]);
        assert_eq!(changes.gone, [attachment(7).id]);
        assert_eq!(changes.vacated, claimed_places(&attachment(7)).collect());
    }

    #[test]
    fn an_address_that_passes_to_another_endpoint_is_not_vacated() {
        let mut endpoints = unchanged(1);
        let id = attachment(2).id;

        endpoints.remove(&attachment(1).id);
        assert_eq!(endpoints.networks().count(), 0);
        endpoints.insert(Arc::new(Attachment {
            id,
            ..attachment(1)
        }));

        assert!(endpoints.take_changes().vacated.is_empty());
    }

    #[test]
    fn an_endpoint_that_is_isolated_vacates_its_addresses_and_keeps_its_network() {
        let mut endpoints = unchanged(1);
        let conflict = Some("lost".to_owned());

        endpoints.insert(Arc::new(Attachment {
            conflict,
            ..attachment(1)
        }));

        assert_eq!(
            endpoints.take_changes().vacated,
            claimed_places(&attachment(1)).collect()
        );
        assert!(endpoints.networks().eq([blue()]));
    }
}
