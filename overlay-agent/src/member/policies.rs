//! What this node tells others of its policies.

use overlay_datapath::control::policy::Subject;
use overlay_model::OverlayAddress;

use crate::shared::Shared;

/// The policy of this node's endpoint with an address.
pub(crate) fn subject_at(shared: &Shared, place: OverlayAddress) -> Option<Subject> {
    let endpoint = shared.directory().at(place).cloned()?;
    Some(Subject::new(
        &endpoint,
        shared.desired().network_by_vni(place.vni),
    ))
}
