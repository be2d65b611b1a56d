//! Polls the agent once a second.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::{Stream, StreamExt as _, stream};
use overlay_api::{
    Call, Client, ClientError,
    types::{
        Event, GetStats, GetStatus, GetTraffic, ListNetworks, ListNodes, ListServices, NetworkInfo,
        NodeInfo, ServiceInfo, Stats, Status, Traffic,
    },
};
use tokio::time::sleep;

/// Between two samples.
pub(super) const EVERY: Duration = Duration::from_secs(1);

/// An agent that takes longer is treated as unreachable.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The lists are long in a large cluster and rarely change, so they are only fetched once in this many samples.
const LISTS_EVERY: u32 = 3;

/// A reply, or the agent's error: some requests only work on managers.
pub(super) type Fetched<T> = Result<T, String>;

/// The state at one moment.
#[derive(Clone, Debug)]
pub(super) struct Sample {
    pub(super) taken: Instant,
    pub(super) status: Status,
    pub(super) stats: Fetched<Stats>,
    pub(super) traffic: Fetched<Traffic>,
    pub(super) lists: Arc<Lists>,
}

/// What exists in the cluster.
#[derive(Clone, Debug)]
pub(super) struct Lists {
    pub(super) nodes: Fetched<Vec<NodeInfo>>,
    pub(super) networks: Fetched<Vec<NetworkInfo>>,
    pub(super) services: Fetched<Vec<ServiceInfo>>,
}

pub(super) async fn take(client: &Client) -> Result<Sample, ClientError> {
    let lists = Arc::new(lists(client).await?);
    take_with(client, lists).await
}

async fn take_with(client: &Client, lists: Arc<Lists>) -> Result<Sample, ClientError> {
    let (status, counters, traffic) = tokio::try_join!(
        client.send(GetStatus { verbose: false }),
        fetch(client, GetStats {}),
        fetch(client, GetTraffic {}),
    )?;
    Ok(Sample {
        taken: Instant::now(),
        status,
        stats: counters,
        traffic,
        lists,
    })
}

async fn lists(client: &Client) -> Result<Lists, ClientError> {
    let (nodes, networks, services) = tokio::try_join!(
        fetch(client, ListNodes {}),
        fetch(client, ListNetworks {}),
        fetch(client, ListServices {}),
    )?;
    Ok(Lists {
        nodes,
        networks,
        services,
    })
}

async fn fetch<C: Call>(client: &Client, call: C) -> Result<Fetched<C::Reply>, ClientError> {
    match client.send(call).await {
        Ok(reply) => Ok(Ok(reply)),
        Err(ClientError::Refused(error)) => Ok(Err(error.error)),
        Err(error) => Err(error),
    }
}

/// A sample each second, the first one after a second; an error each second while no agent answers.
pub(super) fn samples(client: &Client) -> impl Stream<Item = Result<Sample, ClientError>> + use<> {
    let client = client.clone().with_timeout(TIMEOUT);
    let start = (client, None, 0);
    stream::unfold(
        start,
        async |(client, known, age): (Client, Option<Arc<Lists>>, u32)| {
            sleep(EVERY).await;
            let sample = match known {
                Some(lists) if age < LISTS_EVERY => take_with(&client, lists).await,
                Some(_) | None => take(&client).await,
            };
            let lists = sample.as_ref().ok().map(|sample| Arc::clone(&sample.lists));
            let age = if age < LISTS_EVERY { age + 1 } else { 1 };
            Some((sample, (client, lists, age)))
        },
    )
}

/// Drop events; reconnects when the agent restarts.
pub(super) fn drops(client: &Client) -> impl Stream<Item = Event> + use<> {
    let client = client.clone().with_timeout(TIMEOUT);
    let connections = stream::unfold((client, Duration::ZERO), async |(client, wait)| {
        sleep(wait).await;
        let events = client.events().await.ok();
        Some((events, (client, EVERY)))
    });
    let events = connections.filter_map(async |events| events);
    events.flat_map(|events| events.filter_map(async |event| event.ok()))
}
