//! The compact form of what a claim holds besides its address.

use std::net::IpAddr;

use overlay_model::{
    Attachment, Claim, ClusterView, MacAddress, ServiceId, TaskClaim, TaskState, Vni,
    policy::Origin,
};
use serde::{Deserialize, Serialize};

use super::{ClaimError, wire};

/// Begins an alias that stands for the [`Origin`]. A [`Value`] with a further field would not be read by nodes that lack it.
const ORIGIN: char = ' ';

fn origin_alias(origin: &Origin) -> Option<String> {
    match origin {
        Origin::Plain => None,
        Origin::Pending => Some(ORIGIN.to_string()),
        Origin::Compose { project, service } => Some(format!("{ORIGIN}{project} {service}")),
        Origin::BesideDocker => Some(format!("{ORIGIN} ")),
    }
}

fn read_origin(alias: &str) -> Option<Origin> {
    Some(match alias.strip_prefix(ORIGIN)?.split_once(' ') {
        None => Origin::Pending,
        Some(("", "")) => Origin::BesideDocker,
        Some((project, service)) => Origin::Compose {
            project: project.to_owned(),
            service: service.to_owned(),
        },
    })
}

/// Name, identifier and Ethernet address of an endpoint.
#[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Value<'a> {
    name: &'a str,
    #[serde(borrow)]
    endpoint: Endpoint<'a>,
    mac: Option<[u8; 6]>,
    #[serde(borrow)]
    aliases: Vec<&'a str>,
    /// The service's identifier, and the task's state.
    task: Option<(u128, TaskState)>,
}

