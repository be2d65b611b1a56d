//! Requests about autolock.

use std::{sync::Arc, time::Duration};

use overlay_api::{
    ApiError, refusals,
    server::Routes,
    types::{GetUnlockKey, RotateUnlockKey, SwarmUnlock, SwarmUnlockKey, UnlockKey},
};
use overlay_cluster::{
    lock::{Key, format_key},
    manager::ManagerRequest,
    state::{Change, State},
};
use tokio::time::timeout;

use super::swarm::detached;
use crate::{agent::Agent, member::Access};

/// How long this manager may take to convert its files. `doctor` tells if it has not.
const REENCRYPTION_TIMEOUT: Duration = Duration::from_secs(30);

pub(super) fn routes(routes: Routes<Agent>) -> Routes<Agent> {
    routes.on(unlock).on(unlock_key).on(rotate_unlock_key)
}

async fn unlock(agent: Arc<Agent>, call: SwarmUnlock) -> Result<(), ApiError> {
    let lifecycle = Arc::clone(agent.lifecycle()?);
    detached(async move { lifecycle.unlock(&call).await }).await
}

async fn unlock_key(agent: Arc<Agent>, _: GetUnlockKey) -> Result<SwarmUnlockKey, ApiError> {
    let key = key(&*agent.manager()?)?.ok_or_else(|| disabled("no unlock key is set"))?;
    Ok(to_api(&key))
}

async fn rotate_unlock_key(
    agent: Arc<Agent>,
    _: RotateUnlockKey,
) -> Result<SwarmUnlockKey, ApiError> {
    let access = agent.manager()?;
    key(&access)?.ok_or_else(|| disabled("cannot rotate because autolock is not turned on"))?;
    let key = Key::new(rand::random());
    set(&access, Some(key.clone())).await?;
    Ok(to_api(&key))
}

/// Turns autolock on or off. If it is on already, its key stays.
pub(super) async fn enable(access: &Access, is_on: bool) -> Result<(), ApiError> {
    if key(access)?.is_some() == is_on {
        return Ok(());
    }
    set(access, is_on.then(|| Key::new(rand::random()))).await
}

/// The unlock key; `None`: autolock is off.
fn key(access: &Access) -> Result<Option<Key>, ApiError> {
    let manager = access.manager().ok_or_else(refusals::not_a_manager)?;
    if !manager.has_vote() {
        let error = ApiError::unavailable("this manager is still copying the Raft log");
        return Err(error.with_help("try again, or use another manager"));
    }
    Ok(manager.consensus().with_state(State::autolock).key)
}

/// Changes the setting, and waits until it is applied to this manager's files.
async fn set(access: &Access, key: Option<Key>) -> Result<(), ApiError> {
    let change = ManagerRequest::Change(Box::new(Change::SetAutolock { key }));
    let index = access.managers.ask(change).await?.index;
    let mut files = access.node.autolock();
    let has_ended = files.wait_for(|files| files.as_ref().map_or(true, |done| *done >= index));
    let ended = timeout(REENCRYPTION_TIMEOUT, has_ended).await;
    let why = match ended.ok().and_then(Result::ok).as_deref() {
        Some(Ok(_)) => return Ok(()),
        Some(Err(why)) => why.clone(),
        None => "timed out".to_owned(),
    };
    let error = format!(
        "the setting was changed, but has not been applied to this manager's files yet: {why}"
    );
    Err(ApiError::unavailable(error).with_help(
        "the agent will retry; run `overlay swarm unlock-key` to see the key, if one is set",
    ))
}

fn to_api(key: &Key) -> SwarmUnlockKey {
    let unlock_key = UnlockKey::new(format_key(key));
    SwarmUnlockKey { unlock_key }
}

fn disabled(error: &str) -> ApiError {
    ApiError::conflict(error).with_help("turn autolock on with `overlay swarm update --autolock`")
}
