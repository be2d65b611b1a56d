//! What the agent keeps about Docker's networks and containers. Both the API and Docker's driver use it.

pub(crate) mod attached;
mod follow;
mod grace_period;
pub(crate) mod joining;
pub(crate) mod records;

pub(crate) use records::Records;
