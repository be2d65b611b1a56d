//! The endpoints at which the clients of published ports reach a container whose default route leads elsewhere.

use crate::shared::shared;

/// The most endpoints of one container that the programs try.
pub const REPLY_PATHS: u32 = 14;

shared! {
    /// Key of `REPLY_PATH`. A container has the same entries under both of its keys, at positions without a gap.
    pub struct ReplyKey [16] {
        /// The cookie of the container's network namespace, or the interface index of its port of `docker_gwbridge`.
        pub container: u64,
        /// From 0.
        pub position: u32,
        /// 1 if `container` is an interface index, else 0.
        pub is_bridge_port: u32,
    }

    /// Value: one endpoint of the container.
    pub struct ReplyPath [20] {
        /// Key into `INTERFACE`.
        pub ifindex: u32,
        /// The name of the container's end, padded with zeros.
        pub name: [u8; 16],
    }
}

impl ReplyKey {
    /// The first endpoint of the container with this network namespace.
    #[inline(always)]
    pub const fn of_namespace(cookie: u64) -> Self {
        Self {
            container: cookie,
            position: 0,
            is_bridge_port: 0,
        }
    }

    /// The first endpoint of the container with this port of `docker_gwbridge`.
    #[inline(always)]
    pub const fn of_bridge_port(ifindex: u32) -> Self {
        Self {
            container: ifindex as u64,
            position: 0,
            is_bridge_port: 1,
        }
    }
}
