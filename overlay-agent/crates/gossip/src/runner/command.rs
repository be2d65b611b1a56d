//! Commands from the rest of the agent.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use overlay_model::{Claim, ClusterView, KeyRing, NodeId, Observed, Vni};
use tokio::sync::{mpsc, oneshot};

use super::handle::UserMessage;
use crate::core::ClaimError;

#[derive(Debug)]
pub(super) enum Command {
    Claim(Claim, oneshot::Sender<Result<(), ClaimError>>),
    Withdraw(Vni, IpAddr, oneshot::Sender<bool>),
    Attend(Vni, oneshot::Sender<()>),
    LeaveNetwork(Vni, oneshot::Sender<()>),
    Subscription(Vni, oneshot::Sender<bool>),
    EndVisit(Vni),
    SetMembers(BTreeMap<NodeId, SocketAddr>, oneshot::Sender<()>),
    SetLeases(Arc<ClusterView>, oneshot::Sender<()>),
    SetKeys(KeyRing, oneshot::Sender<()>),
    Attendees(Vni, oneshot::Sender<BTreeSet<NodeId>>),
    Named(Vni, String, oneshot::Sender<BTreeSet<NodeId>>),
    CountClaims(oneshot::Sender<u64>),
    CountSuspects(oneshot::Sender<u64>),
    Observe(oneshot::Sender<Observed>),
    Watch(BTreeSet<NodeId>, oneshot::Sender<()>),
    Say(NodeId, Vec<u8>, oneshot::Sender<()>),
    Listen(mpsc::Sender<UserMessage>, oneshot::Sender<()>),
    ReportSuspectHosts(mpsc::Sender<NodeId>, oneshot::Sender<()>),
    HostAnswered(NodeId, oneshot::Sender<()>),
    Leave(oneshot::Sender<()>),
}
