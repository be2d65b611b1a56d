//! The table of connections. The first packet of a connection is decided by [`policy`](super::policy) and
//! [`service`](super::service) or [`mesh`](super::mesh); [`follow`] takes the others.

pub(super) mod direct;
pub(super) mod follow;
pub(super) mod ports;
pub(super) mod table;
