//! The packets that are tried against a firewall, and what each chain sees of them.

use std::net::IpAddr;

use overlay_datapath::bpf::FIREWALL_ALIAS;
use overlay_model::TransitPools;

use crate::host_network::{GATEWAY_NAME, docker_gateway, firewall::listing::Chain, own_front};

/// The priority at which the kernel looks up a packet's connection.
const CONNTRACK: i32 = -200;

/// A packet as forward and input rules see it. An unspecified address and a missing port mean that any will do.
#[derive(Clone, Copy, Debug)]
pub(super) struct Packet<'a> {
    pub(super) source: IpAddr,
    pub(super) destination: IpAddr,
    /// As nft names it: `tcp`, `udp`, `esp`.
    pub(super) protocol: &'a str,
    /// The destination port.
    pub(super) port: Option<u16>,
    pub(super) path: Path<'a>,
    /// Whether it belongs to a connection that was allowed before.
    pub(super) is_established: bool,
    /// The destination and the port with which it arrives, if the host translates them.
    pub(super) original: Option<(IpAddr, Option<u16>)>,
    /// Whether forward rules see the alias in place of the addresses behind our gateway.
    pub(super) has_alias: bool,
}

/// The devices by which a packet arrives and leaves.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Path<'a> {
    /// It is for the host. `None` if the device is not known.
    In(Option<&'a str>),
    /// The host sends it.
    Out(&'a str),
    Forward(&'a str, &'a str),
}

/// A packet as one base chain sees it. `None` stands for what is not known.
#[derive(Clone, Copy, Debug)]
pub(super) struct Seen<'a> {
    pub(super) is_ipv4: bool,
    pub(super) source: Option<IpAddr>,
    pub(super) destination: IpAddr,
    pub(super) protocol: &'a str,
    /// `None` if any will do.
    pub(super) port: Option<u16>,
    /// Empty where the hook has no such device.
    pub(super) input: Option<&'a str>,
    pub(super) output: &'a str,
    /// Whether the destination is an address of the host.
    pub(super) is_local: bool,
    pub(super) is_established: Option<bool>,
    /// Whether the connection's destination was translated.
    pub(super) is_translated: Option<bool>,
}

/// Whether forward rules see the alias in place of this address of a container or of the routing mesh.
pub(super) fn has_alias(pools: TransitPools, address: IpAddr) -> bool {
    let is_ours = address == own_front(pools, true) || pools.iter().any(|it| it.contains(&address));
    pools.need_alias() && is_ours
}

pub(super) fn is_gateway(device: &str) -> bool {
    [GATEWAY_NAME, docker_gateway::NAME].contains(&device)
}

impl<'a> Packet<'a> {
    /// The first packet of a TCP connection to any port.
    pub(super) fn new(source: IpAddr, destination: IpAddr, path: Path<'a>) -> Self {
        Self {
            source,
            destination,
            protocol: "tcp",
            port: None,
            path,
            is_established: false,
            original: None,
            has_alias: false,
        }
    }

    /// `None` if it does not pass this chain.
    pub(super) fn at(&self, chain: &Chain) -> Option<Seen<'a>> {
        let is_ipv4 = self.source.is_ipv4();
        let families = [if is_ipv4 { "ip" } else { "ip6" }, "inet", "netdev"];
        let hook = chain.hook.as_deref()?;
        // NAT chains only see a connection's first packet, and none runs after the one that has translated it.
        let is_skipped = chain.is_nat && self.is_established
            || chain.is_late_nat() && hook == "prerouting" && self.original.is_some();
        if is_skipped || !families.contains(&chain.family.as_str()) {
            return None;
        }
        let is_at = |device: &str| chain.devices.iter().any(|it| it == device);
        let (input, output) = match (hook, self.path) {
            ("ingress", Path::In(Some(from)) | Path::Forward(from, _)) if is_at(from) => {
                (Some(from), "")
            }
            ("prerouting" | "input", Path::In(from)) => (from, ""),
            ("prerouting", Path::Forward(from, _)) => (Some(from), ""),
            ("forward" | "postrouting", Path::Forward(from, to)) => (Some(from), to),
            ("output" | "postrouting", Path::Out(to)) => (Some(""), to),
            ("egress", Path::Out(to) | Path::Forward(_, to)) if is_at(to) => (None, to),
            _ => return None,
        };
        let is_before =
            |priority| hook == "ingress" || hook == "prerouting" && chain.priority < priority;
        let is_tracked =
            !(is_before(CONNTRACK + 1) || hook == "output" && chain.priority <= CONNTRACK);
        let is_masqueraded = hook == "egress"
            || hook == "postrouting" && chain.priority > Chain::SRCNAT && !chain.is_nat;
        let original = self.original.filter(|_| is_before(Chain::DSTNAT));
        let (destination, port) = original.unwrap_or((self.destination, self.port));
        let shown = |address: IpAddr, device: Option<&str>| {
            let is_alias =
                self.has_alias && is_ipv4 && hook == "forward" && device.is_some_and(is_gateway);
            if is_alias {
                FIREWALL_ALIAS.into()
            } else {
                address
            }
        };
        Some(Seen {
            is_ipv4,
            source: (!is_masqueraded).then(|| shown(self.source, input)),
            destination: shown(destination, Some(output)),
            protocol: self.protocol,
            port,
            input,
            output,
            is_local: original.is_some() || matches!(self.path, Path::In(_)),
            is_established: is_tracked.then_some(self.is_established),
            is_translated: (is_tracked && !self.is_established)
                .then_some(self.original.is_some() && original.is_none()),
        })
    }
}
