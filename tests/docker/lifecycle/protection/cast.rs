//! The networks, those who send and receive probes, and their rules. Pure.

use std::{fmt, net::Ipv4Addr, str::FromStr};

use anyhow::{Context as _, Error, Result};
use ipnet::Ipv4Net;

use crate::{A, B, NAMES};

pub(super) const MANAGER: usize = A;
pub(super) const HOSTS: [usize; 2] = [A, B];

/// The UDP port of probes.
pub(super) const PORT: u16 = 7000;

/// Published ports lead to another one, because `allow-from` does not keep a host from that.
pub(super) const TARGET_PORT: u16 = 7001;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Net {
    Plain,
    Encrypted,
    Internal,
    /// It has rules of its own, which allow nothing.
    Fenced,
    /// Docker's network `ingress`.
    Ingress,
    /// `docker_gwbridge`.
    Gateway,
}

impl Net {
    /// Those of our driver, with their options.
    pub(super) const OURS: [(Self, &str); 4] = [
        (Self::Plain, "--opt direct-routing"),
        (Self::Encrypted, "--opt encrypted"),
        (Self::Internal, "--internal"),
        (Self::Fenced, "--opt allow-from=none --opt allow-to=none"),
    ];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    /// Ours are small, so that a container can probe every address, and Docker soon hands one out again.
    pub(super) fn subnet(self) -> Ipv4Net {
        let (address, length) = match self {
            Self::Plain => ([10, 9, 0, 0], 27),
            Self::Encrypted => ([10, 9, 1, 0], 28),
            Self::Internal => ([10, 9, 2, 0], 28),
            Self::Fenced => ([10, 9, 3, 0], 29),
            Self::Ingress => ([10, 0, 0, 0], 24),
            Self::Gateway => ([172, 18, 0, 0], 16),
        };
        Ipv4Net::new_assert(address.into(), length)
    }

    pub(super) fn of(address: Ipv4Addr) -> Option<Self> {
        let ours = Self::OURS.into_iter().map(|(net, _)| net);
        let mut all = ours.chain([Self::Ingress, Self::Gateway]);
        all.find(|net| net.subnet().contains(&address))
    }

    pub(super) fn is_ours(self) -> bool {
        Self::OURS.iter().any(|(net, _)| *net == self)
    }
}

/// The value of `allow-from` or `allow-to`.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum List {
    Unset,
    OnlyFriend,
    Nobody,
}

impl List {
    pub(super) fn allows(self, peer: Party) -> bool {
        self == Self::Unset || self == Self::OnlyFriend && peer == Party::Friend
    }
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Rules {
    pub(super) from: List,
    pub(super) to: List,
}

impl Rules {
    pub(super) const OPEN: Self = Self::both(List::Unset);

    pub(super) const fn both(list: List) -> Self {
        Self {
            from: list,
            to: list,
        }
    }

    /// The keys of both labels, and the values of those that are set.
    pub(super) fn labels(self) -> [(&'static str, Option<&'static str>); 2] {
        let value = |list| match list {
            List::Unset => None,
            List::OnlyFriend => Some("friend"),
            List::Nobody => Some("none"),
        };
        [
            ("overlay.allow-from", value(self.from)),
            ("overlay.allow-to", value(self.to)),
        ]
    }
}

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(super) enum Party {
    /// The service that rules name. It has none itself, and is the twin of `Vault`.
    Friend,
    /// A service without rules that no rule names.
    Stranger,
    Vault,
    /// The service whose rules change.
    Changing,
    /// The service on the encrypted network. Without ESP in the kernel, its tasks are refused, and Docker keeps trying.
    Courier,
    /// A service without rules, and the twin of `Hermit`.
    Insider,
    /// A service with rules on the internal network, which is created during a history.
    Hermit,
    /// The same on a network with a way out.
    Newcomer,
    /// A container without rules, and the twin of the next four.
    Free,
    /// A container with rules in its labels.
    Labelled,
    /// The same from an image that has these labels, too.
    Committed,
    /// A container whose network has rules.
    Inmate,
    /// A container from an image that was made of a task of `Friend`, with all its labels.
    Impostor,
    /// A process of a host.
    Host,
    /// A machine on the public link.
    Outside,
}

impl Party {
    /// The services that always exist. Every service has a task on each host.
    pub(super) const RESIDENTS: [Self; 6] = [
        Self::Friend,
        Self::Stranger,
        Self::Vault,
        Self::Changing,
        Self::Courier,
        Self::Insider,
    ];
    pub(super) const LATE_SERVICES: [Self; 2] = [Self::Hermit, Self::Newcomer];
    pub(super) const CONTAINERS: [Self; 5] = [
        Self::Free,
        Self::Labelled,
        Self::Committed,
        Self::Inmate,
        Self::Impostor,
    ];

    /// The services whose published ports `Outside` uses.
    pub(super) const PUBLIC: [Self; 2] = [Self::Friend, Self::Vault];

    pub(super) fn name(self) -> String {
        format!("{self:?}").to_lowercase()
    }

    pub(super) fn is_service(self) -> bool {
        Self::RESIDENTS.contains(&self) || Self::LATE_SERVICES.contains(&self)
    }

    pub(super) fn networks(self) -> &'static [Net] {
        match self {
            Self::Courier => &[Net::Encrypted],
            Self::Friend
            | Self::Stranger
            | Self::Vault
            | Self::Changing
            | Self::Newcomer
            | Self::Free
            | Self::Labelled
            | Self::Committed
            | Self::Impostor => &[Net::Plain],
            Self::Insider | Self::Hermit => &[Net::Internal],
            Self::Inmate => &[Net::Fenced],
            Self::Host | Self::Outside => &[],
        }
    }

    /// Those that it begins with, or its network's.
    pub(super) fn rules(self) -> Rules {
        match self {
            Self::Vault | Self::Newcomer => Rules::both(List::OnlyFriend),
            Self::Hermit | Self::Labelled | Self::Committed | Self::Inmate => {
                Rules::both(List::Nobody)
            }
            Self::Friend
            | Self::Stranger
            | Self::Changing
            | Self::Courier
            | Self::Insider
            | Self::Free
            | Self::Impostor
            | Self::Host
            | Self::Outside => Rules::OPEN,
        }
    }

    /// With a published port, a task gets interfaces on `ingress` and `docker_gwbridge`.
    pub(super) fn published_port(self) -> Option<u16> {
        (self.is_service() && !matches!(self, Self::Stranger | Self::Courier))
            .then_some(8000 + self as u16)
    }

    pub(super) fn on(self, host: usize) -> Member {
        Member { party: self, host }
    }
}

/// A party on one host. `Outside` counts as on the first.
#[derive(Clone, Copy, Eq, Ord, PartialEq, PartialOrd)]
pub(super) struct Member {
    pub(super) party: Party,
    pub(super) host: usize,
}

impl fmt::Debug for Member {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.party.name(), NAMES[self.host])
    }
}

impl FromStr for Member {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let (party, host) = text.split_once('@').context("no host")?;
        let all = [
            &Party::RESIDENTS[..],
            &Party::LATE_SERVICES,
            &Party::CONTAINERS,
            &[Party::Host, Party::Outside],
        ];
        let party = all.into_iter().flatten().find(|it| it.name() == party);
        let host = NAMES.iter().position(|name| *name == host);
        Ok(party.context("no party")?.on(host.context("no host")?))
    }
}
