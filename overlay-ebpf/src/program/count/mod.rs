//! What the agent learns about packets.

#[cfg(feature = "log")]
pub(crate) mod log;
pub(crate) mod report;
pub(crate) mod traffic;
