//! Chooses the addresses of a new endpoint, without side effects.

mod cooldown;
#[cfg(test)]
mod tests;

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use ipnet::IpNet;
use overlay_api::ApiError;
use overlay_model::{Desired, Network, Node, OverlayAddress};

pub(super) use self::cooldown::{Cooldown, now};
use crate::shared::Directory;

/// The inputs for choosing an address in a network.
#[derive(Clone, Copy)]
pub(super) struct Addresses<'a> {
    /// Nodes with their blocks and single addresses.
    pub(super) desired: &'a Desired,
    pub(super) network: &'a Network,
    /// The endpoints of this node.
    pub(super) directory: &'a Directory,
    /// Finds the node that has a single address, outside its blocks.
    pub(super) listed_at: &'a dyn Fn(OverlayAddress) -> Option<&'a Node>,
    /// The source of its blocks.
    pub(super) origin: Origin,
    /// Recently freed addresses.
    pub(super) cooldown: &'a Cooldown,
    /// Unix time in seconds.
    pub(super) now: u64,
}

/// The source of a node's blocks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Origin {
    /// The configuration file; no more blocks can be added at run time.
    File,
    /// The managers, which may lease more.
    Managers,
    /// The managers, which have no addresses to spare now.
    ScarceManagers,
}

/// A node may always have this many unused addresses of a family, as long as the network has enough.
const FEW_SPARE: u128 = 8;

/// A node never leases more if it has this many unused addresses of a family.
const MANY_SPARE: u128 = 512;

/// Why no addresses were chosen.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum NoAddress {
    /// This node needs another lease first.
    NeedsLease(LeaseRequest),
    /// Every free address is in cooldown, so another lease is preferable.
    WantsLease(LeaseRequest),
    Refused(ApiError),
}

/// A request for a lease from the managers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum LeaseRequest {
    Any { is_ipv4: bool },
    Exact(IpAddr),
}

impl From<ApiError> for NoAddress {
    fn from(error: ApiError) -> Self {
        Self::Refused(error)
    }
}

/// One address that is to be reserved.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) enum AddressRequest {
    Exact(IpAddr),
    /// The same without waiting for a lease; the controller requests one for every endpoint that has none.
    Unleased(IpAddr),
    Any {
        is_ipv4: bool,
    },
}

/// The addresses of an endpoint, with the prefix lengths of their subnets.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub(crate) struct Chosen {
    pub(crate) ipv4: Option<(Ipv4Addr, u8)>,
    pub(crate) ipv6: Option<(Ipv6Addr, u8)>,
}

impl Chosen {
    /// All of them, IPv4 first.
    pub(crate) fn addresses(&self) -> impl Iterator<Item = IpAddr> + use<> {
        let v4 = self.ipv4.map(|(address, _)| IpAddr::V4(address));
        let v6 = self.ipv6.map(|(address, _)| IpAddr::V6(address));
        v4.into_iter().chain(v6)
    }

    fn set(&mut self, address: IpAddr, prefix_length: u8) {
        match address {
            IpAddr::V4(address) => self.ipv4 = Some((address, prefix_length)),
            IpAddr::V6(address) => self.ipv6 = Some((address, prefix_length)),
        }
    }
}

impl<'a> Addresses<'a> {
    /// Uses the requested addresses, and picks a free address from this node's blocks for each other family. Skips a
    /// family in which this node has no block and cannot lease one.
    pub(super) fn choose(&self, requested: &[IpAddr]) -> Result<Chosen, NoAddress> {
        let mut chosen = Chosen::default();
        for address in requested {
            let has_family = requested
                .iter()
                .filter(|other| other.is_ipv4() == address.is_ipv4());
            if has_family.count() > 1 {
                return Err(ApiError::bad_request(format!(
                    "more than one address requested in the same IP family: {}",
                    list(requested)
                ))
                .with_help("an endpoint can have at most one IPv4 and one IPv6 address per network")
                .into());
            }
            let subnet = self.check(*address)?;
            chosen.set(*address, subnet.prefix_len());
        }
        for is_ipv4 in [true, false] {
            if requested.iter().any(|address| address.is_ipv4() == is_ipv4) {
                continue;
            }
            if let Some(address) = self.free(is_ipv4)? {
                let subnet = self.network.subnet_of(address);
                chosen.set(address, subnet.map_or(0, |subnet| subnet.prefix_len()));
            }
        }
        if chosen.addresses().next().is_none() {
            return Err(self.no_blocks().into());
        }
        Ok(chosen)
    }

