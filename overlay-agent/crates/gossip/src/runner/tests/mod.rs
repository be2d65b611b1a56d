//! Whole nodes that gossip over the loopback device.

mod agreement;
mod failures;
mod fuzz;
mod intruders;

use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
    ops::RangeInclusive,
    sync::Arc,
    time::Duration,
};

use overlay_model::{Claim, ClusterView, Lease, NodeId, Vni};
use tokio::{sync::mpsc, task::JoinSet, time::timeout};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{
    Limits, Pace,
    testing::{node, ring},
};

/// Longer than any test takes, even on a busy machine.
const TIMEOUT: Duration = Duration::from_mins(1);

fn vni() -> Vni {
    Vni::try_from(4096).unwrap()
}

fn address(last: u32) -> IpAddr {
    IpAddr::from((0x0a00_0000 + last).to_be_bytes())
}

fn claim(last: u32, index: u64) -> Claim {
    Claim {
        origin: overlay_model::policy::Origin::Plain,
        aliases: Vec::new(),
        task: None,
        vni: vni(),
        address: address(last),
        name: format!("c{last}"),
        endpoint: format!("e{last}"),
        mac: None,
        index,
    }
}

fn known() -> Known {
    Known {
        keys: ring(1, &[1]),
        ..Known::default()
    }
}

/// A node that gossips until it is dropped.
struct Running {
    id: NodeId,
    handle: GossipHandle,
    updates: mpsc::Receiver<Update>,
    cancel: CancellationToken,
    tasks: JoinSet<()>,
}

async fn run(number: u128, known: Known) -> Running {
    run_as(settings(number), known).await
}

async fn run_at(number: u128, listen: SocketAddr, epoch: u64, known: Known) -> Running {
    let settings = GossipSettings {
        listen,
        advertise: listen,
        epoch,
        ..settings(number)
    };
    run_as(settings, known).await
}

fn settings(number: u128) -> GossipSettings {
    let listen = "127.0.0.1:0".parse().unwrap();
    GossipSettings {
        cluster: "c".to_owned(),
        node: node(number),
        listen,
        advertise: listen,
        epoch: next_epoch(None),
        pace: Pace::default(),
        limits: Limits::default(),
    }
}

async fn run_as(settings: GossipSettings, known: Known) -> Running {
    let id = settings.node;
    let (runner, handle, updates) = GossipRunner::bind(settings, known).await.unwrap();
    let cancel = CancellationToken::new();
    let mut tasks = JoinSet::new();
    tasks.spawn(runner.run(cancel.clone()));
    Running {
        id,
        handle,
        updates,
        cancel,
        tasks,
    }
}

/// This number of nodes that know each other.
async fn cluster(size: u128) -> Vec<Running> {
    let mut nodes = Vec::new();
    for number in 1..=size {
        nodes.push(run(number, known()).await);
    }
    acquaint(&nodes).await;
    nodes
}

fn members(nodes: &[Running]) -> BTreeMap<NodeId, SocketAddr> {
    nodes
        .iter()
        .map(|node| (node.id, node.handle.address()))
        .collect()
}

/// What a node knows when it restarts at the same address.
fn remembered(nodes: &[Running], number: u128, at: SocketAddr, claims: Vec<Claim>) -> Known {
    let mut members = members(nodes);
    members.insert(node(number), at);
    Known {
        members,
        claims,
        ..known()
    }
}

async fn acquaint(nodes: &[Running]) {
    for one in nodes {
        one.handle.set_members(members(nodes)).await.unwrap();
    }
}

/// A view in which each of these addresses is leased to the node that `holder` gives.
fn leases(lasts: RangeInclusive<u32>, holder: impl Fn(u32) -> u128) -> Arc<ClusterView> {
    let leases = lasts.map(|last| Lease {
        vni: vni(),
        block: address(last).into(),
        node: node(holder(last)),
        index: 1,
    });
    Arc::new(ClusterView {
        index: 2,
        leases: leases.collect(),
        ..ClusterView::default()
    })
}

/// These nodes learn that addresses are leased to a node.
async fn lease(nodes: &[Running], holder: u128, lasts: RangeInclusive<u32>) {
    let view = leases(lasts, |_| holder);
    for one in nodes {
        one.handle.set_leases(Arc::clone(&view)).await.unwrap();
    }
}

impl Running {
    /// The node that has this address, as this node sees it.
    async fn owner(&self, last: u32) -> Option<NodeId> {
        let observed = self.handle.observed().await.unwrap();
        observed
            .claims
            .get(&(vni(), address(last)))
            .map(|(owner, _)| *owner)
    }

    async fn sees(&self, last: u32, owner: Option<NodeId>) {
        let looking = async {
            while self.owner(last).await != owner {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        assert!(
            timeout(TIMEOUT, looking).await.is_ok(),
            "{}: {:?} has {last}, not {owner:?}; {:?}",
            self.id,
            self.owner(last).await,
            self.handle.counters(),
        );
    }

    async fn sees_state(&self, other: NodeId, state: NodeState) {
        let mut states = self.handle.states();
        let reached = states.wait_for(|states| states.get(&other) == Some(&state));
        let reached = timeout(TIMEOUT, reached).await.is_ok();
        assert!(
            reached,
            "{}: {other} is not {state:?}; {:?}",
            self.id,
            self.handle.counters()
        );
    }

    /// Ends without notice, as in a crash.
    async fn crash(mut self) {
        self.cancel.cancel();
        while self.tasks.join_next().await.is_some() {}
    }
}

async fn all_up(nodes: &[Running]) {
    for one in nodes {
        for other in nodes {
            if one.id != other.id {
                one.sees_state(other.id, NodeState::Up).await;
            }
        }
    }
}

async fn eventually(mut holds: impl FnMut() -> bool, otherwise: impl Fn() -> String) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    assert!(timeout(TIMEOUT, waiting).await.is_ok(), "{}", otherwise());
}
