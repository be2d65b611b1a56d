//! What each manager of Docker's swarm does: it enters our swarm as a manager, or rebuilds that.

use std::{sync::Arc, time::Duration};

use overlay_api::{ApiError, types::NodeState};
use overlay_cluster::{
    consensus::generation,
    manager::{Manager, ManagerRequest},
    state::Secret,
};
use overlay_docker::{
    engine::{Engine, LocalNode, SwarmSettings},
    is_our_driver,
};
use overlay_model::Role;
use tokio::time::Instant;
use tracing::info;

use super::{
    Failure, INVITATIONS, Membership, check_same_swarm,
    coordinator::{Coordinator, Memory},
    distrusts, leases, led_index,
    plan::{Nodes, Ours},
    reachable,
    record::{Autolock, Phase, Record},
    recovery::{Observed, Own, Recovery, Step},
    rotation,
    seal::Seal,
    settings::Host,
    store::{MAX_COPY, Store},
    swarm_id,
};
use crate::{
    clock::unix_time,
    docker::{swarm::joining::is_younger_than, translation::unreadable},
    member::{Access, stored_key},
    problems::Problem,
    status::nodes,
};

/// Least time between two rebuilds for a node that says it is ahead of the log. It may be lying.
const SETBACK_INTERVAL: Duration = Duration::from_mins(10);

/// What a manager remembers while it can read the record.
#[derive(Default)]
pub(super) struct Managing {
    recovery: Recovery,
    /// See [`Store::publish`].
    published: (u64, u64),
    coordinator: Memory,
}

