//! The encryption task.
//!
//! Input: the managers' view, local networks, messages from other nodes, requests, xfrm notifications, time. Output:
//! xfrm states and policies, messages to other nodes, responses, the status. Runs until it is cancelled.

use std::{
    collections::BTreeSet,
    future::pending,
    net::SocketAddr,
    sync::Arc,
    time::{Duration, Instant},
};

use overlay_api::{
    ApiError,
    types::{EncryptionStatus, EspLoss, Repair, UnreachablePartner},
};
use overlay_cluster::node::Disk;
use overlay_gossip::{GossipHandle, UserMessage};
use overlay_kernel::xfrm::{
    self, Drift, Identity, KeyMessage, Monitor, Obstacle, Outgoing, PortMonitor, RejectedTotals,
    Schedule, TransportMessage, XfrmController, XfrmSocket,
};
use overlay_model::{ClusterView, Member, NodeId, Vni, chain};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::sleep,
};
use tracing::{debug, error, info, warn};

use super::{Request, esp_port, peers::encryption_peers, probe, state_file};
use crate::member::Plane;

/// Time from an xfrm notification to the audit: notifications come in bursts.
const DEBOUNCE: Duration = Duration::from_millis(50);

/// The pause before retrying after a failure.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// How often to check whether unknown peer numbers have been assigned.
const PEER_CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// Queue length. Messages beyond it are dropped, and their senders retry.
const QUEUED_MESSAGES: usize = 1024;

pub(in crate::member) struct Inputs {
    pub(in crate::member) this: NodeId,
    /// The cluster's name.
    pub(in crate::member) cluster: String,
    /// Increases with each start of the agent.
    pub(in crate::member) run: u64,
    pub(in crate::member) disk: Disk,
    pub(in crate::member) plane: Arc<Plane>,
    pub(in crate::member) gossip: GossipHandle,
    pub(in crate::member) view: watch::Receiver<Arc<ClusterView>>,
    /// The networks that this node subscribes to.
    pub(in crate::member) subscribed: watch::Receiver<BTreeSet<Vni>>,
    pub(in crate::member) requests: mpsc::Receiver<Request>,
    /// Receives the messages of other nodes that are not about encryption.
    pub(in crate::member) others: mpsc::Sender<UserMessage>,
}

struct Task {
    inputs: Inputs,
    messages: mpsc::Receiver<UserMessage>,
    started: Instant,
    xfrm: Option<XfrmController<XfrmSocket>>,
    monitor: Option<Monitor>,
    ports: Option<PortMonitor>,
    /// Why encryption does not work.
    failure: Option<String>,
    repaired: u64,
    rejected: RejectedTotals,
    audit_at: Instant,
    /// When to retry after a failure or an unknown peer number.
    retry_at: Option<Instant>,
    is_stopped: bool,
}

enum Input {
    View,
    Subscriptions,
    UserMessage(UserMessage),
    Request(Request),
    Kernel,
    /// A peer's ESP in UDP comes from here.
    Port(SocketAddr),
    Due,
    Stopped,
}

/// Runs until the sources of views and networks have ended.
pub(in crate::member) async fn run(inputs: Inputs) {
    let interval = inputs.plane.shared.settings.audit_interval;
    let (sender, messages) = mpsc::channel(QUEUED_MESSAGES);
    if inputs.gossip.listen(sender).await.is_err() {
        return pending().await;
    }
    let mut task = Task {
        inputs,
        messages,
        started: Instant::now(),
        xfrm: None,
        monitor: None,
        ports: None,
        failure: None,
        repaired: 0,
        rejected: RejectedTotals::default(),
        audit_at: Instant::now() + interval,
        retry_at: None,
        is_stopped: false,
    };
    task.open().await;
    task.reconcile().await;
    while !task.is_stopped {
        let input = task.next().await;
        task.handle(input).await;
    }
    // Like the other tasks, this one ends by being cancelled.
    pending::<()>().await;
}

