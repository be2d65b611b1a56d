//! Finds the line of a key in a file. The YAML parser only reports locations in errors, so this makes it fail at the
//! key.

use std::fmt;

use serde::{
    Deserializer,
    de::{DeserializeSeed, Error as _, IgnoredAny, MapAccess, SeqAccess, Visitor},
};

use super::typed;

/// One step from a value to a part of it.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Step {
    /// The value of a key.
    Key(String),
    /// An item of a list, counted from 0.
    Item(usize),
}

/// The steps from the top of the file to a value.
pub(super) type Path = Vec<Step>;

/// The line of a value's key or item, counted from 1; `None` if the file does not have it.
pub(super) fn line_of(text: &str, path: &[Step]) -> Option<usize> {
    let find = |path: &[Step]| {
        let found = FailAt { path }.deserialize(serde_yaml::Deserializer::from_str(text));
        Some(found.err()?.location()?.line())
    };
    let keys = path.iter().map_while(|step| match step {
        Step::Key(key) => Some(key.as_str()),
        Step::Item(_) => None,
    });
    let keys: Vec<&str> = keys.collect();
    // The first keys may be written as one, with dots.
    let dotted = (2..=keys.len()).rev().find_map(|count| {
        let key = keys[..count].join(".");
        text.contains(&key).then_some(())?;
        find(&[&[Step::Key(key)], &path[count..]].concat())
    });
    dotted.or_else(|| find(path))
}

/// A path as messages write it, like `cluster.nodes[0].blocks`.
pub(super) fn key_of(path: &[Step]) -> String {
    let steps = path.iter().map(|step| match step {
        Step::Key(key) => format!(".{key}"),
        Step::Item(index) => format!("[{index}]"),
    });
    steps.collect::<String>().trim_start_matches('.').to_owned()
}

/// The path of a key as messages write it, like `cluster.nodes[a].blocks.blue`. Items are named by their `name`, or by
/// their number.
pub(super) fn path_of(names: &Names, key: &str) -> Path {
    let mut path = Path::new();
    let mut rest = key;
    while !rest.is_empty() {
        if let Some((item, behind)) = rest.strip_prefix('[').and_then(|rest| rest.split_once(']')) {
            let by_name = names.position(&path, item);
            let Some(item) = by_name.or_else(|| item.parse().ok()) else {
                return path;
            };
            path.push(Step::Item(item));
            rest = behind.strip_prefix('.').unwrap_or(behind);
            continue;
        }
        // The keys of blocks are names of networks, which may have dots.
        let is_name = path.last() == Some(&Step::Key("blocks".to_owned()));
        let end = rest.find(['.', '[']).filter(|_| !is_name);
        let (step, behind) = rest.split_at(end.unwrap_or(rest.len()));
        path.push(Step::Key(step.to_owned()));
        rest = behind.strip_prefix('.').unwrap_or(behind);
    }
    path
}

/// The names of the items of those lists that have names.
pub(super) struct Names {
    nodes: Vec<String>,
    networks: Vec<String>,
}

impl Names {
    pub(super) fn of(cluster: &typed::Cluster) -> Self {
        let nodes = cluster.nodes.iter().flatten();
        let networks = cluster.networks.iter().flatten();
        Self {
            nodes: nodes.map(|node| node.name.clone()).collect(),
            networks: networks.map(|network| network.name.clone()).collect(),
        }
    }

    fn position(&self, list: &[Step], item: &str) -> Option<usize> {
        let names = match key_of(list).as_str() {
            "cluster.nodes" => &self.nodes,
            "cluster.networks" => &self.networks,
            _ => return None,
        };
        names.iter().position(|name| name == item)
    }
}

/// Fails when it reaches the value at `path`.
#[derive(Clone, Copy)]
struct FailAt<'a> {
    path: &'a [Step],
}

impl<'de> DeserializeSeed<'de> for FailAt<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FailAt<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the target value")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        let [Step::Item(wanted), path @ ..] = self.path else {
            return Err(A::Error::custom("here"));
        };
        for _ in 0..*wanted {
            items.next_element::<IgnoredAny>()?;
        }
        items.next_element_seed(FailAt { path })?;
        while items.next_element::<IgnoredAny>()?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<(), A::Error> {
        let [Step::Key(wanted), path @ ..] = self.path else {
            return Err(A::Error::custom("here"));
        };
        let is_last = path.is_empty();
        while let Some(is_wanted) = entries.next_key_seed(Key { wanted, is_last })? {
            if is_wanted {
                entries.next_value_seed(FailAt { path })?;
            } else {
                entries.next_value::<IgnoredAny>()?;
            }
        }
        Ok(())
    }
}

/// Compares a key, and fails if it is the target.
struct Key<'a> {
    wanted: &'a str,
    is_last: bool,
}

impl<'de> DeserializeSeed<'de> for Key<'_> {
    type Value = bool;

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<bool, D::Error> {
        deserializer.deserialize_str(self)
    }
}

impl Visitor<'_> for Key<'_> {
    type Value = bool;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a key")
    }

    fn visit_str<E: serde::de::Error>(self, key: &str) -> Result<bool, E> {
        if key == self.wanted && self.is_last {
            Err(E::custom("here"))
        } else {
            Ok(key == self.wanted)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "node: a
cluster:
  nodes:
    - {name: x.y, address: 192.0.2.1}
    - name: b
      address: 192.0.2.2
      blocks:
        my.net: [10.1.0.0/24]
";

    #[test]
    fn keys_are_found_by_the_names_in_messages() {
        let file: typed::File = serde_yaml::from_str(TEXT).unwrap();
        let names = Names::of(&file.cluster);
        for (key, line) in [
            ("node", Some(1)),
            ("cluster.nodes", Some(3)),
            ("cluster.nodes[x.y].address", Some(4)),
            ("cluster.nodes[b]", Some(5)),
            ("cluster.nodes[1].name", Some(5)),
            ("cluster.nodes[b].address", Some(6)),
            ("cluster.nodes[b].blocks.my.net", Some(8)),
            ("dns.port", None),
            ("cluster.nodes[b].endpoints[0]", None),
        ] {
            assert_eq!(line_of(TEXT, &path_of(&names, key)), line, "{key}");
        }
    }
}
