//! Implements [`Managers`], through which the server calls a manager.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use bytes::Bytes;
use futures_util::{StreamExt as _, stream};
use overlay_model::{NodeId, RequestId, Role, chain};
use tokio::time::timeout;

use super::{
    Manager, ManagerReply, ManagerRequest, TrustError, begin, identifiers,
    join::refuse_untranslated,
    leader, refused,
    trust::{self, Denial, Issued},
    undecided, worker_networks,
};
use crate::{
    consensus::{MembershipError, RaftCall},
    pki::{JoinTokens, identity_in_pem, requested_key},
    server::{
        Caller, Changes, DuplicateNode, ErrorKind, Health, Host, Indexed, Joined, Joining,
        KnownAgents, Managers, MemberStatus, OLDEST_COMMANDS, Privilege, Released, Relocated,
        Renewed, ServerError, refuse_outdated, removed,
    },
    state::{Autolock, Change, Command, CreateNetwork, Reply, State, Times, Trust, ViewUpdate},
};

/// How long a watcher waits for a manager that is behind the watcher's index.
const CATCH_UP: Duration = Duration::from_secs(5);

/// The first generation of commands in which the ingress network may overlap another.
const OVERLAPPING_INGRESS: u32 = 9;

impl Manager {
    /// Proposes a change to the managers. Only the leader can.
    pub(super) async fn propose(
        &self,
        id: u128,
        change: Change,
    ) -> Result<(u64, Reply), ServerError> {
        self.propose_at(id, change, self.clock.now()).await
    }

    /// The same with a date, seconds since 1970.
    pub(super) async fn propose_at(
        &self,
        id: u128,
        change: Change,
        now: u64,
    ) -> Result<(u64, Reply), ServerError> {
        let command = (self.consensus).with_state(|it| Command::of_leader(id, now, change, it));
        let Command::V1(request) = &command;
        // An outdated manager gets the log until it is upgraded or removed, and would apply these differently.
        if request.overlaps_ingress {
            self.check_all_know(OVERLAPPING_INGRESS)?;
        } else if request.has_dnsrr_ports || request.has_new_rules || !request.vips.is_empty() {
            self.check_all_know(OLDEST_COMMANDS)?;
        }
        let (index, reply) = self
            .consensus
            .propose(command)
            .await
            .map_err(|error| undecided(&error))?;
        Ok((index, reply.map_err(|refusal| refused(&refusal))?))
    }

    /// Proposes a lease of the next free addresses, or of one that has cooled down instead.
    async fn lease_blocks(&self, id: u128, wanted: Change) -> Result<(u64, Reply), ServerError> {
        let cooled_down = || {
            let look = |state: &State| state.cooled_down_lease(&wanted, self.clock.now());
            self.consensus.with_state(look)
        };
        let proposed = if cooled_down().is_none() {
            let _beside_others = self.leasing.read().await;
            self.propose(id, wanted.clone()).await
        } else {
            let _alone = self.leasing.write().await;
            let change = cooled_down().unwrap_or_else(|| wanted.clone());
            self.propose(id, change).await
        };
        match proposed {
            // A service or a node has taken the chosen address meanwhile, perhaps at an earlier try of this request. The
            // second command has an identifier that follows from the request's, so that it is executed once, too.
            Err(refusal) if refusal.kind == ErrorKind::Conflict => {
                let _beside_others = self.leasing.read().await;
                self.propose(id ^ 1, wanted).await
            }
            proposed => proposed,
        }
    }

    /// Docker Swarm gives the addresses of a removed node's tasks to others long before its leases end.
    async fn free_abandoned(&self, wanted: &Change) -> Result<(), ServerError> {
        let Some(release) = self.consensus.with_state(|state| state.abandoned(wanted)) else {
            return Ok(());
        };
        match self.decide(release).await {
            // Another request has freed it.
            Err(refusal) if refusal.kind == ErrorKind::Conflict => Ok(()),
            decided => decided.map(drop),
        }
    }

    async fn create_for_worker(
        &self,
        id: u128,
        worker: NodeId,
        mut spec: Box<CreateNetwork>,
    ) -> Result<(u64, Reply), ServerError> {
        let _one_at_a_time = self.creating.lock().await;
        let check = |state: &State| worker_networks::check(state, worker, &spec);
        self.consensus.with_state(check)?;
        spec.creator = Some(worker);
        self.propose(id, Change::CreateNetwork(spec)).await
    }

