//! Where a packet goes.

pub mod budget;
pub mod cache;
pub mod mesh;
pub mod next;
pub mod outbound;
pub mod path_mtu;
pub mod protection;
pub mod socket;
pub mod verdict;