    /// One address with the prefix length of its subnet.
    pub(super) fn choose_one(&self, requested: AddressRequest) -> Result<IpNet, NoAddress> {
        let address = match requested {
            AddressRequest::Exact(address) | AddressRequest::Unleased(address) => address,
            AddressRequest::Any { is_ipv4 } => {
                self.free(is_ipv4)?.ok_or_else(|| self.no_blocks())?
            }
        };
        let subnet = if requested == AddressRequest::Unleased(address) {
            self.check_unused(address)?
        } else {
            self.check(address)?
        };
        let chosen = IpNet::new(address, subnet.prefix_len());
        chosen.map_err(|error| ApiError::internal(&error).into())
    }

    /// Checks that an address is for endpoints and that none of this node has it, and returns its subnet.
    fn check_unused(&self, address: IpAddr) -> Result<IpNet, NoAddress> {
        let Network { name, vni, .. } = self.network;
        let Some(subnet) = self.network.subnet_of(address) else {
            return Err(ApiError::bad_request(format!(
                "{address} is not in any subnet of network {name}"
            ))
            .with_help(format!(
                "choose an address in {}",
                list(&self.network.subnets)
            ))
            .into());
        };
        if let Some(what) = self.reserved(address, subnet) {
            return Err(
                ApiError::conflict(format!("{address} is {what} of network {name}"))
                    .with_help("choose another address")
                    .into(),
            );
        }
        let place = OverlayAddress { vni: *vni, address };
        if let Some(other) = self.directory.at(place) {
            return Err(ApiError::conflict(format!(
                "{address} is in use by endpoint {} in network {name}",
                other.name
            ))
            .with_help("choose another address, or detach that endpoint first")
            .into());
        }
        Ok(subnet)
    }

    /// Checks that an endpoint of this node may use an address, and returns its subnet.
    fn check(&self, address: IpAddr) -> Result<IpNet, NoAddress> {
        let subnet = self.check_unused(address)?;
        let (name, place) = (&self.network.name, self.place(address));
        if self.directory.is_reserved(place) {
            return Ok(subnet);
        }
        match (self.listed_at)(place).or_else(|| self.owner_of_block(address)) {
            Some(node) if self.desired.is_this(node) => Ok(subnet),
            // Another node's block may contain a single address of this node; the managers know.
            Some(_) | None if self.origin != Origin::File => {
                Err(NoAddress::NeedsLease(LeaseRequest::Exact(address)))
            }
            Some(node) => Err(ApiError::conflict(format!(
                "{address} belongs to node {} in network {name}",
                node.name
            ))
            .with_help("attach on that node, or choose an address from this node's blocks")
            .into()),
            None => Err(ApiError::conflict(format!(
                "{address} is not in any node's address block in network {name}, so other nodes could not reach it"
            ))
            .with_help(
                "choose an address from this node's blocks, or assign this node a block that contains the address",
            )
            .into()),
        }
    }

    /// The lowest free address that is not in cooldown, or else the one that has been free the longest.
    fn free(&self, is_ipv4: bool) -> Result<Option<IpAddr>, NoAddress> {
        let blocks: Vec<IpNet> = self.own_blocks(is_ipv4).collect();
        let mut cooldown: Vec<(u64, IpAddr)> = Vec::new();
        for block in &blocks {
            for address in self.untaken(*block) {
                let place = self.place(address);
                if let Some(since) = self.cooldown.since(place, self.now) {
                    cooldown.push((since, address));
                } else if self.is_usable(address) {
                    return Ok(Some(address));
                }
            }
        }
        cooldown.sort_unstable();
        let mut cooldown = cooldown.into_iter().map(|(_, address)| address);
        let longest = cooldown.find(|address| self.is_usable(*address));
        let request = LeaseRequest::Any { is_ipv4 };
        match longest {
            Some(_) if self.origin == Origin::Managers && self.may_spare(&blocks, is_ipv4) => {
                return Err(NoAddress::WantsLease(request));
            }
            Some(longest) => return Ok(Some(longest)),
            None => {}
        }
        if self.origin != Origin::File {
            let has_family = |subnet: &IpNet| subnet.addr().is_ipv4() == is_ipv4;
            return if self.network.subnets.iter().any(has_family) {
                Err(NoAddress::NeedsLease(request))
            } else {
                Ok(None)
            };
        }
        if blocks.is_empty() {
            return Ok(None);
        }
        let name = &self.network.name;
        Err(ApiError::conflict(format!(
            "no free addresses left in this node's blocks in network {name}: {}",
            list(&blocks)
        ))
        .with_help("detach unused endpoints, or assign this node another block")
        .into())
    }

