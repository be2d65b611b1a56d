//! The maps: one file each, with its declaration and the only functions that access it. The programs write counters,
//! events, flows, lanes, redirected sockets and learned Ethernet addresses. The agent writes everything else.
//!
//! **Entries may change while they are read.** A program holds a reference to an entry while the agent removes or replaces
//! it. The kernel then may give its memory to another key at once, and the program reads that key's value, or parts of
//! both:
//!
//! | map | its memory is used again |
//! |---|---|
//! | hash, preallocated | at once |
//! | hash, `BPF_F_NO_PREALLOC` | at once since Linux 6.1; before, when all programs that may see it have ended |
//! | least-recently-used hash | at once, also without the agent |
//! | longest-prefix trie | when all programs that may see it have ended |
//! | array | never |
//!
//! It is always memory of the same map, so every value is valid, but it may be a wrong one for a packet that passes during
//! a change. What that costs is said where the entry is read. Where the packet would reach another container, the value is
//! copied and checked.
#![expect(unsafe_code, reason = "map entries are raw pointers")]

pub(crate) mod cache;
pub(crate) mod config;
pub(crate) mod contact;
pub(crate) mod counter;
pub(crate) mod deadline;
pub(crate) mod detour;
pub(crate) mod endpoint;
pub(crate) mod event;
pub(crate) mod flow;
pub(crate) mod fragment;
pub(crate) mod holder;
pub(crate) mod interface;
pub(crate) mod lane;
pub(crate) mod network;
pub(crate) mod node;
pub(crate) mod path;
pub(crate) mod peer;
pub(crate) mod policy;
mod prefix;
pub(crate) mod rate_limit;
pub(crate) mod relay;
pub(crate) mod reply;
pub(crate) mod route;
pub(crate) mod scratch;
pub(crate) mod service;
pub(crate) mod socket;
pub(crate) mod state;
pub(crate) mod switch;
pub(crate) mod traffic;
pub(crate) mod transit;
pub(crate) mod trial;

/// Ignores a result. Nothing can be done about a failure; the callers say what it costs.
#[inline(always)]
fn ignore<T>(_result: T) {}
