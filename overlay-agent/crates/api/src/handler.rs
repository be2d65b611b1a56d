//! The trait through which the server calls the agent.

use futures_util::Stream;

use super::{server::Routes, types::Event};

/// Answers requests.
///
/// Outside a swarm, swarm requests fail with `refusals::not_in_swarm`; inside one, `SwarmInit`, `SwarmJoin` and
/// `SwarmRestore` fail. Manager-only requests fail with `refusals::not_a_manager` on a worker, and with
/// `refusals::no_leader` without a quorum. Tokens, keys and certificates are never logged.
pub trait Handler: Sized + Send + Sync + 'static {
    /// Registers every supported request.
    fn routes(routes: Routes<Self>) -> Routes<Self>;

    /// Sampled drops from now on. Ends when the agent does.
    fn events(&self) -> impl Stream<Item = Event> + Send + use<Self>;
}