    /// Whether this node may lease more addresses than it needs, so that those in `blocks` can finish their cooldown.
    /// Half of the network is left for nodes that need more.
    fn may_spare(&self, blocks: &[IpNet], is_ipv4: bool) -> bool {
        let vni = self.network.vni;
        let sum = |nets: &mut dyn Iterator<Item = &IpNet>| {
            let nets = nets.filter(|net| net.addr().is_ipv4() == is_ipv4);
            nets.map(|net| size(*net)).fold(0, u128::saturating_add)
        };
        let capacity = sum(&mut self.network.subnets.iter());
        let nodes = self.desired.nodes.iter();
        let leased = sum(&mut nodes.filter_map(|node| node.blocks.get(&vni)).flatten());
        let taken = |block: &IpNet| {
            let taken = self
                .directory
                .taken(vni, block.network(), block.broadcast());
            taken.count() as u128
        };
        let used: u128 = blocks.iter().map(taken).sum();
        let spare = sum(&mut blocks.iter()).saturating_sub(used);
        (spare < FEW_SPARE && leased < capacity - capacity / 8)
            || (spare < MANY_SPARE && leased < capacity / 2)
    }

    /// The addresses of a block that no local endpoint uses. The cost grows with the number of endpoints, not with the
    /// size of the block.
    fn untaken(&self, block: IpNet) -> impl Iterator<Item = IpAddr> + '_ {
        let vni = self.network.vni;
        let mut taken = self
            .directory
            .taken(vni, block.network(), block.broadcast())
            .peekable();
        block_addresses(block).filter(move |candidate| taken.next_if_eq(candidate).is_none())
    }

    /// Whether an endpoint of this node may have an address of its blocks.
    fn is_usable(&self, address: IpAddr) -> bool {
        let Some(subnet) = self.network.subnet_of(address) else {
            return false;
        };
        let holder = (self.listed_at)(self.place(address)).or_else(|| self.owner_of_block(address));
        let is_elsewhere = holder.is_some_and(|node| !self.desired.is_this(node));
        self.reserved(address, subnet).is_none() && !is_elsewhere
    }

    fn place(&self, address: IpAddr) -> OverlayAddress {
        let vni = self.network.vni;
        OverlayAddress { vni, address }
    }

    fn own_blocks(&self, is_ipv4: bool) -> impl Iterator<Item = IpNet> + 'a {
        let vni = self.network.vni;
        let blocks = self
            .desired
            .this_node()
            .and_then(|node| node.blocks.get(&vni));
        let blocks = blocks.into_iter().flatten().copied();
        blocks.filter(move |block| block.addr().is_ipv4() == is_ipv4)
    }

    /// The node with the narrowest block around an address: a node may have a single address inside
    /// another one's block.
    fn owner_of_block(&self, address: IpAddr) -> Option<&'a Node> {
        let narrowest = |node: &'a Node| {
            let blocks = node.blocks.get(&self.network.vni).into_iter().flatten();
            let around = blocks.filter(|block| block.contains(&address));
            let length = around.map(IpNet::prefix_len).max()?;
            Some((length, node))
        };
        let owners = self.desired.nodes.iter().filter_map(narrowest);
        Some(owners.max_by_key(|(length, _)| *length)?.1)
    }

    /// Describes the address if it is reserved for the network itself.
    fn reserved(&self, address: IpAddr, subnet: IpNet) -> Option<&'static str> {
        if self.network.gateways.contains(&address) {
            return Some("the gateway");
        }
        let is_point_to_point = subnet.prefix_len() + 1 >= subnet.max_prefix_len();
        if is_point_to_point {
            None
        } else if address == subnet.network() {
            Some("the network address")
        } else if address.is_ipv4() && address == subnet.broadcast() {
            Some("the broadcast address")
        } else {
            None
        }
    }

    fn no_blocks(&self) -> ApiError {
        let name = &self.network.name;
        if self.origin != Origin::File {
            // The managers lease blocks in every subnet.
            return ApiError::conflict(format!(
                "network {name} has no subnet in the requested IP family"
            ))
            .with_help("recreate the network with a --subnet in that family");
        }
        ApiError::conflict(format!("this node has no address block in network {name}")).with_help(
            format!(
                "add a block for {name} to the entry for {} under cluster.nodes, or request an address with --ip",
                self.desired.this_node().map_or("this node", |node| node.name.as_str())
            ),
        )
    }
}

/// The number of addresses in a subnet.
pub(crate) fn size(net: IpNet) -> u128 {
    let exponent = net.max_prefix_len() - net.prefix_len();
    1_u128.checked_shl(exponent.into()).unwrap_or(u128::MAX)
}

/// Every address of a block, ascending, the first and last included.
fn block_addresses(block: IpNet) -> Box<dyn Iterator<Item = IpAddr>> {
    match block {
        IpNet::V4(block) => {
            let all = u32::from(block.network())..=u32::from(block.broadcast());
            Box::new(all.map(|bits| IpAddr::V4(Ipv4Addr::from(bits))))
        }
        IpNet::V6(block) => {
            let all = u128::from(block.network())..=u128::from(block.broadcast());
            Box::new(all.map(|bits| IpAddr::V6(Ipv6Addr::from(bits))))
        }
    }
}

fn list<T: ToString>(items: &[T]) -> String {
    let items: Vec<String> = items.iter().map(ToString::to_string).collect();
    items.join(", ")
}
