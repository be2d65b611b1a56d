//! The handles of a running data plane.

use std::sync::Arc;

use tokio::sync::{mpsc, watch};

use super::Handle;
use crate::{owner::Command, shared::Shared};

#[derive(Debug)]
pub(crate) struct Plane {
    pub(crate) shared: Arc<Shared>,
    /// To the owner, which runs as long as somebody holds this.
    pub(crate) commands: mpsc::Sender<Command>,
    /// `None` in a static cluster.
    pub(crate) swarm: Option<Handle>,
}

/// The data plane, while there is one. A node has a new one each time it joins a swarm or changes its address.
pub(crate) type Planes = watch::Sender<Option<Arc<Plane>>>;