    /// The setting of autolock, for a node that gets this certificate: a manager must have it before it stores anything.
    fn autolock_for(&self, certificate: &str) -> Option<Autolock> {
        let identity = identity_in_pem(certificate).ok()?;
        let autolock = self.consensus.with_state(State::autolock);
        (identity.role == Role::Manager && autolock.key.is_some()).then_some(autolock)
    }

    /// Fails if a manager, when it answered last, had an earlier generation of commands: its state would then differ from
    /// the others'.
    fn check_all_know(&self, generation: u32) -> Result<(), ServerError> {
        let is_older = |node: NodeId| {
            let commands = self
                .peers
                .as_ref()
                .and_then(|client| client.commands_of(node));
            commands.is_some_and(|commands| commands < generation)
        };
        let older: Vec<String> = self.consensus.with_state(|state| {
            let members = state.nodes().map(|node| &node.member);
            let older =
                members.filter(|member| member.role == Role::Manager && is_older(member.id));
            older.map(|member| member.hostname.clone()).collect()
        });
        if older.is_empty() {
            return Ok(());
        }
        let error = format!(
            "these managers run a version of overlay that does not support this change: {}",
            older.join(", ")
        );
        Err(ServerError::new(ErrorKind::Conflict, error).with_help("upgrade them first"))
    }

    /// Proposes a change for this node itself. Only the leader can.
    pub async fn decide(&self, change: Change) -> Result<Reply, ServerError> {
        let (_, reply) = self.propose(super::random_bits(), change).await?;
        Ok(reply)
    }

    /// Reads the current state of certificates and tokens from the leader.
    async fn with_trust<R: Send>(
        &self,
        look: impl FnOnce((&Trust, Times)) -> Result<R, TrustError> + Send,
    ) -> Result<R, ServerError> {
        let look = |state: &State| Some(look((state.trust()?, state.times())));
        let looked = self.consensus.read(look).await;
        match looked.map_err(|error| undecided(&error))? {
            Some(Ok(found)) => Ok(found),
            Some(Err(error)) => Err(unusable(&error)),
            None => Err(ServerError::unavailable(
                "this manager has not received the cluster's state yet",
            )),
        }
    }

    /// The join tokens known to this manager.
    pub fn join_tokens(&self) -> Option<JoinTokens> {
        let look = |state: &State| trust::tokens(state.trust()?).ok();
        self.consensus.with_state(look)
    }

    /// The certificate that nodes trust (PEM), its end (seconds since 1970), and the nodes without a certificate of its
    /// authority.
    pub fn root(&self) -> Option<(String, u64, Vec<NodeId>)> {
        self.consensus.with_state(|state| {
            let pem = state.trust()?.signer().certificate.clone();
            let expires = trust::expires(&pem)?;
            Some((pem, expires, state.uncertified().collect()))
        })
    }

    /// The change that introduces a new certificate authority, and the authority's name; `None` while this manager does
    /// not know its cluster.
    pub fn next_authority(&self) -> Option<Result<(Change, String), TrustError>> {
        let now = self.clock.now();
        self.consensus
            .with_state(|state| Some(begin::next_authority(state.trust()?, now)))
    }

    /// Waits until this manager knows that the authority of this name signs.
    pub async fn wait_for_authority(&self, name: &str) {
        let mut applied = self.consensus.applied();
        let signs = |state: &State| {
            state
                .trust()
                .is_some_and(|trust| trust.signer().name == name)
        };
        while !self.consensus.with_state(signs) {
            if applied.changed().await.is_err() {
                return;
            }
        }
    }

    /// Interval between rotations of the gossip keys, seconds.
    pub fn key_rotation(&self) -> u64 {
        self.consensus
            .with_state(State::times)
            .keys
            .unwrap_or(super::leader::SCHEDULE.rotate_keys)
    }

    /// Waits a limited time until this manager has reached a watcher's index.
    async fn has_caught_up(&self, index: u64) -> bool {
        let mut applied = self.consensus.applied();
        let catching_up = async {
            while self.consensus.with_state(State::view_index) < index {
                if applied.changed().await.is_err() {
                    return false;
                }
            }
            true
        };
        timeout(CATCH_UP, catching_up).await.unwrap_or(false)
    }

    /// Nodes that run on several machines, as seen by this manager.
    pub fn duplicates(&self) -> Vec<DuplicateNode> {
        self.known_agents
            .duplicates(|node| self.registered_addresses(node))
    }

    /// Whether this manager votes and follows a leader. Otherwise it may not know a new manager, and must let that one
    /// update it.
    pub(crate) fn is_current(&self) -> bool {
        let own = self.consensus.id();
        let votes = self.consensus.voters().iter().any(|(id, _)| *id == own);
        votes && self.consensus.leader().borrow().is_some()
    }

