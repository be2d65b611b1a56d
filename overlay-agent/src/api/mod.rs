//! The local API: one function for each call. The functions translate between the API's types and [`Agent`], `status`,
//! `doctor` and `explain`.

mod autolock;
mod capacity;
mod docker_owned;
mod endpoints;
mod inspection;
mod migration;
mod networks;
mod nodes;
mod services;
mod swarm;

use futures_util::{Stream, stream};
use overlay_api::{Handler, server::Routes, types::Event};
use tokio::sync::broadcast;

use crate::agent::Agent;

impl Handler for Agent {
    fn routes(routes: Routes<Self>) -> Routes<Self> {
        let groups = [
            endpoints::routes,
            networks::routes,
            migration::routes,
            services::routes,
            swarm::routes,
            autolock::routes,
            nodes::routes,
            inspection::routes,
        ];
        groups.iter().fold(routes, |routes, add| add(routes))
    }

    fn events(&self) -> impl Stream<Item = Event> + Send + use<> {
        let listening = (self.events.subscribe(), self.cancel.clone());
        stream::unfold(listening, |(mut events, cancel)| async move {
            loop {
                let received = tokio::select! {
                    received = events.recv() => received,
                    () = cancel.cancelled() => return None,
                };
                match received {
                    Ok(event) => return Some((event, (events, cancel))),
                    // The listener was too slow; it goes on with what is still there.
                    Err(broadcast::error::RecvError::Lagged(_)) => {}
                    Err(broadcast::error::RecvError::Closed) => return None,
                }
            }
        })
    }
}
