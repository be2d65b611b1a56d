//! Notifications of changes to the kernel's xfrm.

use std::{io, net};

use netlink_packet_xfrm::constants::{XFRMNLGRP_MAPPING, XFRMNLGRP_POLICY, XFRMNLGRP_SA};
use netlink_sys::{
    AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket, protocols::NETLINK_XFRM,
};
use nix::libc;

use super::{
    Error,
    netlink::{HEADER_LENGTH, decode_mapping},
};

/// Wakes up whenever any program changes states or policies.
pub struct Monitor {
    socket: TokioSocket,
}

impl std::fmt::Debug for Monitor {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Monitor").finish_non_exhaustive()
    }
}

impl Monitor {
    /// Watches the calling thread's network namespace.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open() -> Result<Self, Error> {
        Self::of(&[XFRMNLGRP_SA, XFRMNLGRP_POLICY])
    }

    /// The same for policies and their defaults only.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn of_policies() -> Result<Self, Error> {
        Self::of(&[XFRMNLGRP_POLICY])
    }

    fn of(groups: &[u32]) -> Result<Self, Error> {
        let open = || {
            let mut socket = TokioSocket::new(NETLINK_XFRM)?;
            socket.socket_mut().bind(&SocketAddr::new(0, 0))?;
            for &group in groups {
                socket.socket_mut().add_membership(group)?;
            }
            Ok(Self { socket })
        };
        open().map_err(failed)
    }

    /// Waits for the next change. Loses nothing if it is cancelled.
    pub async fn changed(&mut self) -> Result<(), Error> {
        // The kernel discards the rest of the notification, which may contain keys.
        self.receive(&mut [0; HEADER_LENGTH]).await
    }

    async fn receive(&mut self, mut buffer: &mut [u8]) -> Result<(), Error> {
        match self.socket.recv(&mut buffer).await {
            Ok(()) => Ok(()),
            Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => Ok(()),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => Ok(()),
            Err(error) => Err(failed(error)),
        }
    }
}

/// Reports the ports that address translation gives to the peers' ESP in UDP.
#[derive(Debug)]
pub struct PortMonitor(Monitor);

impl PortMonitor {
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open() -> Result<Self, Error> {
        Monitor::of(&[XFRMNLGRP_MAPPING]).map(Self)
    }

    /// Waits for an authentic packet from another port than its state has. May be cancelled.
    pub async fn next(&mut self) -> Result<net::SocketAddr, Error> {
        loop {
            let mut buffer = [0; 256];
            self.0.receive(&mut buffer).await?;
            if let Some(source) = decode_mapping(&buffer[HEADER_LENGTH..]) {
                return Ok(source);
            }
        }
    }
}

fn failed(source: io::Error) -> Error {
    Error::Refused {
        operation: "watch for xfrm changes".to_owned(),
        remark: None,
        source,
    }
}