    fn addresses(state: &State) -> Vec<SocketAddr> {
        state.managers().map(|node| node.member.control).collect()
    }
}

impl Managers for Manager {
    type Request = ManagerRequest;
    type Reply = ManagerReply;
    type Change = ViewUpdate;

    fn privilege(request: &ManagerRequest) -> Privilege {
        request.privilege()
    }

    fn member_status(&self, node: NodeId) -> MemberStatus {
        let is_current = self.is_current();
        self.consensus.with_state(|state| {
            if state.cluster_id().is_none() {
                return MemberStatus::Unknown;
            }
            match state.node(node) {
                Some(record) if record.is_present() => MemberStatus::Member(record.member.role),
                None if !is_current => MemberStatus::UnknownWhileBehind,
                // An unknown node was removed: a manager that does not know a new one yet only sends it to the next
                // manager.
                Some(_) | None => MemberStatus::Removed,
            }
        })
    }

    fn votes(&self, node: NodeId) -> bool {
        self.consensus.counts_vote(node)
    }

    fn known_agents(&self) -> &Arc<KnownAgents> {
        &self.known_agents
    }

    fn registered_addresses(&self, node: NodeId) -> Option<[IpAddr; 3]> {
        self.consensus.with_state(|state| {
            let record = state.node(node).filter(|record| record.is_present())?;
            let member = &record.member;
            Some([member.control.ip(), member.data_path, member.gossip.ip()])
        })
    }

    async fn tokens(&self) -> Result<JoinTokens, ServerError> {
        let tokens = self.with_trust(|(trust, _)| trust::tokens(trust)).await?;
        let invited = self.invited.current();
        Ok(JoinTokens { invited, ..tokens })
    }

    async fn join(&self, host: Joining) -> Result<Joined, ServerError> {
        let Joining {
            id,
            role,
            csr,
            host,
            from,
            commands,
        } = host;
        refuse_untranslated(&host, from.ip())?;
        if commands < OLDEST_COMMANDS {
            return Err(refuse_outdated());
        }
        let key = requested_key(&csr).map_err(|error| unusable(&error.into()))?;
        let node = identifiers::of_node(id, &key, role);
        let role = self.admit(node, id, role, host, from).await?;
        let now = self.clock.now();
        let issue = |known: (&Trust, Times)| trust::issue(known, &csr, node, role, now);
        // From here on a change of the authority waits for this node.
        let Issued {
            certificate,
            bundle,
            authority,
        } = self.with_trust(issue).await?;
        self.report(node, authority).await?;
        Ok(Joined {
            node,
            autolock: self.autolock_for(&certificate),
            certificate,
            bundle,
            managers: self.consensus.with_state(Self::addresses),
            seen: from.ip(),
        })
    }

    async fn renew(&self, node: NodeId, csr: String) -> Result<Renewed, ServerError> {
        let now = self.clock.now();
        // Uses the agreed state: this manager may not know yet which nodes joined or were removed.
        let renew = |state: &State| trust::renew(state, (node, self.votes(node)), &csr, now);
        let decided = self.consensus.read(renew);
        // The node reports the authority when it has the certificate.
        let Issued {
            certificate,
            bundle,
            authority: _,
        } = decided
            .await
            .map_err(|error| undecided(&error))?
            .map_err(|denial| denied(&denial))?;
        Ok(Renewed {
            autolock: self.autolock_for(&certificate),
            certificate,
            bundle,
        })
    }

    async fn release(&self, node: NodeId, holds_log: bool) -> Result<Released, ServerError> {
        let is_manager = |state: &State| leader::managers(state).contains_key(&node);
        let is_manager = self.consensus.read(is_manager).await;
        if holds_log && is_manager.map_err(|error| undecided(&error))? {
            return Ok(Released::Wanted);
        }
        match self.consensus.release(node).await {
            Ok(()) => Ok(Released::Free),
            Err(MembershipError::Propose(error)) => Err(undecided(&error)),
            Err(error @ (MembershipError::LastVoter { .. } | MembershipError::Busy)) => {
                Err(ServerError::unavailable(error.to_string()))
            }
        }
    }

    async fn relocate(
        &self,
        node: NodeId,
        host: Host,
        from: SocketAddr,
    ) -> Result<Relocated, ServerError> {
        self.move_node(node, host, from).await?;
        Ok(Relocated {})
    }

