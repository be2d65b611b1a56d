//! Where packets and system calls enter: one file for each hook.

pub(crate) mod bridged;
pub(crate) mod from_container;
pub(crate) mod from_host;
pub(crate) mod from_layer3;
pub(crate) mod from_tunnel;
pub(crate) mod from_underlay;
pub(crate) mod socket;
pub(crate) mod to_container;
pub(crate) mod to_underlay;
pub(crate) mod xdp_underlay;
