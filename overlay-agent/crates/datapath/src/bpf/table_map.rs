//! The types of maps that hold tables: hashes, tries and arrays.

use aya::{
    Pod,
    maps::{Array, HashMap, LpmTrie, MapData, MapError, MapType, lpm_trie::Key},
};
use zerocopy::FromZeros;

use super::codec::Codec;
use crate::control::Row;

/// A map that holds a table.
pub(super) trait TableMap {
    const KIND: MapType;
    type Key: Pod;
    type Value: Pod;

    /// The value with exactly this key.
    fn lookup(&self, key: &Self::Key) -> Result<Option<Self::Value>, MapError>;

    fn write(&mut self, key: &Self::Key, value: &Self::Value) -> Result<(), MapError>;

    fn clear(&mut self, key: &Self::Key) -> Result<(), MapError>;

    fn entries(&self) -> impl Iterator<Item = Result<(Self::Key, Self::Value), MapError>>;

    /// Visits every valid entry as a row; returns the keys of the invalid ones.
    fn visit<K: Codec<Encoded = Self::Key>, E: Codec<Encoded = Self::Value>>(
        &self,
        row: impl Fn(K, E) -> Row,
        visit: &mut dyn FnMut(Row),
    ) -> Result<Vec<Self::Key>, MapError> {
        let mut invalid = Vec::new();
        for entry in self.entries() {
            let (key, value) = entry?;
            match (K::decode(key), E::decode(value)) {
                (Some(key), Some(entry)) => visit(row(key, entry)),
                (None, _) | (_, None) => invalid.push(key),
            }
        }
        Ok(invalid)
    }

    /// Removes every invalid entry; returns how many there were.
    fn purge<K: Codec<Encoded = Self::Key>, E: Codec<Encoded = Self::Value>>(
        &mut self,
        row: impl Fn(K, E) -> Row,
    ) -> Result<u64, MapError> {
        let invalid = self.visit(row, &mut |_| {})?;
        for key in &invalid {
            self.clear(key)?;
        }
        Ok(invalid.len() as u64)
    }
}

impl<K: Pod, V: Pod> TableMap for HashMap<MapData, K, V> {
    const KIND: MapType = MapType::Hash;
    type Key = K;
    type Value = V;

    fn lookup(&self, key: &K) -> Result<Option<V>, MapError> {
        found(self.get(key, 0))
    }

    fn write(&mut self, key: &K, value: &V) -> Result<(), MapError> {
        self.insert(key, value, 0)
    }

    fn clear(&mut self, key: &K) -> Result<(), MapError> {
        self.remove(key)
    }

    fn entries(&self) -> impl Iterator<Item = Result<(K, V), MapError>> {
        self.iter()
    }
}

impl<K: Pod + PartialEq, V: Pod + PartialEq> TableMap for LpmTrie<MapData, K, V> {
    const KIND: MapType = MapType::LpmTrie;
    type Key = Key<K>;
    type Value = V;

    /// The kernel finds the longest prefix that contains the key: this one or a wider one. If it finds something else
    /// for a key that is one bit shorter, it was this one; otherwise all keys have to be compared.
    fn lookup(&self, key: &Key<K>) -> Result<Option<V>, MapError> {
        let Some(value) = found(self.get(key, 0))? else {
            return Ok(None);
        };
        let shorter = Key::new(key.prefix_len().saturating_sub(1), key.data());
        if found(self.get(&shorter, 0))? != Some(value) {
            return Ok(Some(value));
        }
        for other in self.keys() {
            let other = other?;
            if other.prefix_len() == key.prefix_len() && other.data() == key.data() {
                return Ok(Some(value));
            }
        }
        Ok(None)
    }

    fn write(&mut self, key: &Key<K>, value: &V) -> Result<(), MapError> {
        self.insert(key, value, 0)
    }

    fn clear(&mut self, key: &Key<K>) -> Result<(), MapError> {
        self.remove(key)
    }

    fn entries(&self) -> impl Iterator<Item = Result<(Key<K>, V), MapError>> {
        self.iter()
    }
}

/// An array always has all its entries; one of zeros counts as missing.
impl<V: Pod + FromZeros + PartialEq> TableMap for Array<MapData, V> {
    const KIND: MapType = MapType::Array;
    type Key = u32;
    type Value = V;

    fn lookup(&self, index: &u32) -> Result<Option<V>, MapError> {
        let value = found(self.get(index, 0))?;
        Ok(value.filter(|value| *value != V::new_zeroed()))
    }

    fn write(&mut self, index: &u32, value: &V) -> Result<(), MapError> {
        self.set(*index, value, 0)
    }

    fn clear(&mut self, index: &u32) -> Result<(), MapError> {
        self.set(*index, V::new_zeroed(), 0)
    }

    fn entries(&self) -> impl Iterator<Item = Result<(u32, V), MapError>> {
        let empty = V::new_zeroed();
        let values = (0..).zip(self.iter());
        let entries = values.map(|(index, value)| value.map(|value| (index, value)));
        entries.filter(move |entry| !matches!(entry, Ok((_, value)) if *value == empty))
    }
}

/// A value, or `None` if there is none with its key.
pub(super) fn found<V>(value: Result<V, MapError>) -> Result<Option<V>, MapError> {
    match value {
        Ok(value) => Ok(Some(value)),
        Err(MapError::KeyNotFound) => Ok(None),
        Err(error) => Err(error),
    }
}
