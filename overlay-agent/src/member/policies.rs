//! What this node tells others of its policies, and whether all of them can enforce one.

use futures_util::future::join_all;
use overlay_api::ApiError;
use overlay_cluster::{
    server::{Managers as _, POLICIES},
    state::Change,
};
use overlay_datapath::control::policy::Subject;
use overlay_model::{Member, OverlayAddress};

use super::{Access, questions::Question};
use crate::shared::Shared;

/// The policy of this node's endpoint with an address.
pub(crate) fn subject_at(shared: &Shared, place: OverlayAddress) -> Option<Subject> {
    let endpoint = shared.directory().at(place).cloned()?;
    Some(Subject::new(
        &endpoint,
        shared.desired().network_by_vni(place.vni),
    ))
}

/// Fails if a change brings the first policy while some node might ignore it. Later, such a node cannot join.
pub(crate) async fn check_enforceable(access: &Access, change: &Change) -> Result<(), ApiError> {
    let view = access.view.borrow().clone();
    if !change.has_policy() || view.has_policies() {
        return Ok(());
    }
    let known = access.manager().map(|it| it.known_agents().latest());
    let is_unsure = async |member: &Member| {
        let told = access.questions.ask(member.id, Question::Generation).await;
        let heard = || known.as_ref()?.get(&member.id)?.commands;
        (told.or_else(heard) < Some(POLICIES)).then(|| member.hostname.clone())
    };
    let others = view
        .members
        .values()
        .filter(|it| it.id != access.local.node);
    let unsure: Vec<String> = join_all(others.map(is_unsure))
        .await
        .into_iter()
        .flatten()
        .collect();
    if unsure.is_empty() {
        return Ok(());
    }
    let problem = format!(
        "these nodes do not respond, or run a version of overlay that cannot enforce policies: {}",
        unsure.join(", ")
    );
    Err(ApiError::conflict(problem)
        .with_help("upgrade or start them, or remove them with `overlay node rm`"))
}
