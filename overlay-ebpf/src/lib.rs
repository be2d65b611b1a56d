//! The pure part of the data plane: headers, decisions and the bytes that are written, without calls to the kernel.
//! It compiles for the host too, where its tests run.
//!
//! The programs, their maps and the kernel's context live in the binary of this package.

#![cfg_attr(not(test), no_std)]

pub mod admission;
pub mod answer;
pub mod budget;
pub mod cache;
pub mod checksum;
pub mod copy;
pub mod ecn;
pub mod egress;
pub mod entropy;
pub mod flow;
pub mod frame;
pub mod header;
pub mod mesh;
pub mod next;
pub mod outbound;
pub mod outer;
pub mod path_mtu;
pub mod protection;
pub mod quote;
pub mod refusal;
pub mod sctp;
pub mod side;
pub mod socket;
pub mod switch;
pub mod ticket;
pub mod time_exceeded;
pub mod too_big;
pub mod transport;
pub mod underlay;
pub mod verdict;
