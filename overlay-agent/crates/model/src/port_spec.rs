//! Requested published ports.

use std::{collections::BTreeSet, fmt, net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;
use serde::{Deserialize, Serialize, Serializer, ser::SerializeStruct as _};

use super::{Protocol, PublishMode, PublishedPort};

/// A port or a range of ports to publish, of which some parts may still be open.
#[derive(Clone, Debug, Eq, PartialEq, Ord, PartialOrd, Hash, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct PortSpec {
    #[serde(default)]
    pub protocol: Protocol,
    /// The port of the nodes, never 0; `None`: a free one.
    #[serde(default)]
    pub published: Option<u16>,
    /// The port of the tasks, never 0.
    pub target: u16,
    /// Which nodes publish it.
    #[serde(default)]
    pub mode: PublishMode,
    /// The only address of a node on which it is published; `None`: all of them.
    #[serde(default)]
    pub address: Option<IpAddr>,
    /// How many ports follow the first one in a range, on both sides; 0: it is a single port.
    #[serde(default)]
    pub following: u16,
    /// The clients that may use it; none: everybody may.
    #[serde(default)]
    pub from: BTreeSet<IpNet>,
}

/// A port to publish for one endpoint.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct PortRequest {
    pub spec: PortSpec,
    /// If `spec` names no port, it gets the lowest free one of these; `None`: any free one.
    pub among: Option<RangeInclusive<u16>>,
}

impl From<PortSpec> for PortRequest {
    fn from(spec: PortSpec) -> Self {
        Self { spec, among: None }
    }
}

/// JSON has ranges and clients only where they say something.
impl Serialize for PortSpec {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_complete = !serializer.is_human_readable();
        let has_following = is_complete || self.following > 0;
        let has_from = is_complete || !self.from.is_empty();
        let count = 5 + usize::from(has_following) + usize::from(has_from);
        let mut fields = serializer.serialize_struct("PortSpec", count)?;
        fields.serialize_field("protocol", &self.protocol)?;
        fields.serialize_field("published", &self.published)?;
        fields.serialize_field("target", &self.target)?;
        fields.serialize_field("mode", &self.mode)?;
        fields.serialize_field("address", &self.address)?;
        if has_following {
            fields.serialize_field("following", &self.following)?;
        }
        if has_from {
            fields.serialize_field("from", &self.from)?;
        }
        fields.end()
    }
}

impl PortSpec {
    /// The published port, with `published` if the request names none.
    pub fn at(&self, published: u16) -> PublishedPort {
        PublishedPort {
            protocol: self.protocol,
            published: self.published.unwrap_or(published),
            target: self.target,
            mode: self.mode,
            address: self.address,
            following: self.following,
            from: self.from.iter().map(IpNet::trunc).collect(),
        }
    }

    /// The longest range that is requested port by port. Scripts rely on finding such ports listed singly.
    pub const LONGEST_SPLIT: u16 = 16;

    /// Its ports one by one if it is a short range, otherwise itself.
    pub fn split(self) -> impl Iterator<Item = Self> {
        let is_split = self.following < Self::LONGEST_SPLIT && !self.is_too_long();
        let (ports, following) = if is_split {
            (self.following, 0)
        } else {
            (0, self.following)
        };
        (0..=ports).map(move |offset| Self {
            published: self.published.map(|port| port + offset),
            target: self.target + offset,
            following,
            ..self.clone()
        })
    }

    /// The same ports, with those that follow one another as ranges, unless these are short. Docker names each port of a
    /// range.
    pub fn joined(specs: impl IntoIterator<Item = Self>) -> Vec<Self> {
        let by_address = specs.into_iter().map(|spec| (spec.address, spec));
        let mut joined: Vec<Self> = Vec::new();
        for (_, spec) in by_address.collect::<BTreeSet<_>>() {
            match joined.last_mut() {
                Some(last) if last.is_before(&spec) => last.following += spec.following + 1,
                Some(_) | None => joined.push(spec),
            }
        }
        joined.into_iter().flat_map(Self::split).collect()
    }

    /// Whether the other one continues this range on both sides.
    fn is_before(&self, other: &Self) -> bool {
        let length = u32::from(self.following) + 1;
        let next = |port: u16| u32::from(port) + length;
        let other_published = other.published.map(u32::from);
        self.published
            .is_some_and(|port| Some(next(port)) == other_published)
            && next(self.target) == u32::from(other.target)
            && Self {
                published: self.published,
                target: self.target,
                following: self.following,
                ..other.clone()
            } == *self
    }

    /// Whether a range ends after the last port there is.
    pub fn is_too_long(&self) -> bool {
        let first = self.target.max(self.published.unwrap_or(0));
        first.checked_add(self.following).is_none()
    }
}

/// `192.0.2.1:8080->80/tcp`, and `*:8080->80/tcp` for all addresses.
impl fmt::Display for PublishedPort {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(IpAddr::V4(address)) => write!(f, "{address}")?,
            Some(IpAddr::V6(address)) => write!(f, "[{address}]")?,
            None => f.write_str("*")?,
        }
        let (published, target) = (Range(self.ports()), Range(self.targets()));
        write!(f, ":{published}->{target}/{}", self.protocol)
    }
}

/// `80`, or `80-90`.
struct Range(RangeInclusive<u16>);

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (first, last) = (self.0.start(), self.0.end());
        write!(f, "{first}")?;
        if first == last {
            return Ok(());
        }
        write!(f, "-{last}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_says_where_it_leads() {
        let spec = PortSpec {
            protocol: Protocol::Udp,
            published: None,
            target: 53,
            mode: PublishMode::Host,
            address: None,
            following: 0,
            from: BTreeSet::new(),
        };
        let at = |address: &str| PortSpec {
            address: Some(address.parse().unwrap()),
            published: Some(5353),
            ..spec.clone()
        };

        assert_eq!(spec.at(32768).to_string(), "*:32768->53/udp");
        assert_eq!(at("192.0.2.1").at(1).to_string(), "192.0.2.1:5353->53/udp");
        assert_eq!(
            at("2001:db8::1").at(1).to_string(),
            "[2001:db8::1]:5353->53/udp"
        );
        let range = PortSpec {
            following: 2,
            ..spec
        };
        assert_eq!(range.at(5353).to_string(), "*:5353-5355->53-55/udp");
    }

    #[test]
    fn ports_that_follow_one_another_are_a_range() {
        let spec = |published, target, protocol| PortSpec {
            protocol,
            published: Some(published),
            target,
            mode: PublishMode::Host,
            address: None,
            following: 0,
            from: BTreeSet::new(),
        };
        let one_by_one = (10_000..=20_000)
            .rev()
            .map(|port| spec(port, port, Protocol::Udp));
        let others = [(80, 80), (81, 8081), (82, 8082)];
        let others = others.map(|(published, target)| spec(published, target, Protocol::Tcp));

        let joined = PortSpec::joined(one_by_one.chain(others));

        let joined: Vec<String> = joined.iter().map(|spec| spec.at(0).to_string()).collect();
        let expected = [
            "*:80->80/tcp",
            "*:81->8081/tcp",
            "*:82->8082/tcp",
            "*:10000-20000->10000-20000/udp",
        ];
        assert_eq!(joined, expected);
    }
}