impl Membership<'_> {
    /// Returns whether there is more to do soon.
    pub(super) async fn manage(
        &mut self,
        engine: &Engine,
        own: &LocalNode,
        host: Host,
    ) -> Result<bool, Failure> {
        let read = match &own.swarm {
            Some(docker) => Store::read(engine, own)
                .await
                .map(|store| Some((store, docker))),
            None => Ok(None),
        };
        let Ok(Some((mut store, docker))) = read else {
            self.managing = Managing::default();
            read?;
            let error = ApiError::unavailable("Docker's swarm has no leader");
            return Err(error
                .with_help("run `docker node ls` to check Docker's managers")
                .into());
        };
        if store.version() == 0 && self.lifecycle.docker_node().is_none() {
            self.followed = Some(store.docker.clone());
            return Box::pin(self.without_record(engine, store, (host, docker))).await;
        }
        if store.record.admission.is_some() {
            self.followed.clone_from(&store.record.followed);
        }
        store.remembered.clone_from(&self.followed);
        self.problems.extend(store.problem());
        self.fit_membership(&store).await?;
        let access = self.lifecycle.access().ok();
        if access.is_none() && self.agent.is_resuming() {
            // It waits for its unlock key, or for the data plane. `doctor` says so.
            return Ok(false);
        }
        if let Some(access) = &access {
            access
                .node
                .follow(store.record.generation, store.record.managers());
        }
        let led_index = access.as_deref().and_then(led_index);
        let seen = access.as_ref().map_or(0, |it| it.node.generation());
        let manager = access.as_ref().and_then(|it| it.manager());
        if let Some(manager) = &manager {
            let key = manager
                .consensus()
                .with_state(|it| it.autolock().key.clone());
            stored_key::set(
                &self.agent.settings.run_dir,
                key.as_ref()
                    .filter(|_| store.record.autolock == Some(Autolock::Docker)),
            );
        }
        let is_set_back = manager.is_some_and(|it| it.node_ahead().is_some())
            && self
                .set_back
                .is_none_or(|at| at.elapsed() > SETBACK_INTERVAL);
        let step = self.managing.recovery.decide(Observed {
            record: &store.record,
            version: store.version(),
            node: &host.docker.id,
            own: Own {
                generation: led_index.map_or(seen, generation),
                led_index,
                has_log: self.lifecycle.disk().has_log(),
                is_set_back,
            },
            now: self.agent.started.elapsed(),
            clock: unix_time().as_secs(),
        });
        match (step, access) {
            (Step::Publish, Some(access)) => {
                return self.lead(engine, store, &access, (host, docker)).await;
            }
            (Step::Publish | Step::Follow, access) => {
                self.managing.coordinator = Memory::default();
                if let Err(error) = self.become_manager(engine, &store, access, host).await {
                    self.problems
                        .push(Problem::failed("could not follow Docker's swarm", error));
                }
            }
            (Step::Doubt, _) => {
                info!("this manager finds no leader; asking the others through Docker's store");
                let phase = Phase::Doubted;
                store
                    .write(Record {
                        phase,
                        ..store.record.clone()
                    })
                    .await?;
            }
            (Step::Build(generation), access) => {
                drop(access);
                self.managing = Managing::default();
                let version = store.version();
                let built = store
                    .build((generation, is_set_back), self.lifecycle, (host, docker))
                    .await;
                if is_set_back && store.version() != version {
                    self.set_back = Some(Instant::now());
                }
                built?;
            }
        }
        Ok(true)
    }

    /// Nothing follows Docker's swarm yet. `overlay setup`, or its first network of this driver, forms a swarm that does.
    async fn without_record(
        &mut self,
        engine: &Engine,
        mut store: Store<'_>,
        settings: (Host, &SwarmSettings),
    ) -> Result<bool, Failure> {
        if let Ok(access) = self.lifecycle.access() {
            let nodes = self.nodes(engine, &access).await?;
            self.problems
                .extend(nodes.iter().flat_map(|it| it.differences(false)));
        }
        if self.agent.is_resuming() {
            return Ok(false);
        }
        let networks = engine.networks().await?.objects.into_iter();
        let networks = networks.filter(|it| is_our_driver(&it.driver) && it.name != INVITATIONS);
        let first = networks.min_by_key(|network| network.created_ns);
        if first.is_none() && !self.is_asked {
            return Ok(false);
        }
        if let Some(first) = first
            && !is_younger_than(&first, self.agent.started.elapsed())
        {
            // A swarm that was formed by hand may have it.
            self.problems.push(Problem::new(
                format!("Docker's swarm has the network {}, but this node is not part of a cluster yet", first.name),
                "run `overlay swarm update --follow-docker` on a manager of both swarms; if there is none, run \
                 `overlay swarm init` on this node first",
            ).outage());
            return Ok(false);
        }
        store.build((0, false), self.lifecycle, settings).await?;
        Ok(true)
    }

    /// Unlocks this host's membership, or ends it if it cannot become one of the record's swarm.
    async fn fit_membership(&self, store: &Store<'_>) -> Result<(), ApiError> {
        let (lifecycle, record) = (self.lifecycle, &store.record);
        let mut fits = !lifecycle.is_incomplete();
        if lifecycle.disk().is_locked()
            && let Some(copy) = store.copy()?
        {
            fits = match copy.unlock_key() {
                Some(key) => lifecycle.unlock_with(&key).await,
                None => false,
            };
        }
        if let (Ok(access), Some(admission)) = (lifecycle.access(), &record.admission) {
            if lifecycle.docker_node().is_none() {
                check_same_swarm(&admission.swarm, &access)?;
            }
            let is_behind =
                record.phase == Phase::Working && record.generation > access.node.generation();
            fits &= admission.swarm == swarm_id(&access)
                && !(is_behind && distrusts(&access, admission));
        }
        if !fits {
            info!("joining the cluster anew, because this node's files do not fit it");
            lifecycle.abandon().await?;
        }
        Ok(())
    }

    /// None of our managers may be left among Docker's, so this node does not wait for them to promote it.
    ///
    /// A store that was restored from a backup names managers that may still serve the original. So a host only joins while
    /// another of Docker's managers vouches for the record, by answering doubts.
    async fn become_manager(
        &self,
        engine: &Engine,
        store: &Store<'_>,
        access: Option<Arc<Access>>,
        host: Host,
    ) -> Result<(), ApiError> {
        let record = &store.record;
        let admission = record
            .admission
            .as_ref()
            .filter(|_| store.seal != Seal::Unreadable);
        let Some(admission) = admission.filter(|_| !matches!(record.phase, Phase::Building(_)))
        else {
            return Ok(());
        };
        match access {
            None => {
                let mut managers = engine.managers().await.map_err(Failure::from)?.into_iter();
                let has_other = managers.any(|it| it.is_reachable && it.id != host.docker.id);
                if has_other && record.phase == Phase::Working {
                    self.join(admission, host).await?;
                }
                Ok(())
            }
            Some(access) if access.role() == Role::Worker => {
                reachable(&admission.managers).await?;
                let token = Secret::new(admission.token.clone());
                access
                    .managers
                    .ask(ManagerRequest::Promote { token })
                    .await
                    .map(drop)
            }
            Some(_) => Ok(()),
        }
    }

    /// On a manager of both swarms, while both have a leader.
    async fn lead(
        &mut self,
        engine: &Engine,
        mut store: Store<'_>,
        access: &Access,
        (host, docker): (Host, &SwarmSettings),
    ) -> Result<bool, Failure> {
        let (this, Some(manager)) = (access.local.node, access.manager()) else {
            return Ok(true);
        };
        let view = access.view.borrow().clone();
        if view.members.get(&this).and_then(|own| own.docker_node()) != Some(&host.docker.id) {
            access.link(this, &host.docker.id).await?;
        }
        store
            .publish((access, &manager), docker, &mut self.managing.published)
            .await?;
        self.problems.extend(missing_copy(&store.record));
        let Some(nodes) = self.nodes(engine, access).await? else {
            return Ok(false);
        };
        self.problems.extend(nodes.differences(true));
        if self.is_contested {
            leases::reassign(engine, (access, &manager), &nodes).await?;
            self.is_contested = false;
        }
        let is_coordinator = access.role() == Role::Manager && nodes.coordinator() == Some(this);
        if is_coordinator
            && store.seal == Seal::Current
            && let Err(failure) = self
                .rotate(&mut store, (access, &manager), &nodes, docker)
                .await
        {
            self.problems.push(Problem::failed(
                "could not replace this cluster's secrets",
                failure.into(),
            ));
        }
        self.problems
            .extend(rotation::progress(&store.record, &manager, &nodes));
        if !is_coordinator {
            self.managing.coordinator = Memory::default();
            return Ok(false);
        }
        let coordinator = Coordinator {
            engine,
            access,
            nodes: &nodes,
            memory: &mut self.managing.coordinator,
            problems: &mut self.problems,
        };
        coordinator.run(&store.record, docker.autolock).await
    }

    /// The record must have the seal of Docker's present token, so that no earlier one leads to the new secrets.
    async fn rotate(
        &mut self,
        store: &mut Store<'_>,
        ours: (&Access, &Manager),
        nodes: &Nodes,
        docker: &SwarmSettings,
    ) -> Result<(), Failure> {
        let Managing {
            published,
            coordinator,
            ..
        } = &mut self.managing;
        let before = store.record.followed.clone();
        let advanced =
            coordinator
                .rotation
                .advance(ours, nodes, &store.record, store.docker.clone());
        let followed = Some(advanced.await?);
        if followed == before {
            return Ok(());
        }
        // Other managers may have published the changes meanwhile.
        let generation = store.record.generation;
        store.read_again().await?;
        let is_same = |store: &Store<'_>| {
            store.seal == Seal::Current
                && store.record.generation == generation
                && store.record.followed == before
        };
        if is_same(store) && led_index(ours.0) >= Some(store.record.index) {
            store.publish(ours, docker, published).await?;
        }
        if is_same(store) {
            store
                .write(Record {
                    followed,
                    ..store.record.clone()
                })
                .await?;
        }
        Ok(())
    }

    /// The nodes of both swarms; `None` if some of Docker's cannot be read.
    async fn nodes(&mut self, engine: &Engine, access: &Access) -> Result<Option<Nodes>, Failure> {
        let members = nodes::members(access).into_iter();
        // A node that has left only matters as long as it is linked.
        let members = members.filter(|(it, is_present)| *is_present || it.docker_node().is_some());
        let ours = members.map(|(member, is_present)| Ours {
            is_ready: is_present && nodes::state(access, member.id) == NodeState::Ready,
            member,
        });
        let ours = ours.collect();
        let listing = engine.nodes().await?;
        self.problems.extend(unreadable("node", &listing));
        let dockers = listing.objects;
        Ok(listing
            .unreadable
            .is_empty()
            .then_some(Nodes { ours, dockers }))
    }
}

fn missing_copy(record: &Record) -> Option<Problem> {
    let (cause, remedy) = match (&record.copy, record.autolock) {
        (None, Some(Autolock::User)) => (
            "autolock is on in this cluster, but not in Docker's".to_owned(),
            "run `docker swarm update --autolock=true`, or keep backups with `overlay swarm backup`",
        ),
        (None, _) if !record.digest.is_empty() => (
            format!("it takes more than {MAX_COPY} bytes"),
            "keep backups with `overlay swarm backup`",
        ),
        _ => return None,
    };
    Some(Problem::new(
        format!("Docker's backups lack the state of this cluster, because {cause}"),
        remedy,
    ))
}
