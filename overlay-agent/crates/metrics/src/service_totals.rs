//! Adds up what the tasks of each service have sent and received.
//!
//! The counters of a task end with it. A plain sum would fall then, and Prometheus takes a falling counter for one that
//! began anew: it would show traffic that never was.

use std::collections::{BTreeMap, BTreeSet};

use overlay_api::types::{EndpointTraffic, Traffic, Volume};

/// What endpoints have sent and received.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Volumes {
    pub sent: Volume,
    pub received: Volume,
}

/// The sums, by the names of service and network.
pub type ServiceVolumes = BTreeMap<(String, String), Volumes>;

/// The sums of all services, which never fall while the service exists.
#[derive(Debug, Default)]
pub struct ServiceTotals {
    sums: ServiceVolumes,
    /// The counters of each endpoint at the last update, by identifier and network; `None` before the first.
    seen: Option<BTreeMap<(String, String), Volumes>>,
}

impl ServiceTotals {
    /// Adds what has come since the last update. The first one only remembers the counters, because an earlier agent may
    /// have counted them.
    pub fn update(&mut self, traffic: &Traffic) -> &ServiceVolumes {
        let before = self.seen.take();
        let mut seen = BTreeMap::new();
        let services = traffic.services.iter();
        let services: BTreeSet<&str> = services.map(|service| service.name.as_str()).collect();
        self.sums
            .retain(|(service, _), _| services.contains(service.as_str()));
        for endpoint in &traffic.endpoints {
            let Some(service) = &endpoint.service else {
                continue;
            };
            let key = (endpoint.id.clone(), endpoint.network.clone());
            let now = volumes(endpoint);
            let last = match &before {
                Some(before) => before.get(&key).copied().unwrap_or_default(),
                None => now,
            };
            let series = (service.clone(), endpoint.network.clone());
            let sum = self.sums.entry(series).or_default();
            add(&mut sum.sent, now.sent, last.sent);
            add(&mut sum.received, now.received, last.received);
            seen.insert(key, now);
        }
        self.seen = Some(seen);
        &self.sums
    }
}

fn volumes(endpoint: &EndpointTraffic) -> Volumes {
    Volumes {
        sent: endpoint.sent,
        received: endpoint.received,
    }
}

/// Adds what a counter has gained. One that has fallen began anew.
fn add(sum: &mut Volume, now: Volume, last: Volume) {
    let gain = |now: u64, last: u64| now.checked_sub(last).unwrap_or(now);
    sum.packets += gain(now.packets, last.packets);
    sum.bytes += gain(now.bytes, last.bytes);
}

#[cfg(test)]
mod tests {
    use overlay_api::types::ServiceTraffic;
    use overlay_model::ServiceId;

    use super::*;

    fn traffic(tasks: &[(&str, u64)]) -> Traffic {
        let volume = |bytes| Volume { packets: 1, bytes };
        let endpoint = |(id, bytes): &(&str, u64)| EndpointTraffic {
            id: (*id).to_owned(),
            name: (*id).to_owned(),
            network: "blue".to_owned(),
            addresses: Vec::new(),
            service: Some("web".to_owned()),
            sent: volume(*bytes),
            received: volume(0),
        };
        Traffic {
            endpoints: tasks.iter().map(endpoint).collect(),
            services: vec![ServiceTraffic {
                id: ServiceId::from_random(1),
                name: "web".to_owned(),
                opened: 0,
                refused: 0,
                failed: 0,
                drained: 0,
                cut: 0,
                tasks: Vec::new(),
            }],
            ..Traffic::default()
        }
    }

    #[test]
    fn a_task_that_ends_leaves_its_traffic_in_the_sum() {
        let mut totals = ServiceTotals::default();
        let mut sent = |tasks: &[(&str, u64)]| {
            let sums = totals.update(&traffic(tasks));
            sums.values().map(|sum| sum.sent.bytes).sum::<u64>()
        };

        assert_eq!(sent(&[("a", 1000), ("b", 500)]), 0);
        assert_eq!(sent(&[("a", 1100), ("b", 500)]), 100);
        assert_eq!(sent(&[("b", 550)]), 150);
        assert_eq!(sent(&[("b", 550), ("c", 30)]), 180);
        assert_eq!(sent(&[("b", 7), ("c", 30)]), 187);
        assert_eq!(sent(&[]), 187);
    }

    #[test]
    fn a_removed_service_is_forgotten() {
        let mut totals = ServiceTotals::default();
        totals.update(&traffic(&[("a", 1)]));

        assert!(totals.update(&Traffic::default()).is_empty());
    }
}
