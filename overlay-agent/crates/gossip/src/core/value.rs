//! The compact form of what a claim holds besides its address.

use std::{
    iter::{self, Peekable},
    net::{IpAddr, Ipv6Addr},
};

use overlay_model::{
    Claim, ClusterView, MacAddress, ServiceId, TaskClaim, TaskState, Vni, policy::Origin,
};
use serde::{Deserialize, Serialize};

use super::{ClaimError, wire};

/// Begins an alias that stands for the [`Origin`]. A [`Value`] with a further field would not be read by nodes that lack it.
const ORIGIN: char = ' ';

/// The longest name in DNS, bytes.
const LONGEST_NAME: usize = 253;

/// The first 16 bits of [`further_addresses`].
const FURTHER: u16 = 0x100;

pub(super) type Rows = Vec<(IpAddr, Box<[u8]>)>;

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

    /// Encodes it with as many of `aliases` as fit, before those that it has.
    fn filled(mut self, aliases: &mut Peekable<impl Iterator<Item = &'a str>>) -> Box<[u8]> {
        // The number of aliases may take a second byte.
        let mut length = wire::encoded(&self).len() + 1;
        let mut fits = |alias: &&str| {
            length += wire::encoded(alias).len();
            length <= wire::VALUE
        };
        let fitting = iter::from_fn(|| aliases.next_if(&mut fits));
        self.aliases = fitting.chain(self.aliases).collect();
        wire::encoded(&self).into()
    }

    /// For a further row, the address whose claim it continues, and its aliases.
    pub(super) fn continuation(self) -> Option<(IpAddr, Vec<&'a str>)> {
        Some((self.name.parse().ok()?, self.aliases))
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

/// The rows of a claim, each with its address and value. The last one is that of the claim's own address. Aliases that do not fit
/// there are in the [further rows](further_addresses) before it.
pub(super) fn rows(claim: &Claim) -> Result<Rows, ClaimError> {
    let (digits, origin) = (bytes_of(&claim.endpoint), origin_alias(&claim.origin));
    // A container must not pose as a member of a project, and no query can ask for a longer name.
    let aliases = claim.aliases.iter().map(String::as_str);
    let aliases = aliases.filter(|it| !it.starts_with(ORIGIN) && it.len() <= LONGEST_NAME);
    let mut aliases = aliases.peekable();
    let own = Value {
        name: &claim.name,
        endpoint: Endpoint::new(&claim.endpoint, digits.as_deref()),
        mac: claim.mac.map(|mac| mac.0),
        aliases: origin.as_deref().into_iter().collect(),
        task: claim.task.map(|task| (task.service.bits(), task.state)),
    };
    let own = own.filled(&mut aliases);
    if own.len() > wire::VALUE {
        return Err(ClaimError::TooLong {
            vni: claim.vni,
            bytes: own.len(),
            limit: wire::VALUE,
        });
    }
    let (mut rows, name) = (Rows::new(), claim.address.to_string());
    for address in further_addresses(claim.address) {
        if aliases.peek().is_none() {
            break;
        }
        let further = Value {
            name: &name,
            endpoint: Endpoint::Text(""),
            mac: None,
            aliases: Vec::new(),
            task: None,
        };
        rows.push((address, further.filled(&mut aliases)));
    }
    rows.push((claim.address, own));
    Ok(rows)
}

/// The addresses of the rows that continue the claim on an address. They are in the reserved `100::/16`, where nobody has a lease, so
/// nodes that do not know such rows only pass them on. The value of each has the claim's address as its name.
pub(super) fn further_addresses(address: IpAddr) -> impl Iterator<Item = IpAddr> {
    let bits = match address {
        IpAddr::V4(address) => address.to_ipv6_mapped().to_bits(),
        IpAddr::V6(address) => address.to_bits(),
    };
    let folded = (bits ^ bits >> 96 << 64) & u128::MAX >> 32;
    (1..=u16::MAX).map(move |number| {
        Ipv6Addr::from_bits(u128::from(FURTHER) << 112 | u128::from(number) << 96 | folded).into()
    })
}

pub(super) fn is_further(address: IpAddr) -> bool {
    matches!(address, IpAddr::V6(address) if address.segments()[0] == FURTHER)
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

    fn written(claim: &Claim) -> Result<Box<[u8]>, ClaimError> {
        let [(_, value)] = rows(claim)?.try_into().unwrap();
        Ok(value)
    }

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
