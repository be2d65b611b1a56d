//! The leases of one network.
//!
//! Blocks come from the free space, which never contains a reserved address. If an aligned block of the wanted size
//! would contain one, the next such block is leased; the smaller blocks beside the reserved address are leased when
//! nothing larger is left. So no lease contains a reserved address, and every other address can be leased eventually.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_model::{
    ClusterNetwork, NodeId,
    subnet::{not_a_host, without},
};
use serde::{Deserialize, Serialize};

use super::{
    super::family::{Family, bits, exponent, is_single, single, size},
    free_space::FreeSpace,
    policy,
};

/// Maximum number of addresses per network whose cooldown is tracked.
const MAX_COOLING_DOWN: usize = 4096;

/// A lease, in its network.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(in super::super) struct Holding {
    pub(in super::super) block: IpNet,
    pub(in super::super) node: NodeId,
    /// Position in the log at which it was leased.
    pub(in super::super) index: u64,
}

/// Why a node cannot have an address.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Denial {
    /// No node can have it.
    Reserved,
    /// This node has it.
    Held(NodeId),
}

/// The addresses of one family.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
struct Space {
    /// Where blocks are leased from: subnets, or the ranges inside them. Disjoint.
    ranges: Vec<IpNet>,
    free: FreeSpace,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(in super::super) struct LeaseTable {
    spaces: BTreeMap<Family, Space>,
    /// By first address; disjoint.
    blocks: BTreeMap<IpAddr, Holding>,
    /// Single addresses inside a block of another node.
    inside: BTreeMap<IpAddr, Holding>,
    /// Blocks and single addresses.
    by_node: BTreeMap<NodeId, BTreeSet<IpNet>>,
    /// Never leased: gateways, network and broadcast addresses, addresses excluded on request, and virtual addresses of
    /// services.
    reserved: BTreeSet<IpAddr>,
    /// Since when addresses have been free that a container or a service had, seconds since 1970. Only the leader looks
    /// at this when it proposes a change: no result of a command depends on it, because managers of other releases
    /// remember less.
    #[serde(
        rename = "resting",
        default,
        skip_serializing_if = "BTreeMap::is_empty"
    )]
    cooling_down: BTreeMap<IpAddr, u64>,
}

impl Space {
    /// The size of the smallest range: the limit on a first block then holds for every range.
    fn capacity(&self) -> u128 {
        self.ranges
            .iter()
            .map(|range| size(*range))
            .min()
            .unwrap_or_default()
    }

    fn holds(&self, block: IpNet) -> bool {
        self.ranges.iter().any(|range| range.contains(&block))
    }
}

impl LeaseTable {
    /// A network without leases; the addresses `kept` are reserved too.
    pub(in super::super) fn new(network: &ClusterNetwork, kept: &[IpAddr]) -> Self {
        let mut table = Self::default();
        table.reserved.extend(&network.network.gateways);
        table.reserved.extend(kept);
        for subnet in &network.network.subnets {
            for edge in [subnet.network(), subnet.broadcast()] {
                if not_a_host(edge, *subnet).is_some() {
                    table.reserved.insert(edge);
                }
            }
            let range = network.range_of(*subnet);
            let space = table.spaces.entry(Family::of(range)).or_default();
            space.free.add(exponent(range), bits(range.network()));
            space.ranges.push(range);
        }
        for address in &table.reserved {
            if let Some(space) = table.spaces.get_mut(&Family::of_address(*address)) {
                space.free.carve(bits(*address));
            }
        }
        table
    }

    /// Every lease; those inside a block come after all blocks.
    pub(in super::super) fn iter(&self) -> impl Iterator<Item = &Holding> {
        self.blocks.values().chain(self.inside.values())
    }

    /// The lease of exactly this block.
    pub(in super::super) fn get(&self, block: IpNet) -> Option<&Holding> {
        let first = block.network();
        let here = [self.inside.get(&first), self.blocks.get(&first)];
        here.into_iter()
            .flatten()
            .find(|holding| holding.block == block)
    }