impl Task {
    /// Creates the xfrm controller, if the kernel supports encryption.
    async fn open(&mut self) {
        if self.xfrm.is_some() {
            return;
        }
        // The kernel may have to load modules first.
        let probed = spawn_blocking(probe).await;
        let probed = probed.unwrap_or_else(|error| Err(error.to_string()));
        let opened = probed.and_then(|()| self.open_xfrm());
        match opened {
            Ok(xfrm) => {
                info!("the kernel supports encryption");
                self.xfrm = Some(xfrm);
                self.failure = None;
            }
            Err(failure) => {
                debug!(error = failure, "encryption is unavailable");
                self.failure = Some(failure);
            }
        }
    }

    fn open_xfrm(&mut self) -> Result<XfrmController<XfrmSocket>, String> {
        // Subscribe first, then read the present state.
        self.monitor = Some(Monitor::open().map_err(|error| chain(&error))?);
        self.ports = Some(PortMonitor::open().map_err(|error| chain(&error))?);
        let Inputs {
            this,
            cluster,
            run,
            disk,
            plane,
            view,
            ..
        } = &self.inputs;
        let settings = &plane.shared.settings;
        let view = view.borrow();
        let identity = Identity {
            this: *this,
            local: plane.shared.desired().this,
            port: view.data_path_port,
            mark: settings.encryption.mark.outbound(),
            run: *run,
            needs_udp: settings.encryption.force_udp,
        };
        let schedule = Schedule::new(cluster, view.keys.clone());
        let saved = state_file::load(disk);
        let random = Box::new(rand::random);
        let now = self.started.elapsed();
        let kernel = XfrmSocket::open().map_err(|error| chain(&error))?;
        XfrmController::new(kernel, identity, schedule, saved, random, now)
            .map_err(|error| chain(&error))
    }

    async fn next(&mut self) -> Input {
        let next_deadline = self.next_deadline();
        let Self {
            inputs,
            monitor,
            ports,
            ..
        } = self;
        tokio::select! {
            changed = inputs.view.changed() => match changed {
                Ok(()) => Input::View,
                Err(_ended) => Input::Stopped,
            },
            changed = inputs.subscribed.changed() => match changed {
                Ok(()) => Input::Subscriptions,
                Err(_ended) => Input::Stopped,
            },
            Some(message) = self.messages.recv() => Input::UserMessage(message),
            Some(request) = inputs.requests.recv() => Input::Request(request),
            () = xfrm_changed(monitor.as_mut()) => Input::Kernel,
            source = port_changed(ports.as_mut()) => Input::Port(source),
            () = sleep(next_deadline) => Input::Due,
        }
    }

    fn next_deadline(&self) -> Duration {
        let next = self.xfrm.as_ref().and_then(XfrmController::next);
        let next = next.map(|next| self.started + next);
        let first = [next, self.retry_at].into_iter().flatten().min();
        let first = first.map_or(self.audit_at, |first| first.min(self.audit_at));
        // A message that could not be sent must not be retried without a pause.
        first
            .saturating_duration_since(Instant::now())
            .max(Duration::from_millis(1))
    }

    async fn handle(&mut self, input: Input) {
        match input {
            Input::View | Input::Subscriptions | Input::Due => {}
            Input::UserMessage(message) => {
                self.receive(message);
                while let Ok(more) = self.messages.try_recv() {
                    self.receive(more);
                }
            }
            Input::Request(Request::Ready(answer)) => {
                self.open().await;
                self.reconcile().await;
                let ready = self.ready();
                if answer.send(ready).is_err() {
                    debug!("response dropped: the request was cancelled");
                }
                return;
            }
            Input::Request(Request::Audit(answer)) => {
                let repairs = self.audit();
                self.reconcile().await;
                if answer.send(repairs).is_err() {
                    debug!("response dropped: the request was cancelled");
                }
                return;
            }
            Input::Kernel => {
                self.audit_at = self.audit_at.min(Instant::now() + DEBOUNCE);
                return;
            }
            Input::Port(source) => {
                if !self
                    .xfrm
                    .as_mut()
                    .is_some_and(|xfrm| xfrm.learn_port(source))
                {
                    return;
                }
                info!(%source, "a node's ESP in UDP arrives from a new port");
            }
            Input::Stopped => {
                self.is_stopped = true;
                return;
            }
        }
        if self.audit_at <= Instant::now() {
            self.audit();
        }
        self.reconcile().await;
    }

