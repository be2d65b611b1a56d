//! Where a packet goes.

pub mod cache;
pub mod lane;
pub mod mesh;
pub mod outbound;
pub mod path_mtu;
pub mod protection;
pub mod rate_limit;
pub mod segment;
pub mod socket;
pub mod verdict;
