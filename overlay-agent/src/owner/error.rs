//! Why the data plane could not be started or removed.

use overlay_datapath::{bpf, control::PortError};
use overlay_files::FileError;
use overlay_kernel::{netlink, xfrm};

use super::store::StoreError;
use crate::{
    plumbing::{GatewayError, TunnelError},
    supervisor::TaskError,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum DataPlaneError {
    #[error("could not prepare the data plane")]
    Datapath(#[from] bpf::Error),
    #[error(
        "could not take away what encrypts; `ip xfrm state` and `ip xfrm policy` show what is left"
    )]
    Xfrm(#[from] xfrm::Error),
    #[error("could not prepare the tunnel")]
    Tunnel(#[from] TunnelError),
    #[error("could not take the way out away")]
    Gateway(#[from] GatewayError),
    #[error("could not look at the host's network")]
    Netlink(#[from] netlink::Error),
    #[error("could not restore the endpoints")]
    Store(#[from] StoreError),
    #[error("could not bring the data plane in line with the configuration")]
    Sync(#[from] PortError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Task(#[from] TaskError),
}