    async fn watch(
        &self,
        node: NodeId,
        after: Option<u64>,
    ) -> Result<Changes<ViewUpdate>, ServerError> {
        let after = after.unwrap_or(0);
        if !self.is_current() {
            let message = "this manager currently has no leader; try another manager";
            return Err(ServerError::unavailable(message));
        }
        self.check_index(node, after).await?;
        if !self.has_caught_up(after).await {
            let message = "this manager's state is older than the node's; try another manager";
            return Err(ServerError::unavailable(message));
        }
        let applied = self.consensus.applied();
        let changes = stream::unfold(
            (self.clone(), applied, after),
            async |(manager, mut applied, seen)| loop {
                applied.borrow_and_update();
                let news = manager.consensus.with_state(|state| {
                    let index = state.view_index();
                    (index > seen).then(|| (index, state.update_since(seen)))
                });
                if let Some((index, change)) = news {
                    return Some((Indexed { index, change }, (manager, applied, index)));
                }
                tokio::select! {
                    changed = applied.changed() => changed.ok()?,
                    () = manager.out_of_touch.notified() => return None,
                }
            },
        );
        Ok(changes.boxed())
    }

    async fn request(
        &self,
        caller: Caller,
        id: RequestId,
        request: ManagerRequest,
    ) -> Result<ManagerReply, ServerError> {
        let id = identifiers::of_command(caller.node, id);
        if let ManagerRequest::Promote { token } = &request {
            self.check_manager_token(token.expose()).await?;
        }
        // Without a majority, the entry would wait in the log, and take effect long after the request has failed.
        let index = self.consensus.read(State::applied).await;
        let index = index.map_err(|error| undecided(&error))?;
        if let ManagerRequest::Invite { secrets } = &request {
            self.invited.replace(secrets.clone());
        }
        let Some(wanted) = request.into_change(caller.node, self.down()) else {
            let reply = Reply::Done;
            return Ok(ManagerReply { index, reply });
        };
        self.note_contested(&wanted);
        let is_worker = caller.role == Role::Worker;
        if is_worker {
            let check = |state: &State| worker_networks::check_removal(state, caller.node, &wanted);
            self.consensus.with_state(check)?;
            self.check_unoccupied(&wanted).await?;
        }
        self.free_abandoned(&wanted).await?;
        let (index, reply) = if matches!(wanted, Change::LeaseBlocks { .. }) {
            self.lease_blocks(id, wanted).await?
        } else if is_worker && let Change::CreateNetwork(spec) = wanted {
            self.create_for_worker(id, caller.node, spec).await?
        } else {
            self.propose(id, wanted).await?
        };
        Ok(ManagerReply { index, reply })
    }

    async fn sealed_backup(&self, after: u64) -> Result<Bytes, ServerError> {
        self.seal_backup(after).await
    }

    async fn health(&self) -> Result<Health, ServerError> {
        Ok(self.observe().await)
    }

    async fn raft(&self, from: NodeId, call: RaftCall, body: Bytes) -> Result<Bytes, ServerError> {
        let answered = self.consensus.receive(from, call, &body).await;
        let answer =
            answered.map_err(|error| ServerError::new(ErrorKind::Conflict, error.to_string()))?;
        Ok(answer.into())
    }
}

impl Manager {
    async fn check_manager_token(&self, token: &str) -> Result<(), ServerError> {
        let tokens = self.tokens().await?;
        let role = token.parse().ok().map(|token| tokens.role_of(&token));
        if role == Some(Ok(Role::Manager)) {
            return Ok(());
        }
        let error = "the token is not the current join token for managers";
        Err(ServerError::new(ErrorKind::Forbidden, error))
    }

    /// Records which authority signed a new node's certificate.
    async fn report(&self, node: NodeId, authority: String) -> Result<(), ServerError> {
        let change = Change::ReportCertificate { node, authority };
        self.propose(super::random_bits(), change).await?;
        Ok(())
    }
}

fn denied(denial: &Denial) -> ServerError {
    match denial {
        Denial::NoSwarm => ServerError::unavailable(denial.to_string()),
        Denial::NoMember => removed(),
        Denial::Trust(error) => unusable(error),
    }
}

/// An invalid request is not a failure of the manager.
fn unusable(error: &TrustError) -> ServerError {
    use crate::pki::IssueError;
    match error {
        TrustError::Issue(
            IssueError::NotARequest | IssueError::Request(_) | IssueError::OtherKey,
        ) => ServerError::new(ErrorKind::Malformed, chain(error)),
        TrustError::Issue(
            IssueError::Key(_) | IssueError::Sign(_) | IssueError::NotAnAuthority,
        )
        | TrustError::Bundle(_)
        | TrustError::Token(_) => ServerError::internal(error),
    }
}
