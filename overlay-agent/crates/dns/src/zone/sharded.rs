//! A map for frequent snapshots that differ in a few entries.

use std::{
    borrow::Borrow,
    collections::BTreeMap,
    hash::{DefaultHasher, Hash, Hasher as _},
    sync::Arc,
};

use overlay_model::differences;

/// Number of shards. A change copies one shard and the list of all, which at 100 000 entries cost about the same.
const SHARDS: usize = 256;

/// A copy-on-write map in shards: a copy shares all of them, a change copies the one that it affects.
#[derive(Clone, Debug)]
pub(super) struct Sharded<K, V> {
    /// Empty as long as the map is, to save memory.
    shards: Vec<Arc<BTreeMap<K, V>>>,
    length: usize,
}

impl<K, V> Default for Sharded<K, V> {
    fn default() -> Self {
        Self {
            shards: Vec::new(),
            length: 0,
        }
    }
}

impl<K: Clone + Ord + Hash, V: Clone> Sharded<K, V> {
    pub(super) fn len(&self) -> usize {
        self.length
    }

    /// All keys, in no particular order.
    pub(super) fn keys(&self) -> impl Iterator<Item = &K> {
        self.shards.iter().flat_map(|shard| shard.keys())
    }

    pub(super) fn get<Q: Ord + Hash + ?Sized>(&self, key: &Q) -> Option<&V>
    where
        K: Borrow<Q>,
    {
        self.shards.get(shard(key))?.get(key)
    }

    /// Sets the value of a key; `None` removes the key.
    pub(super) fn set(&mut self, key: K, value: Option<V>) {
        let Some(value) = value else {
            if self.get(&key).is_some() {
                self.part(&key).remove(&key);
                self.length -= 1;
            }
            return;
        };
        if self.shards.is_empty() {
            self.shards = vec![Arc::default(); SHARDS];
        }
        if self.part(&key).insert(key, value).is_none() {
            self.length += 1;
        }
    }

    /// The entries that differ from those of an earlier copy. It only visits the shards that have changed.
    pub(super) fn changes_since(&self, before: &Self) -> Vec<(K, Option<V>)>
    where
        V: PartialEq,
    {
        let (empty, mut changes) = (Arc::default(), Vec::new());
        for at in 0..SHARDS {
            let [old, new] = [before, self].map(|it| it.shards.get(at).unwrap_or(&empty));
            if !Arc::ptr_eq(old, new) {
                changes.extend(differences(old, new));
            }
        }
        changes
    }

    fn part(&mut self, key: &K) -> &mut BTreeMap<K, V> {
        Arc::make_mut(&mut self.shards[shard(key)])
    }
}

impl<K: Clone + Ord + Hash, T: Clone + Ord> Sharded<K, Vec<T>> {
    /// Adds an item to the list of a key, which stays sorted and without duplicates.
    pub(super) fn add(&mut self, key: K, item: T) {
        let mut list = self.get(&key).cloned().unwrap_or_default();
        if let Err(at) = list.binary_search(&item) {
            list.insert(at, item);
            self.set(key, Some(list));
        }
    }

    /// Removes an item from the list of a key, and the key with its last item.
    pub(super) fn take(&mut self, key: &K, item: &T) {
        let Some(list) = self.get(key) else {
            return;
        };
        if let Ok(at) = list.binary_search(item) {
            let mut list = list.clone();
            list.remove(at);
            self.set(key.clone(), Some(list).filter(|list| !list.is_empty()));
        }
    }
}

fn shard<Q: Hash + ?Sized>(key: &Q) -> usize {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    usize::try_from(hasher.finish() % SHARDS as u64).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snapshot_stays_what_it_was() {
        let mut map = Sharded::default();
        for number in 0..1000_u32 {
            map.set(number, Some(number));
        }
        let snapshot = map.clone();

        map.set(7, None);
        map.set(8, Some(80));
        map.set(1000, Some(1000));

        assert_eq!(snapshot.len(), 1000);
        assert_eq!((snapshot.get(&7), snapshot.get(&8)), (Some(&7), Some(&8)));
        assert_eq!(snapshot.get(&1000), None);
        assert_eq!(map.len(), 1000);
        assert_eq!((map.get(&7), map.get(&8)), (None, Some(&80)));
    }

    #[test]
    fn a_change_copies_one_part() {
        let mut map = Sharded::default();
        for number in 0..1000_u32 {
            map.set(number, Some(()));
        }
        let snapshot = map.clone();

        map.set(7, None);

        let shared = map.shards.iter().zip(&snapshot.shards);
        let copied = shared.filter(|(one, other)| !Arc::ptr_eq(one, other));
        assert_eq!(copied.count(), 1);
    }

    #[test]
    fn lists_are_ascending_and_end_when_they_are_empty() {
        let mut map: Sharded<&str, Vec<u8>> = Sharded::default();
        for item in [3, 1, 2, 3] {
            map.add("a", item);
        }
        assert_eq!(map.get("a"), Some(&vec![1, 2, 3]));

        for item in [1, 9, 3, 2] {
            map.take(&"a", &item);
        }
        map.take(&"b", &1);

        assert_eq!(map.get("a"), None);
        assert_eq!(map.len(), 0);
    }
}