/// Identifiers are mostly 64 hexadecimal digits: as bytes they take half.
#[derive(Debug, Eq, PartialEq, Serialize, Deserialize)]
enum Endpoint<'a> {
    Digits(&'a [u8]),
    Text(&'a str),
}

impl<'a> Endpoint<'a> {
    /// `digits` is what [`bytes_of`] makes of the identifier.
    fn new(id: &'a str, digits: Option<&'a [u8]>) -> Self {
        digits.map_or(Self::Text(id), Self::Digits)
    }
}

impl<'a> Value<'a> {
    /// Reads it; `None` where the bytes are no value.
    pub(super) fn read(bytes: &'a [u8]) -> Option<Self> {
        match postcard::take_from_bytes(bytes) {
            Ok((value, [])) => Some(value),
            Ok(_) | Err(_) => None,
        }
    }

    /// Whether Docker's managers have decided to end its task.
    pub(super) fn is_ending(&self, view: &ClusterView) -> bool {
        let id = self
            .task
            .map(|(service, _)| ServiceId::from_random(service));
        let service = id.and_then(|id| view.services.get(&id));
        service.is_some_and(|service| service.is_ending(self.name))
    }

    /// The claim that this value is part of.
    pub(super) fn into_claim(self, vni: Vni, address: IpAddr, index: u64) -> Claim {
        let origin = self.aliases.last().and_then(|alias| read_origin(alias));
        let count = self.aliases.len() - usize::from(origin.is_some());
        Claim {
            vni,
            address,
            aliases: self
                .aliases
                .into_iter()
                .take(count)
                .map(str::to_owned)
                .collect(),
            origin: origin.unwrap_or_default(),
            task: self.task.map(|(service, state)| TaskClaim {
                service: ServiceId::from_random(service),
                state,
            }),
            name: self.name.to_owned(),
            endpoint: match self.endpoint {
                Endpoint::Digits(bytes) => bytes
                    .iter()
                    .flat_map(|byte| [byte >> 4, byte & 0xf])
                    .filter_map(|digit| char::from_digit(digit.into(), 16))
                    .collect(),
                Endpoint::Text(text) => text.to_owned(),
            },
            mac: self.mac.map(MacAddress),
            index,
        }
    }
}

/// The value of a claim.
pub(super) fn written(claim: &Claim) -> Result<Box<[u8]>, ClaimError> {
    let digits = bytes_of(&claim.endpoint);
    let origin = origin_alias(&claim.origin);
    // A container must not pose as a member of a project.
    let aliases = claim.aliases.iter().filter(|it| !it.starts_with(ORIGIN));
    let bytes = wire::encoded(&Value {
        name: &claim.name,
        endpoint: Endpoint::new(&claim.endpoint, digits.as_deref()),
        mac: claim.mac.map(|mac| mac.0),
        aliases: aliases.chain(&origin).map(String::as_str).collect(),
        task: claim.task.map(|task| (task.service.bits(), task.state)),
    });
    if bytes.len() > wire::VALUE {
        return Err(ClaimError::TooLong {
            vni: claim.vni,
            bytes: bytes.len(),
            limit: wire::VALUE,
        });
    }
    Ok(bytes.into_boxed_slice())
}

/// How many of an endpoint's aliases fit into its claims: name and aliases may take about 450 bytes together.
pub fn announced_aliases(endpoint: &Attachment) -> usize {
    let digits = bytes_of(&endpoint.id);
    let origin = if endpoint.is_dockers {
        origin_alias(&endpoint.policy.origin)
    } else {
        origin_alias(&Origin::BesideDocker)
    };
    let without = wire::encoded(&Value {
        name: &endpoint.name,
        endpoint: Endpoint::new(&endpoint.id, digits.as_deref()),
        mac: Some(endpoint.mac.0),
        aliases: origin.as_deref().into_iter().collect(),
        task: Some((u128::MAX, TaskState::Running)),
    });
    // The number of aliases may take a second byte.
    let mut remaining = wire::VALUE.checked_sub(without.len() + 1);
    let fits = |alias: &&String| {
        remaining =
            remaining.and_then(|remaining| remaining.checked_sub(wire::encoded(alias).len()));
        remaining.is_some()
    };
    endpoint.aliases.iter().take_while(fits).count()
}

fn bytes_of(digits: &str) -> Option<Vec<u8>> {
    let digit = |byte: u8| match byte {
        b'0'..=b'9' => Some(byte - b'0'),
        b'a'..=b'f' => Some(byte - b'a' + 10),
        _ => None,
    };
    let (pairs, []) = digits.as_bytes().as_chunks::<2>() else {
        return None;
    };
    pairs
        .iter()
        .map(|[high, low]| Some(digit(*high)? << 4 | digit(*low)?))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(name: &str, endpoint: &str) -> Claim {
        Claim {
            aliases: Vec::new(),
            task: None,
            origin: Origin::Plain,
            vni: 4096.try_into().unwrap(),
            address: "10.0.0.5".parse().unwrap(),
            name: name.to_owned(),
            endpoint: endpoint.to_owned(),
            mac: None,
            index: 7,
        }
    }

    #[test]
    fn what_is_written_is_read_again() {
        for endpoint in ["", "ab", "abc", "web.1", "AB", &"0f".repeat(32)] {
            let claim = claim("web", endpoint);

            let bytes = written(&claim).unwrap();
            let value = Value::read(&bytes).unwrap();

            assert_eq!(value.into_claim(claim.vni, claim.address, 7), claim);
        }
    }

    #[test]
    fn an_origin_is_read_again_and_no_alias_poses_as_one() {
        let (project, service) = ("shop".to_owned(), "db".to_owned());
        for origin in [
            Origin::Plain,
            Origin::Pending,
            Origin::BesideDocker,
            Origin::Compose { project, service },
        ] {
            let mut claim = claim("web", "");
            (claim.origin, claim.aliases) = (origin, vec!["www".to_owned(), " bank db".to_owned()]);

            let bytes = written(&claim).unwrap();
            let read = Value::read(&bytes)
                .unwrap()
                .into_claim(claim.vni, claim.address, 7);

            claim.aliases.pop();
            assert_eq!(read, claim);
        }
    }

    #[test]
    fn an_identifier_of_64_digits_takes_32_bytes() {
        let bytes = written(&claim("web", &"0f".repeat(32))).unwrap();

        assert_eq!(bytes.len(), 1 + 3 + 1 + 1 + 32 + 1 + 1 + 1);
    }

    #[test]
    fn what_would_not_fit_is_refused() {
        let error = written(&claim(&"x".repeat(600), "")).unwrap_err();

        assert!(error.to_string().contains("shorter name"), "{error}");
    }
}