    pub(in super::super) fn of(&self, node: NodeId) -> impl Iterator<Item = IpNet> + '_ {
        self.by_node.get(&node).into_iter().flatten().copied()
    }

    #[cfg(test)]
    pub(in super::super) fn free_count(&self, family: Family) -> u128 {
        self.spaces
            .get(&family)
            .map_or(0, |space| space.free.count())
    }

    /// The address families that have subnets.
    pub(in super::super) fn families(&self) -> impl Iterator<Item = Family> + '_ {
        self.spaces.keys().copied()
    }

    /// Whether a family has subnets.
    pub(super) fn has(&self, family: Family) -> bool {
        self.spaces.contains_key(&family)
    }

    /// Leases another block to a node; `None` if no address is free.
    pub(super) fn lease_block(
        &mut self,
        node: NodeId,
        family: Family,
        index: u64,
    ) -> Option<Holding> {
        let wanted = self.next_exponent(node, family)?;
        let space = self.spaces.get_mut(&family)?;
        let (exponent, start) = space.free.take(wanted)?;
        let block = family.net(start, exponent);
        let holding = Holding { block, node, index };
        self.insert_block(holding);
        Some(holding)
    }

    /// Leases one address of a subnet to a node, unless a lease of the node covers it. The address may be inside
    /// another node's block.
    pub(super) fn lease_address(
        &mut self,
        node: NodeId,
        address: IpAddr,
        index: u64,
    ) -> Result<Holding, Denial> {
        if self.reserved.contains(&address) {
            return Err(Denial::Reserved);
        }
        let around = self.block_around(address);
        if let Some(exact) = self.inside.get(&address).or(around) {
            if exact.node == node {
                return Ok(*exact);
            }
            if is_single(exact.block) {
                return Err(Denial::Held(exact.node));
            }
        }
        let block = single(address);
        let holding = Holding { block, node, index };
        if around.is_some() {
            self.inside.insert(address, holding);
            self.by_node.entry(node).or_default().insert(block);
        } else {
            self.carve(address);
            self.insert_block(holding);
        }
        Ok(holding)
    }

    /// Whether a node has a lease that covers all of a block.
    pub(super) fn covers(&self, node: NodeId, block: IpNet) -> bool {
        self.lease_over(node, block).is_some()
    }

    /// Ends a lease of a node or a part of one. The rest keeps its index; single addresses that other nodes lease
    /// inside it stay theirs. Returns the blocks whose leases were added or removed; empty if the node has no such
    /// lease.
    pub(super) fn give_back(&mut self, node: NodeId, block: IpNet) -> Vec<IpNet> {
        let Some(lease) = self.lease_over(node, block) else {
            return Vec::new();
        };
        let first = block.network();
        self.forget(node, lease.block);
        if self.inside.get(&first) == Some(&lease) {
            self.inside.remove(&first);
            return vec![lease.block];
        }
        self.blocks.remove(&lease.block.network());
        let mut touched = vec![lease.block];
        for part in without(lease.block, block) {
            if is_single(part)
                && let Some(holding) = self.inside.remove(&part.addr())
            {
                self.blocks.insert(part.addr(), holding);
                continue;
            }
            self.insert_block(Holding {
                block: part,
                ..lease
            });
            touched.push(part);
        }
        self.free(block);
        let alone = self.inside.range(first..=block.broadcast());
        let alone: Vec<Holding> = alone.map(|(_, holding)| *holding).collect();
        for holding in alone {
            let address = holding.block.addr();
            self.inside.remove(&address);
            self.carve(address);
            self.blocks.insert(address, holding);
        }
        touched
    }

    /// Reserves one address of each family, IPv4 first: a preferred one if nobody has it, also outside the ranges, or else
    /// a free one. Reserves none if a family has no such address, and returns that family. The families of the addresses
    /// `settled` are left out.
    pub(in super::super) fn reserve_in_each_family(
        &mut self,
        preferred: &[IpAddr],
        settled: &[IpAddr],
    ) -> Result<Vec<IpAddr>, Family> {
        let mut families: Vec<Family> = self.spaces.keys().copied().collect();
        families.retain(|family| {
            settled
                .iter()
                .all(|other| Family::of_address(*other) != *family)
        });
        let mut reserved: Vec<IpAddr> = Vec::with_capacity(families.len());
        for family in families {
            let preferred = preferred.iter().copied().find(|address| {
                Family::of_address(*address) == family
                    && !self.reserved.contains(address)
                    && self.block_around(*address).is_none()
            });
            let next = || self.free_addresses(family).next();
            let Some(address) = preferred.or_else(next) else {
                for address in reserved {
                    self.release(address);
                }
                return Err(family);
            };
            // Outside the ranges, Docker's managers decide who has an address.
            if self.carve(address) {
                self.reserved.insert(address);
            }
            reserved.push(address);
        }
        Ok(reserved)
    }

    /// Leases half of the free addresses to a node that does not exist.
    pub(in super::super) fn reserve_half(&mut self, placeholder: NodeId, index: u64) {
        let mut blocks = Vec::new();
        for (family, space) in &mut self.spaces {
            let taken = space.free.take_half().into_iter();
            blocks.extend(taken.map(|(exponent, start)| family.net(start, exponent)));
        }
        for block in blocks {
            self.insert_block(Holding {
                block,
                node: placeholder,
                index,
            });
        }
    }

    pub(in super::super) fn is_reserved(&self, address: IpAddr) -> bool {
        self.reserved.contains(&address)
    }

    /// Reserves an address that is not leased, also outside the ranges.
    pub(in super::super) fn reserve(&mut self, address: IpAddr) {
        self.carve(address);
        self.reserved.insert(address);
    }

    /// Frees a reserved address.
    pub(in super::super) fn release(&mut self, address: IpAddr) {
        if self.reserved.remove(&address) {
            self.free(single(address));
        }
    }

    /// Records that a container or a service has released an address.
    pub(in super::super) fn start_cooldown(&mut self, address: IpAddr, at: u64) {
        self.cooling_down
            .retain(|_, since| at < since.saturating_add(policy::COOLDOWN));
        if self.cooling_down.len() < MAX_COOLING_DOWN {
            self.cooling_down.insert(address, at);
        }
    }

    pub(in super::super) fn forget_cooldown(&mut self) {
        self.cooling_down.clear();
    }

    pub(in super::super) fn give_back_single_addresses(&mut self) {
        let single: Vec<Holding> = self
            .iter()
            .filter(|it| is_single(it.block))
            .copied()
            .collect();
        for Holding { node, block, .. } in single {
            self.give_back(node, block);
        }
    }

    /// Every free address of a family, in the order in which single ones are given.
    fn free_addresses(&self, family: Family) -> impl Iterator<Item = IpAddr> + '_ {
        let space = self.spaces.get(&family).into_iter();
        space
            .flat_map(|space| space.free.addresses())
            .map(move |start| family.net(start, 0).addr())
    }

    /// Whether a container or a service had an address until recently.
    fn is_cooling_down(&self, address: IpAddr, now: u64) -> bool {
        let since = self.cooling_down.get(&address);
        since.is_some_and(|since| since.abs_diff(now) < policy::COOLDOWN)
    }

    /// A better choice than the next free address, if that was in use until recently: one that was not, or the one that
    /// has been free for longest.
    pub(in super::super) fn cooled_down(&self, family: Family, now: u64) -> Option<IpAddr> {
        let free = &self.spaces.get(&family)?.free;
        let mut addresses = self.free_addresses(family);
        let next = addresses
            .next()
            .filter(|next| self.is_cooling_down(*next, now))?;
        let cooled_down = addresses.find(|address| !self.is_cooling_down(*address, now));
        let longest = || {
            let free = self
                .cooling_down
                .iter()
                .map(|(address, since)| (since, address))
                .filter(|(_, address)| {
                    Family::of_address(**address) == family && free.has(bits(**address))
                });
            free.min().map(|(_, address)| *address)
        };
        cooled_down
            .or_else(longest)
            .filter(|chosen| *chosen != next)
    }

    /// The same for the next lease of a node. Instead of a block in which some addresses are cooling down, it is
    /// another address of that block: this splits the block, so that the lease after it is a whole one again.
    pub(in super::super) fn cooled_down_lease(
        &self,
        node: NodeId,
        family: Family,
        now: u64,
    ) -> Option<IpAddr> {
        let wanted = self.next_exponent(node, family)?;
        let (exponent, start) = self.spaces.get(&family)?.free.next(wanted)?;
        let block = (start..start + (1 << exponent)).map(|bits| family.net(bits, 0).addr());
        let (cooling_down, cooled_down): (Vec<_>, Vec<_>) =
            block.partition(|address| self.is_cooling_down(*address, now));
        cooling_down.first()?;
        let other = || self.cooled_down(family, now);
        cooled_down.first().copied().or_else(other)
    }

    /// The binary logarithm of the size of the next block that a node gets.
    fn next_exponent(&self, node: NodeId, family: Family) -> Option<u8> {
        let held = self
            .of(node)
            .filter(|block| Family::of(*block) == family)
            .map(size)
            .sum();
        let space = self.spaces.get(&family)?;
        Some(policy::block_exponent(
            space.capacity(),
            held,
            space.free.count(),
        ))
    }

    /// Ends all leases of a node; returns their number.
    pub(super) fn give_back_all(&mut self, node: NodeId) -> u64 {
        let all: Vec<IpNet> = self.of(node).collect();
        for block in &all {
            self.give_back(node, *block);
        }
        all.len() as u64
    }

    fn insert_block(&mut self, holding: Holding) {
        let Holding { block, node, .. } = holding;
        self.blocks.insert(block.network(), holding);
        self.by_node.entry(node).or_default().insert(block);
    }

    fn forget(&mut self, node: NodeId, block: IpNet) {
        if let Some(blocks) = self.by_node.get_mut(&node) {
            blocks.remove(&block);
            if blocks.is_empty() {
                self.by_node.remove(&node);
            }
        }
    }

    /// The node whose lease decides about an address.
    pub(in super::super) fn holder(&self, address: IpAddr) -> Option<NodeId> {
        let holding = self.inside.get(&address).or(self.block_around(address));
        holding.map(|holding| holding.node)
    }

    fn block_around(&self, address: IpAddr) -> Option<&Holding> {
        let (_, holding) = self.blocks.range(..=address).next_back()?;
        holding.block.contains(&address).then_some(holding)
    }

    fn lease_over(&self, node: NodeId, block: IpNet) -> Option<Holding> {
        let inside = self.inside.get(&block.network());
        let leases = [inside, self.block_around(block.network())];
        leases
            .into_iter()
            .flatten()
            .find(|lease| lease.node == node && lease.block.contains(&block))
            .copied()
    }

    /// Takes an address out of the free space; returns whether it was there.
    fn carve(&mut self, address: IpAddr) -> bool {
        let space = self.spaces.get_mut(&Family::of_address(address));
        space.is_some_and(|space| space.free.carve(bits(address)))
    }

    /// Addresses outside the ranges do not become free: they are leased only on request.
    fn free(&mut self, block: IpNet) {
        if let Some(space) = self.spaces.get_mut(&Family::of(block))
            && space.holds(block)
        {
            space.free.add(exponent(block), bits(block.network()));
        }
    }
}
