//! What has changed between two versions of a map.

use std::collections::BTreeMap;

/// The keys whose values differ, each with its value in `after`. It takes one pass over both.
pub fn differences<K: Clone + Ord, V: Clone + PartialEq>(
    before: &BTreeMap<K, V>,
    after: &BTreeMap<K, V>,
) -> Vec<(K, Option<V>)> {
    let (mut old, mut changes) = (before.iter().peekable(), Vec::new());
    for (key, value) in after {
        while let Some((gone, _)) = old.next_if(|(it, _)| *it < key) {
            changes.push((gone.clone(), None));
        }
        let former = old.next_if(|(it, _)| *it == key);
        if former.is_none_or(|(_, former)| former != value) {
            changes.push((key.clone(), Some(value.clone())));
        }
    }
    changes.extend(old.map(|(gone, _)| (gone.clone(), None)));
    changes
}

pub fn apply_differences<K: Ord, V>(map: &mut BTreeMap<K, V>, changes: Vec<(K, Option<V>)>) {
    for (key, value) in changes {
        match value {
            Some(value) => map.insert(key, value),
            None => map.remove(&key),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removed_changed_and_new_keys_are_found() {
        let before = [(1, 'a'), (2, 'b'), (3, 'c'), (5, 'e')].into();
        let after = [(2, 'b'), (3, 'x'), (4, 'd')].into();

        assert_eq!(
            differences(&before, &after),
            [(1, None), (3, Some('x')), (4, Some('d')), (5, None)]
        );
    }
}
