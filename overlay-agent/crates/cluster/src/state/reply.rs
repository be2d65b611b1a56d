//! Results of changes.

use overlay_model::{Lease, NetworkId, ServiceId, Vni};
use serde::{Deserialize, Serialize};

/// The result of a change that was made.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub enum Reply {
    /// The change was made; there is no further result.
    Done,
    Network {
        id: NetworkId,
        vni: Vni,
    },
    /// The new leases of the node, one for each requested family or address.
    Leases(Vec<Lease>),
    /// Number of leases that were freed.
    Reaped(u64),
    Service {
        id: ServiceId,
    },
}
