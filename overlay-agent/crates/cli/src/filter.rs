//! `--filter`: which rows of a list are shown.

use std::{collections::BTreeMap, fmt, str::FromStr};

use overlay_api::types::{Event, NetworkInfo, NetworkScope, NodeInfo, ServiceInfo};

/// A row type that supports `--filter`.
pub(super) trait Filtered: Sized + 'static {
    const KEYS: &'static [Key<Self>];
}

#[derive(Debug)]
pub(super) struct Key<T> {
    /// The name and its aliases.
    names: &'static [&'static str],
    /// The allowed values; `None`: any.
    values: Option<[&'static str; 2]>,
    fits: fn(&T, &str) -> bool,
}

impl<T> Key<T> {
    const fn text(names: &'static [&'static str], fits: fn(&T, &str) -> bool) -> Self {
        let values = None;
        Self {
            names,
            values,
            fits,
        }
    }

    const fn either(
        names: &'static [&'static str],
        values: [&'static str; 2],
        fits: fn(&T, &str) -> bool,
    ) -> Self {
        let values = Some(values);
        Self {
            names,
            values,
            fits,
        }
    }
}

/// Matches substrings of ID and name, as Docker does; nodes and services match by prefix.
impl Filtered for NetworkInfo {
    const KEYS: &'static [Key<Self>] = &[
        Key::text(&["id"], |network, part| {
            network.id.is_some_and(|id| id.to_string().contains(part))
        }),
        Key::text(&["name"], |network, part| network.name.contains(part)),
        Key::text(&["label"], |network, label| {
            is_labelled(&network.labels, label)
        }),
        Key::text(&["driver"], |network, driver| network.driver == driver),
        Key::either(&["scope"], ["swarm", "local"], |network, scope| {
            (network.scope == NetworkScope::Swarm) == (scope == "swarm")
        }),
    ];
}

impl Filtered for NodeInfo {
    const KEYS: &'static [Key<Self>] = &[
        Key::text(&["id"], |node, id| node.id.to_string().starts_with(id)),
        Key::text(&["name"], |node, name| {
            node.description.hostname.starts_with(name)
        }),
        Key::text(&["label", "node.label"], |node, label| {
            is_labelled(&node.spec.labels, label)
        }),
        // There is no approval step, so no node is ever pending.
        Key::either(&["membership"], ["accepted", "pending"], |_, membership| {
            membership == "accepted"
        }),
        Key::either(&["role"], ["worker", "manager"], |node, role| {
            node.spec.role.to_string() == role
        }),
    ];
}

impl Filtered for ServiceInfo {
    const KEYS: &'static [Key<Self>] = &[
        Key::text(&["id"], |service, id| {
            service.id.to_string().starts_with(id)
        }),
        Key::text(&["name"], |service, name| {
            service.spec.name.starts_with(name)
        }),
        Key::text(&["label"], |service, label| {
            is_labelled(&service.spec.labels, label)
        }),
        Key::either(&["mode"], ["vip", "dnsrr"], |service, mode| {
            service.endpoint.spec.mode.to_string() == mode
        }),
    ];
}

/// Names match exactly: `web` does not match `web-2`.
impl Filtered for Event {
    const KEYS: &'static [Key<Self>] = &[
        Key::text(&["endpoint"], |event, name| {
            event.endpoint.as_deref() == Some(name)
        }),
        Key::text(&["service"], |event, name| {
            event.services.iter().any(|service| service == name)
        }),
        Key::text(&["network"], |event, name| {
            event.network.as_deref() == Some(name)
        }),
        Key::text(&["reason"], |event, reason| event.reason == reason),
        Key::text(&["address"], |event, address| {
            let ends = [event.source, event.destination];
            let address = address.parse().ok();
            address.is_some() && ends.contains(&address)
        }),
    ];
}

/// `label` is a name, or `name=value`.
fn is_labelled(labels: &BTreeMap<String, String>, label: &str) -> bool {
    match label.split_once('=') {
        Some((name, value)) => labels.get(name).is_some_and(|found| found == value),
        None => labels.contains_key(label),
    }
}

/// One `key=value`.
#[derive(Clone, Debug)]
pub(super) struct Term<T: 'static> {
    key: &'static Key<T>,
    value: String,
}

impl<T> Term<T> {
    /// The key's main name, and the value.
    pub(super) fn parts(&self) -> (&str, &str) {
        (
            self.key.names.first().copied().unwrap_or_default(),
            &self.value,
        )
    }
}

impl<T> fmt::Display for Term<T> {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (name, value) = self.parts();
        write!(formatter, "{name}={value}")
    }
}

impl<T: Filtered> FromStr for Term<T> {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let Some((name, value)) = text.split_once('=') else {
            return Err(format!("expected KEY=VALUE, where KEY is {}", names::<T>()));
        };
        let mut keys = T::KEYS.iter();
        let Some(key) = keys.find(|key| key.names.contains(&name)) else {
            return Err(format!(
                "unknown filter `{name}`: expected {}",
                names::<T>()
            ));
        };
        match key.values {
            Some([one, other]) if value != one && value != other => Err(format!(
                "invalid {name} `{value}`: expected {one} or {other}"
            )),
            Some(_) | None => Ok(Self {
                key,
                value: value.to_owned(),
            }),
        }
    }
}

/// `id, name or label`.
fn names<T: Filtered>() -> String {
    let names = T::KEYS.iter().filter_map(|key| key.names.first().copied());
    let names: Vec<&str> = names.collect();
    match names.split_last() {
        Some((last, others)) => format!("{} or {last}", others.join(", ")),
        None => String::new(),
    }
}

/// Whether an object matches at least one term for each key, and every label term.
pub(super) fn keeps<T>(terms: &[Term<T>], object: &T) -> bool {
    let fits = |term: &Term<T>| (term.key.fits)(object, &term.value);
    terms.iter().all(|term| {
        let names = term.key.names;
        let mut alternatives = terms.iter().filter(|other| other.key.names == names);
        fits(term) || !names.contains(&"label") && alternatives.any(fits)
    })
}

#[cfg(test)]
mod tests {
    use overlay_api::fake;

    use super::*;

    fn names(terms: &[&str]) -> String {
        let terms = terms.iter().map(|text| text.parse().unwrap());
        let terms: Vec<Term<NodeInfo>> = terms.collect();
        let nodes = fake::three_nodes();
        let kept = nodes.iter().filter(|node| keeps(&terms, node));
        kept.map(|node| node.description.hostname.clone()).collect()
    }

    #[test]
    fn one_of_each_key_must_fit() {
        assert_eq!(names(&[]), "abc");
        assert_eq!(names(&["role=manager"]), "ab");
        assert_eq!(names(&["name=a", "name=c"]), "ac");
        assert_eq!(names(&["name=a", "name=c", "role=manager"]), "a");
        assert_eq!(names(&["id=b3d5"]), "b");
        assert_eq!(names(&["membership=accepted"]), "abc");
        assert_eq!(names(&["membership=pending"]), "");
    }

    #[test]
    fn every_label_must_fit() {
        assert_eq!(names(&["label=rack"]), "c");
        assert_eq!(names(&["node.label=rack=7"]), "c");
        assert_eq!(names(&["label=rack=8"]), "");
        assert_eq!(names(&["label=rack", "label=row"]), "");
        assert_eq!(names(&["label=rack", "role=manager"]), "");
    }
}
