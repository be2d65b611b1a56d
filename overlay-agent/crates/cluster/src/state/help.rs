//! Help for each refusal.

use std::borrow::Cow;

use super::Refusal;

impl Refusal {
    /// How to solve the problem.
    #[expect(clippy::too_many_lines, reason = "a table: one row for each refusal")]
    pub fn help(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::NoCluster => "run `overlay swarm init` or `overlay swarm join` first",
            Self::ClusterExists => "run `overlay swarm leave` first",
            Self::DataPathPort { .. } => "choose a port from 1024 to 49151",
            Self::MaskLength { net, longest, .. } => {
                let least = net.prefix_len();
                return format!("choose a mask length from {least} to {longest}").into();
            }
            Self::PoolsOverlap { .. } => "use pools that do not overlap",
            Self::NoNode { .. } => "run `overlay node ls` to list the nodes",
            Self::AmbiguousNode { .. } => "use the full ID shown by `overlay node ls`",
            Self::Hostname { .. } => "use 1 to 253 letters, digits, `-`, `_` and `.`",
            Self::NodeRemoved { .. } => {
                "run `overlay swarm leave --force` on that node, then join with a new token"
            }
            Self::NotForUnderlay { .. } => {
                "use an address at which the other nodes can reach this node (--advertise-addr, --data-path-addr)"
            }
            Self::AddressTaken { node, .. } => {
                return format!(
                    "use a different --data-path-addr; if that node no longer exists, remove it with `overlay node \
                     rm --force {node}`"
                )
                .into();
            }
            Self::MixedFamilies { .. } => "use the same address family on all nodes",
            Self::LastManager { .. } => {
                "promote another node first, or run `overlay swarm leave --force` to abandon the swarm"
            }
            Self::QuorumLoss { .. } => {
                "bring the unreachable managers back or promote other nodes first; `overlay swarm leave --force` \
                 leaves anyway, and the remaining managers lose quorum"
            }
            Self::IsManager { .. } => "demote it to worker before removal",
            Self::NotDown { .. } => {
                "stop the node or have it leave the swarm first, or use `overlay node rm --force`"
            }
            Self::NoLabel { .. } => "run `overlay node inspect` to see its labels",
            Self::NoKey { .. } => "use the format NAME=VALUE",
            Self::WeakToken { .. } => "generate a new random secret",
            Self::SameAuthority => "generate a new root CA",
            Self::AuthorityOvertaken => "check `overlay swarm ca`, and rotate again if necessary",
            Self::TooShort { .. } => "choose a longer duration",
            Self::NoAuthorityRotation => "start one with `overlay swarm ca --rotate`",
            Self::AuthorityRotationUnfinished { .. } => {
                "wait until all nodes have renewed their certificates, or remove nodes that no longer exist"
            }
            Self::KeyInUse { primary, .. } => {
                return format!("specify key {primary} or an older one").into();
            }
            Self::NoNetwork { .. } => "run `overlay network ls` to list the networks",
            Self::AmbiguousNetwork { .. } => {
                "use the name, or the full ID shown by `overlay network ls --no-trunc`"
            }
            Self::NetworkName { .. } => {
                "use 1 to 64 letters, digits, `-`, `_` and `.`, starting with a letter or digit"
            }
            Self::PredefinedName { .. } | Self::NetworkExists { .. } => "choose another name",
            Self::NetworkIdTaken { .. } => "try again with a new ID",
            Self::NetworkOption { .. } => "correct the value, or omit the option",
            Self::VniTaken { .. } => "choose another VNI, or omit the option to have one assigned",
            Self::NoVni => "remove unused networks with `overlay network prune`",
            Self::NoFamily => "enable at least one address family",
            Self::HostBits { net } => return format!("use {}", net.trunc()).into(),
            Self::SubnetTooSmall { longest, .. } => {
                return format!("use a prefix length of at most /{longest}").into();
            }
            Self::NotForContainers { .. } => {
                "use a private range such as 10.1.0.0/24 or fd00:1::/64"
            }
            Self::SubnetsOverlap { .. } => "use subnets that do not overlap",
            Self::SubnetTaken { .. } => {
                "choose another subnet, or omit --subnet to have one assigned"
            }
            Self::HostRoute { .. } => {
                "choose a subnet that this host does not use, or omit --subnet to have one assigned"
            }
            Self::PoolsExhausted { .. } => {
                "specify --subnet, or remove unused networks with `overlay network prune`"
            }
            Self::NoMatchingSubnet { .. } => {
                "choose a value inside a --subnet of the same address family"
            }
            Self::RangesInOneSubnet { .. } => "specify at most one --ip-range per subnet",
            Self::GatewaysInOneSubnet { .. } => "specify at most one --gateway per subnet",
            Self::NetworkInUse { .. } => {
                "disconnect the endpoints first; run `overlay network inspect --verbose` to list them"
            }
            Self::NetworkOfService { network, service } => {
                return format!(
                    "run `overlay service update --network-rm {network} {service}` or `overlay service rm {service}` \
                     first"
                )
                .into();
            }
            Self::IngressInUse { service } => {
                return format!(
                    "run `overlay service rm {service}` first, or attach the service to another network and stop \
                     publishing its ports in ingress mode"
                )
                .into();
            }
            Self::IngressPresent { .. } => {
                "remove the existing ingress network first; a swarm can have only one"
            }
            Self::IngressAttachable => "omit --attachable",
            Self::Service(refusal) => refusal.help(),
            Self::NothingAsked { what } => return format!("specify at least one {what}").into(),
            Self::NoSubnetOfFamily { .. } => {
                "create the network with a subnet of that address family (--subnet, --ipv6)"
            }
            Self::AddressesExhausted { .. } => {
                "try again after nodes have released their unused addresses, remove endpoints, or use a network with \
                 a larger subnet"
            }
            Self::OutsideSubnets { subnets, .. } => {
                return format!("choose an address in {subnets}").into();
            }
            Self::NotAHost { .. } | Self::Reserved { .. } => "choose another address",
            Self::AddressInUse { .. } => {
                "choose another address, or remove the endpoint that uses it first"
            }
            Self::NotLeased { .. } => "release only addresses that are leased to the node",
            Self::GivenBackTwice { .. } => "specify each address only once",
        })
    }
}
