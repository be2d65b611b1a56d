//! Where lanes are in their arrays. Nothing counts the lanes of an address: they only have so many places.

use overlay_common::{
    address::Address,
    lane::{Ends, LANES, LANES_OF_ADDRESS, Terms},
    service::mixed,
};

/// A connection may have any of so many neighbouring entries of `LANE`.
pub const WAYS: u32 = 4;

/// Entries of `LANE_WATCH`, and of each half of `LANE_INDEX`.
pub const HASHES: u32 = 16_384;

const SEED: u64 = 0x9e37_79b9_7f4a_7c15;

#[inline(always)]
fn with_address(hash: u64, address: &Address) -> u64 {
    mixed(mixed(hash, address.words[0]), address.words[1])
}

#[inline(always)]
fn of_source(connection: &Ends) -> u64 {
    with_address(SEED ^ u64::from(connection.vni), &connection.source)
}

#[inline(always)]
pub fn hash(connection: &Ends) -> u32 {
    let hash = with_address(of_source(connection), &connection.destination);
    (mixed(hash, connection.ports.into()) >> 32) as u32
}

/// The first entry that a connection may have.
#[inline(always)]
pub fn first(connection: &Ends) -> u32 {
    let start = (of_source(connection) >> 32) as u32;
    let offset = (hash(connection) >> 16) % LANES_OF_ADDRESS;
    (start / WAYS + offset / WAYS) * WAYS % LANES
}

/// The entry of `LANE_WATCH` for these ports.
#[inline(always)]
pub fn watch(ports: u32) -> u32 {
    ports.wrapping_mul(0x9e37_79b1) >> (u32::BITS - HASHES.ilog2())
}

/// The entry of `LANE_INDEX` that names the lane with these ports to a peer.
#[inline(always)]
pub fn by_ports(peer: &Address, ports: u32) -> u32 {
    (mixed(with_address(SEED, peer), ports.into()) >> 32) as u32 % HASHES
}

/// The same for the offer whose SYN has this sequence number.
#[inline(always)]
pub fn by_sequence(peer: &Address, sequence: u32) -> u32 {
    HASHES + by_ports(peer, sequence)
}

#[inline(always)]
pub(super) fn seal(terms: &Terms) -> u64 {
    let local = u64::from(hash(&terms.connection)) << 32 | u64::from(terms.ifindex);
    let numbers = u64::from(terms.first) << 32 | u64::from(terms.peers_first);
    mixed(with_address(local, &terms.peer), numbers)
}