    fn receive(&mut self, (from, message): UserMessage) {
        if let Some(transport) = TransportMessage::decoded(&message) {
            if let Some(xfrm) = &mut self.xfrm {
                xfrm.hear_transport(from, transport, self.started.elapsed());
            }
            return;
        }
        let Some(key_message) = KeyMessage::decoded(&message) else {
            if self.inputs.others.try_send((from, message)).is_err() {
                debug!(%from, "could not queue a message from another node; dropping it");
            }
            return;
        };
        self.update_xfrm();
        let now = self.started.elapsed();
        if let Some(xfrm) = &mut self.xfrm {
            xfrm.hear(from, &key_message, now);
        }
    }

    /// Passes the current keys and peers to the xfrm controller.
    fn update_xfrm(&mut self) {
        let inputs = &mut self.inputs;
        let view = Arc::clone(&inputs.view.borrow_and_update());
        let subscribed = inputs.subscribed.borrow_and_update().clone();
        let numbers = inputs.plane.shared.summary().peer_ids.clone();
        let peers = encryption_peers(&view, inputs.this, &subscribed, &numbers);
        let is_unknown = |node: &NodeId| peers.peers[node].number.is_none();
        let is_waiting = peers.wanted.iter().any(is_unknown);
        self.retry_at = is_waiting.then(|| Instant::now() + PEER_CHECK_INTERVAL);
        if let Some(xfrm) = &mut self.xfrm {
            xfrm.set_ring(view.keys.clone());
            xfrm.set_peers(peers);
        }
    }

    async fn reconcile(&mut self) {
        self.update_xfrm();
        let now = self.started.elapsed();
        let disk = &self.inputs.disk;
        let Some(xfrm) = &mut self.xfrm else {
            self.publish_status();
            return;
        };
        let turned = xfrm.turn(now, |rows| state_file::save(disk, rows));
        let identity = *xfrm.identity();
        let opened = if xfrm.uses_udp() {
            esp_port::open(identity.local, &self.inputs.plane.shared.features)
        } else {
            Ok(())
        };
        match turned {
            Ok(messages) => {
                for message in messages {
                    self.send(&identity, message).await;
                }
                match opened {
                    Ok(()) => self.failure = None,
                    Err(error) => {
                        self.log_failure(format!(
                            "could not open UDP port {}: {error}",
                            xfrm::ESP_PORT
                        ));
                        self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                    }
                }
            }
            Err(error) => {
                self.log_failure(chain(&error));
                self.retry_at = Some(Instant::now() + RETRY_INTERVAL);
                self.audit_at = self.audit_at.min(Instant::now() + RETRY_INTERVAL);
            }
        }
        self.publish_status();
    }

    async fn send(&mut self, identity: &Identity, outgoing: Outgoing) {
        if let Some(address) = outgoing.probe
            && let Err(error) = xfrm::send_probe(identity, address)
        {
            debug!(%error, %address, "could not send an encrypted probe");
        }
        for message in [outgoing.transport.encoded(), outgoing.keys.encoded()] {
            self.is_stopped |= self.inputs.gossip.say(outgoing.to, message).await.is_err();
        }
    }

    fn log_failure(&mut self, failure: String) {
        if self.failure.as_ref() != Some(&failure) {
            error!(
                error = failure,
                "could not update the encryption configuration; retrying"
            );
            self.failure = Some(failure);
        }
    }

    fn audit(&mut self) -> Vec<Repair> {
        let interval = self.inputs.plane.shared.settings.audit_interval;
        self.audit_at = Instant::now() + interval;
        let Some(xfrm) = &mut self.xfrm else {
            return Vec::new();
        };
        // If this fails, so does the audit, which says why.
        if let Ok(reading) = XfrmSocket::open().and_then(|mut kernel| kernel.rejected()) {
            self.rejected.add(reading);
        }
        match xfrm.audit() {
            Ok(drift) => {
                self.repaired += drift.len() as u64;
                drift.into_iter().map(api_repair).collect()
            }
            Err(error) => {
                error!(
                    error = chain(&error),
                    "could not audit the xfrm states and policies; will retry at the next audit"
                );
                Vec::new()
            }
        }
    }

