//! What the agent learns about packets.

pub(crate) mod report;
pub(crate) mod traffic;
