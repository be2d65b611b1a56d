//! Recent samples, from which rates are calculated.

use std::collections::{BTreeMap, VecDeque};

use overlay_api::types::Event;

use super::{rate::per_second, sample::Sample};

/// Example packets kept per drop reason, each with different addresses.
const EXAMPLES: usize = 3;

/// Samples per average: estimates based on few packets fluctuate from second to second.
const SAMPLES: usize = 10;

/// The latest samples, and what was dropped since the first one.
#[derive(Debug)]
pub(super) struct History {
    pub(super) latest: Sample,
    /// Why the agent is unreachable, if it is.
    pub(super) stale_reason: Option<String>,
    /// Those before the latest, the oldest first.
    past: VecDeque<Sample>,
    /// Drops by reason in the first sample.
    before: BTreeMap<String, u64>,
    examples: BTreeMap<String, VecDeque<Event>>,
}

impl History {
    pub(super) fn new(first: Sample) -> Self {
        let drops = first.stats.iter().flat_map(|stats| &stats.drops);
        Self {
            before: drops
                .map(|drop| (drop.reason.clone(), drop.packets))
                .collect(),
            latest: first,
            stale_reason: None,
            past: VecDeque::new(),
            examples: BTreeMap::new(),
        }
    }

    pub(super) fn add(&mut self, sample: Sample) {
        self.stale_reason = None;
        self.past
            .push_back(std::mem::replace(&mut self.latest, sample));
        if self.past.len() > SAMPLES {
            self.past.pop_front();
        }
    }

    /// Remembers a dropped packet, instead of an older one between the same addresses.
    pub(super) fn add_drop(&mut self, event: Event) {
        let examples = self.examples.entry(event.reason.clone()).or_default();
        examples.retain(|known| {
            (known.source, known.destination, &known.endpoint)
                != (event.source, event.destination, &event.endpoint)
        });
        examples.push_front(event);
        examples.truncate(EXAMPLES);
    }

    /// The last dropped packets of a reason, the newest first.
    pub(super) fn examples(&self, reason: &str) -> impl Iterator<Item = &Event> {
        self.examples.get(reason).into_iter().flatten()
    }

    /// Reasons of which there are examples.
    pub(super) fn reasons(&self) -> impl Iterator<Item = &String> {
        self.examples.keys()
    }

    /// Packets dropped for a reason since the first sample, of all that were counted.
    pub(super) fn dropped(&self, reason: &str, counted: u64) -> u64 {
        let before = self.before.get(reason).copied().unwrap_or_default();
        counted.checked_sub(before).unwrap_or(counted)
    }

    /// The rates of counters since the sample before, by what they count. What was not counted then has none yet.
    pub(super) fn rates<'a, K: Ord>(
        &'a self,
        counters: impl Fn(&'a Sample) -> BTreeMap<K, u64>,
    ) -> BTreeMap<K, u64> {
        self.rates_since(self.past.len().saturating_sub(1), counters)
    }

    /// The same over the last [`SAMPLES`], or since something was first counted in them.
    pub(super) fn averages<'a, K: Ord>(
        &'a self,
        counters: impl Fn(&'a Sample) -> BTreeMap<K, u64>,
    ) -> BTreeMap<K, u64> {
        self.rates_since(0, counters)
    }

    fn rates_since<'a, K: Ord>(
        &'a self,
        first: usize,
        counters: impl Fn(&'a Sample) -> BTreeMap<K, u64>,
    ) -> BTreeMap<K, u64> {
        let past = self.past.iter().skip(first);
        let past: Vec<_> = past
            .map(|sample| (sample.taken, counters(sample)))
            .collect();
        let now = counters(&self.latest).into_iter();
        now.filter_map(|(key, now)| {
            let mut past = past.iter();
            let (taken, before) =
                past.find_map(|(taken, counters)| Some((*taken, *counters.get(&key)?)))?;
            let elapsed = self.latest.taken.duration_since(taken);
            Some((key, per_second(before, now, elapsed)))
        })
        .collect()
    }
}
