//! Why the data plane could not be started or removed.

use overlay_datapath::{bpf, control::OperationError};
use overlay_files::FileError;
use overlay_kernel::{netlink, xfrm};

use super::store::StoreError;
use crate::{
    host_network::{GatewayError, TunnelError},
    supervisor::TaskError,
};

#[derive(Debug, thiserror::Error)]
pub(crate) enum DataPlaneError {
    #[error("could not prepare the data plane")]
    Datapath(#[from] bpf::Error),
    #[error(
        "could not remove the IPsec state (run `ip xfrm state` and `ip xfrm policy` to see what is left)"
    )]
    Xfrm(#[from] xfrm::Error),
    #[error("could not set up the VXLAN tunnel")]
    Tunnel(#[from] TunnelError),
    #[error("could not remove outside access")]
    Gateway(#[from] GatewayError),
    #[error("could not read the host's network configuration")]
    Netlink(#[from] netlink::Error),
    #[error("could not access the saved endpoints")]
    Store(#[from] StoreError),
    #[error("could not update the data plane")]
    Sync(#[from] OperationError),
    #[error(transparent)]
    File(#[from] FileError),
    #[error(transparent)]
    Task(#[from] TaskError),
}
