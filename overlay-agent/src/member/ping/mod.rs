//! Probes hosts whose agents do not respond, because a host keeps forwarding traffic without its agent.
//!
//! Input: [`GossipHandle::report_suspect_hosts`], the hosts' answers. Output: [`GossipHandle::host_answered`]. Exits with
//! the gossip.
//!
//! Either of two answers is enough. The [`tcp`] probe passes wherever the gossip may. The [`echo`] request takes the path of
//! the containers' packets, which may still work when that of the gossip has failed.

mod echo;
mod tcp;

use std::{collections::BTreeMap, future::pending, io, net::IpAddr, sync::Arc, time::Duration};

use overlay_gossip::GossipHandle;
use overlay_model::{ClusterView, Member, NodeId, chain};
use tokio::{
    sync::{mpsc, watch},
    task::JoinSet,
    time::{Instant, sleep_until},
};
use tracing::debug;

use self::echo::Pinger;

/// Queue length. Fits all nodes of a large swarm, in case all agents restart at once.
const QUEUED_NODES: usize = 1 << 16;

/// The most TCP probes that wait for an answer. Each takes a file descriptor.
const MAX_CONNECTING: usize = 4096;

/// An unused ICMP socket is closed after this time: it gets a copy of every ICMP packet.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Probes suspected hosts until the gossip ends.
pub(super) async fn run(
    gossip: GossipHandle,
    view: watch::Receiver<Arc<ClusterView>>,
    this: NodeId,
) {
    let (sender, mut suspects) = mpsc::channel(QUEUED_NODES);
    if gossip.report_suspect_hosts(sender).await.is_err() {
        return;
    }
    let (mut hosts, mut connecting) = (Hosts::new(view), JoinSet::new());
    let (mut pinger, mut idle_at) = (None, Instant::now());
    loop {
        let answered = tokio::select! {
            suspect = suspects.recv() => {
                let Some(node) = suspect else { return };
                if let Some([own, other]) = hosts.members([this, node]) {
                    if connecting.len() < MAX_CONNECTING {
                        let answer = tcp::is_answered(own.gossip.ip(), other.gossip);
                        connecting.spawn(async move { answer.await.then_some(node) });
                    }
                    ping(&mut pinger, own.data_path, other).await;
                    idle_at = Instant::now() + IDLE_TIMEOUT;
                }
                None
            }
            Some(ended) = connecting.join_next() => ended.ok().flatten(),
            reply = next_reply(pinger.as_ref()) => reply
                .inspect_err(|error| {
                    debug!(%error, "could not receive on the ICMP socket; closing it");
                    pinger = None;
                })
                .ok(),
            () = sleep_until(idle_at), if pinger.is_some() => {
                pinger = None;
                None
            }
        };
        if let Some(node) = answered
            && gossip.host_answered(node).await.is_err()
        {
            return;
        }
    }
}

async fn ping(pinger: &mut Option<Pinger>, own: IpAddr, node: &Member) {
    if pinger.is_none() {
        *pinger = Pinger::open(own)
            .inspect_err(|error| debug!(error = chain(error), "could not open an ICMP socket"))
            .ok();
    }
    if let Some(pinger) = pinger {
        pinger.send(node.id, node.data_path).await;
    }
}

async fn next_reply(pinger: Option<&Pinger>) -> io::Result<NodeId> {
    match pinger {
        Some(pinger) => pinger.next_reply().await,
        None => pending().await,
    }
}

/// The nodes that have a host, by the newest view.
struct Hosts {
    view: watch::Receiver<Arc<ClusterView>>,
    members: BTreeMap<NodeId, Member>,
}

impl Hosts {
    fn new(mut view: watch::Receiver<Arc<ClusterView>>) -> Self {
        let members = newest_members(&view.borrow_and_update());
        Self { view, members }
    }

    fn members(&mut self, [one, other]: [NodeId; 2]) -> Option<[&Member; 2]> {
        let view = self.view.borrow_and_update();
        if view.has_changed() {
            self.members = newest_members(&view);
        }
        drop(view);
        Some([self.members.get(&one)?, self.members.get(&other)?])
    }
}

/// A host that has joined more than once answers for its newest node only: the others are gone.
fn newest_members(view: &ClusterView) -> BTreeMap<NodeId, Member> {
    let mut members: Vec<_> = view.members.values().collect();
    members.sort_by_key(|member| (member.joined, member.id));
    let newest: BTreeMap<_, _> = members.into_iter().map(|it| (it.data_path, it)).collect();
    newest.into_values().map(|it| (it.id, it.clone())).collect()
}
