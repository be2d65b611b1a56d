//! Finds out which multicast groups the endpoints have joined. The programs say which endpoint has sent a membership
//! report, and the kernel lists its groups. So no report is parsed, and no query is sent.
//!
//! Input: the ring buffer of membership reports. Output: commands to the owner. Ends when the owner does.

use std::{collections::BTreeSet, io, net::IpAddr, sync::Arc, time::Duration};

use overlay_api::ErrorKind;
use overlay_datapath::bpf::MembershipEvents;
use overlay_model::{Attachment, chain, switch::MAX_GROUPS};
use tokio::{
    sync::mpsc,
    task,
    time::{Instant, timeout, timeout_at},
};
use tracing::debug;

use crate::{
    host_network::groups,
    owner::{self, Amendment, Command, Owner},
    problems::{Kind, Problem},
    shared::Shared,
};

/// How long reports are collected, so that a container that joins and leaves all the time costs little.
const BATCH: Duration = Duration::from_millis(10);

/// How often an endpoint is looked at whose interface Docker is still moving.
const ATTEMPTS: u32 = 50;
const RETRY_INTERVAL: Duration = Duration::from_millis(100);

pub(super) async fn track(
    mut reports: MembershipEvents,
    commands: mpsc::Sender<Command>,
    shared: Arc<Shared>,
) -> io::Result<()> {
    // They may have changed while no agent ran.
    let mut due: BTreeSet<u32> = shared.directory().host_ends();
    let mut attempts = 0;
    loop {
        let pause = if due.is_empty() {
            let retry = shared.problems.next_retry(Kind::Group);
            match timeout(retry.unwrap_or(Duration::MAX), reports.next()).await {
                Ok(ifindex) => due.extend([ifindex?]),
                Err(_elapsed) => due.extend(failed(&shared)),
            }
            attempts = 0;
            BATCH
        } else {
            RETRY_INTERVAL
        };
        let deadline = Instant::now() + pause;
        while let Ok(ifindex) = timeout_at(deadline, reports.next()).await {
            due.insert(ifindex?);
            attempts = 0;
        }
        let endpoints = due
            .iter()
            .filter_map(|end| shared.directory().by_ifindex(*end).cloned());
        let endpoints: Vec<_> = endpoints.collect();
        let found =
            task::spawn_blocking(|| endpoints.into_iter().filter_map(read).collect::<Vec<_>>());
        for (endpoint, groups) in found.await? {
            due.remove(&endpoint.host_ifindex);
            let (id, is_same) = (endpoint.id.clone(), groups == endpoint.groups);
            let amend = move |owner: &mut Owner| owner.amend(&id, Amendment::Groups(groups)).err();
            let error = if is_same {
                None
            } else {
                let Ok(error) = owner::call(&commands, amend).await else {
                    return Ok(());
                };
                error.filter(|error| error.kind != ErrorKind::NotFound)
            };
            let what = format!(
                "could not update the multicast groups of endpoint {}",
                endpoint.name
            );
            let problem = error.map(|error| Problem::failed(&what, error));
            shared.problems.report(Kind::Group, &endpoint.id, problem);
        }
        attempts += 1;
        if attempts == ATTEMPTS {
            due.clear();
        }
    }
}

/// The host ends of the endpoints whose groups could not be updated.
fn failed(shared: &Shared) -> Vec<u32> {
    let (ids, directory) = (shared.problems.objects(Kind::Group), shared.directory());
    ids.iter()
        .filter_map(|id| Some(directory.get(id)?.host_ifindex))
        .collect()
}

fn read(endpoint: Arc<Attachment>) -> Option<(Arc<Attachment>, BTreeSet<IpAddr>)> {
    let found = groups::of_endpoint(&endpoint).inspect_err(|error| {
        debug!(
            error = chain(error),
            endpoint = endpoint.name,
            "could not read the endpoint's multicast groups"
        );
    });
    let groups = found.ok()??.into_iter().take(MAX_GROUPS).collect();
    Some((endpoint, groups))
}