    fn ready(&self) -> Result<(), ApiError> {
        let reject = |failure: &str, help: &str| {
            let message = format!(
                "the network is encrypted, but encryption is unavailable on this node: {failure}"
            );
            Err(ApiError::conflict(message).with_help(help.to_owned()))
        };
        match (&self.xfrm, &self.failure) {
            (None, failure) => reject(
                failure
                    .as_deref()
                    .unwrap_or("the kernel does not support xfrm"),
                "the kernel must support ESP and AES-GCM; run `modprobe -a xfrm_user esp4 esp6 gcm`, or use another \
                 kernel or another node",
            ),
            (Some(_), Some(failure)) => {
                reject(failure, "run `overlay doctor` for details, then try again")
            }
            (Some(xfrm), None) if !xfrm.has_key() => reject(
                "no key has been received from a manager yet",
                "check `overlay status`, and try again when a manager is reachable",
            ),
            (Some(_), None) => Ok(()),
        }
    }

    fn publish_status(&self) {
        let standing = self
            .xfrm
            .as_ref()
            .map(XfrmController::standing)
            .unwrap_or_default();
        *self.inputs.plane.shared.partners.lock() = self
            .xfrm
            .iter()
            .flat_map(XfrmController::converged)
            .collect();
        let view = self.inputs.view.borrow();
        let encrypted = view.networks.values().filter(|network| network.encrypted);
        let obstacles = self.xfrm.iter().flat_map(XfrmController::obstacles);
        let unreachable = obstacles
            .filter_map(|(node, obstacle)| Some(api_partner(view.members.get(&node)?, obstacle)));
        self.inputs.plane.shared.set_encryption(EncryptionStatus {
            available: self.xfrm.is_some(),
            trouble: self.failure.clone(),
            networks: encrypted.count() as u64,
            generation: standing.generation,
            partners: standing.wanted as u64,
            converged: standing.converged as u64,
            states: standing.states as u64,
            policies: standing.policies as u64,
            repaired_total: self.repaired,
            rejected_replay_total: self.rejected.all.replay,
            rejected_integrity_total: self.rejected.all.integrity,
            rejected_recently: self.rejected.recent,
            in_udp: standing.in_udp as u64,
            unreachable: unreachable.collect(),
        });
    }
}

async fn xfrm_changed(monitor: Option<&mut Monitor>) {
    let Some(monitor) = monitor else {
        return std::future::pending().await;
    };
    if let Err(error) = monitor.changed().await {
        warn!(
            error = chain(&error),
            "could not monitor xfrm changes; only audits will detect them"
        );
        sleep(RETRY_INTERVAL).await;
    }
}

async fn port_changed(monitor: Option<&mut PortMonitor>) -> SocketAddr {
    let Some(monitor) = monitor else {
        return pending().await;
    };
    loop {
        match monitor.next().await {
            Ok(source) => return source,
            Err(error) => warn!(
                error = chain(&error),
                "could not monitor the ports of ESP in UDP"
            ),
        }
        sleep(RETRY_INTERVAL).await;
    }
}

fn api_partner(member: &Member, obstacle: Obstacle) -> UnreachablePartner {
    let cause = if obstacle.is_in_udp {
        EspLoss::UdpBlocked
    } else {
        EspLoss::EspBlocked
    };
    UnreachablePartner {
        hostname: member.hostname.clone(),
        cause,
        inbound: obstacle.inbound,
        outbound: obstacle.outbound,
    }
}

fn api_repair(drift: Drift) -> Repair {
    let action = if drift.is_foreign { "removed" } else { "added" };
    warn!(object = drift.object, action, "repaired");
    Repair {
        kind: "xfrm".to_owned(),
        object: drift.object,
        action: action.to_owned(),
    }
}
