//! Keeps the record in Docker's store up to date, and builds the swarm from it.

use std::{collections::BTreeMap, io};

use overlay_api::{ApiError, refusals};
use overlay_cluster::{
    consensus::generation,
    lock::envelope::key_from,
    manager::Manager,
    node::backup::{Backup, BackupError},
    state::State,
};
use overlay_docker::{
    engine::{Engine, EngineConfig, EngineError, LocalNode, SwarmSettings},
    files,
};
use overlay_model::{ClusterNetwork, Role, chain};
use tracing::{info, warn};

use super::{
    Failure, admission,
    record::{Autolock, CONFIG, Pairs, Phase, Record, policies},
    rotate_token,
    rotation::Followed,
    seal::{Keys, Seal},
    settings::Host,
};
use crate::{
    clock::unix_time,
    docker::swarm::services::{DockersServices, is_all_dockers},
    member::{Access, Lifecycle, Rebuild, Rebuilt},
    problems::Problem,
};

/// Bytes of the longest copy. Docker's store takes 1.5 MB at once.
pub(super) const MAX_COPY: usize = 1_000_000;

/// The record, as it was read or written last.
pub(super) struct Store<'a> {
    engine: &'a Engine,
    own: &'a LocalNode,
    config: Option<EngineConfig>,
    keys: Keys,
    /// Why this manager has no key of its own.
    key_error: Option<io::Error>,
    pub(super) record: Record,
    pub(super) seal: Seal,
    /// Docker's present secrets.
    pub(super) docker: Followed,
    /// Those for which ours were made, in case the config was removed. If they are unknown, all of ours are replaced.
    pub(super) remembered: Option<Followed>,
}

/// Replaces the policy among a network's options by the one that it had in the cluster, if it was there before.
pub(in crate::docker) async fn restore_policy(
    engine: &Engine,
    network: &str,
    options: &mut BTreeMap<String, String>,
) -> Result<(), EngineError> {
    if let Some(config) = engine.config(CONFIG).await?
        && let Some(kept) = Record::read(&config.labels).policies.remove(network)
    {
        options.retain(|key, _| !ClusterNetwork::is_changeable(key));
        options.extend(kept);
    }
    Ok(())
}

impl<'a> Store<'a> {
    /// Fails while Docker has no leader.
    pub(super) async fn read(engine: &'a Engine, own: &'a LocalNode) -> Result<Self, Failure> {
        // In this order, nothing is ever sealed for an older token than the record had.
        let config = engine.config(CONFIG).await?;
        let tokens = engine.join_tokens().await?.ok_or_else(|| {
            ApiError::unavailable("Docker does not show its join tokens")
                .with_help("let the agent use Docker's own socket")
        })?;
        let own_key = files::store_key(&own.root, &engine.unlock_key().await?);
        let keys = Keys {
            token: key_from(tokens.manager.as_bytes()),
            own: own_key.as_ref().ok().map(|key| key_from(key)),
            node: own.id.clone().unwrap_or_default(),
            managers: own.managers.keys().cloned().collect(),
        };
        let (record, seal) = match config.as_ref().map(|it| keys.open(&it.labels)) {
            Some((labels, seal)) => (Record::read(&labels), seal),
            None => (Record::default(), Seal::Current),
        };
        Ok(Self {
            engine,
            own,
            config,
            keys,
            key_error: own_key.err(),
            record,
            seal,
            docker: Followed::of(&tokens),
            remembered: None,
        })
    }

    pub(super) async fn read_again(&mut self) -> Result<(), Failure> {
        *self = Self::read(self.engine, self.own).await?;
        Ok(())
    }

    /// What keeps this manager from opening the record, now or after a rotation.
    pub(super) fn problem(&self) -> Option<Problem> {
        if self.seal == Seal::Unreadable {
            return Some(Problem::new(
                format!(
                    "could not open the config {CONFIG}: it was sealed for an earlier join token of Docker's"
                ),
                "start overlay on the other managers, or demote those that are lost",
            ));
        }
        let (error, root) = (self.key_error.as_ref()?, self.own.root.display());
        Some(Problem::new(
            format!("could not read the key of Docker's store below {root}: {error}"),
            "keep a manager's agent running whenever you rotate Docker's join tokens or its CA",
        ))
    }

    /// 0 while there is no config.
    pub(super) fn version(&self) -> u64 {
        self.config.as_ref().map_or(0, |config| config.version)
    }

    /// Replaces the record. False if another manager was faster.
    pub(super) async fn write(&mut self, record: Record) -> Result<bool, Failure> {
        if self.config.is_some() && record == self.record && self.seal != Seal::Due {
            return Ok(true);
        }
        let none = Pairs::new();
        let stored = self.config.as_ref().map_or(&none, |it| &it.labels);
        let labels = self.keys.close(record.labels(), stored, self.seal);
        let labels = labels.ok_or_else(|| ApiError::internal(&BackupError::Unsealable))?;
        let written = match &self.config {
            Some(config) => self.engine.relabel_config(config, &labels).await,
            None => self.engine.create_config(CONFIG, &labels).await,
        };
        let before = self.version();
        self.read_again().await?;
        match written {
            Err(_) if self.version() != before => Ok(false),
            written => Ok(written.map(|()| true)?),
        }
    }

    /// The copy of the state. One that is damaged or cannot be opened counts as none.
    pub(super) fn copy(&self) -> Result<Option<Backup>, ApiError> {
        match self
            .record
            .copy
            .as_deref()
            .filter(|_| self.seal != Seal::Unreadable)
            .map(Backup::from_text)
            .transpose()
        {
            Err(error @ BackupError::Newer { .. }) => {
                Err(ApiError::conflict(chain(&error)).with_help("upgrade overlay on this host"))
            }
            read => Ok(read.unwrap_or_else(|error| {
                warn!(
                    error = chain(&error),
                    "could not read the copy of the state in Docker's store"
                );
                None
            })),
        }
    }

    /// Makes the record describe this manager's swarm. `compared` is the position in the log at the last call that
    /// succeeded, with the record's version.
    pub(super) async fn publish(
        &mut self,
        (access, manager): (&Access, &Manager),
        docker: &SwarmSettings,
        compared: &mut (u64, u64),
    ) -> Result<(), Failure> {
        if self.seal == Seal::Unreadable {
            // It shows no digest, so all its secrets are written anew.
            self.seal = Seal::Due;
        }
        let mut record = self.record.clone();
        if record.admission.is_none() {
            let is_new = record.generation == 0 && matches!(record.phase, Phase::Building(_));
            record.followed = if is_new {
                Some(self.docker.clone())
            } else {
                self.remembered.clone()
            };
        }
        let is_locked = manager
            .consensus()
            .with_state(|it| it.autolock().key.is_some());
        record.autolock = is_locked.then_some(match record.autolock {
            Some(Autolock::Docker) => Autolock::Docker,
            _ if docker.autolock => Autolock::Docker,
            _ => Autolock::User,
        });
        let settled = manager.consensus().with_state(State::settled);
        if *compared == (settled, self.version()) && record == self.record && self.seal != Seal::Due
        {
            return Ok(());
        }
        let mut now = admission(access, Role::Manager)?;
        if let Some(before) = &record.admission
            && before.token == now.token
            && !before.managers.iter().all(|it| now.managers.contains(it))
        {
            // A former manager has seen it.
            rotate_token(access, Role::Manager).await?;
            now = admission(access, Role::Manager)?;
        }
        let backup = manager
            .known_backup()
            .ok_or_else(refusals::no_leader)?
            .without_services(is_all_dockers);
        let digest = backup
            .digest()
            .map_err(|error| ApiError::internal(&error))?;
        if digest != record.digest
            || record.autolock != self.record.autolock
            || record.generation != generation(backup.about.index)
        {
            let text = backup
                .to_text()
                .map_err(|error| ApiError::internal(&error))?;
            let is_kept = record.autolock != Some(Autolock::User) && text.len() <= MAX_COPY;
            record.copy = is_kept.then_some(text);
            (record.digest, record.index) = (digest, backup.about.index);
            record.generation = generation(backup.about.index);
        }
        record.admission = Some(now);
        record.since.get_or_insert(unix_time().as_secs());
        record.phase = Phase::Working;
        record.policies = policies(&manager.consensus().with_state(State::view));
        for (id, options) in &self.record.policies {
            if !record.policies.contains_key(id) && self.engine.network(id).await?.is_some() {
                record.policies.insert(id.clone(), options.clone());
            }
        }
        if self.write(record).await? {
            *compared = (settled, self.version());
        }
        Ok(())
    }

    /// Builds a generation if this host gets it, from nothing if no state is left. See [`Rebuild::is_set_back`].
    pub(super) async fn build(
        &mut self,
        (generation, is_set_back): (u64, bool),
        lifecycle: &Lifecycle,
        (host, docker): (Host, &SwarmSettings),
    ) -> Result<(), Failure> {
        let copy = self.copy()?;
        let has_log = lifecycle.disk().has_log();
        if self.record.autolock == Some(Autolock::User) && !has_log {
            let error = "no manager has a leader, and Docker's store has no copy of a cluster with its own autolock";
            let help = "run `overlay swarm unlock` on the other managers, or `overlay swarm init --restore FILE` here";
            return Err(ApiError::unavailable(error).with_help(help).into());
        }
        let has_state = copy.is_some() || has_log;
        if !has_state && self.seal == Seal::Unreadable {
            if self.own.managers.len() > 1 {
                // Another one may have the key. `doctor` says so.
                return Ok(());
            }
            warn!(
                "no manager can open the copy of the state in Docker's store; keeping only its policies"
            );
        }
        let services = DockersServices::read(self.engine).await?;
        let mut record = if has_state {
            Record {
                generation,
                ..self.record.clone()
            }
        } else {
            Record::default()
        };
        let view = lifecycle.access().ok().map(|it| it.view.borrow().clone());
        record.policies = view.as_deref().map(policies).unwrap_or_default();
        record.policies.extend(self.record.policies.clone());
        record.phase = Phase::Building(host.docker.id.clone());
        if !self.write(record).await? {
            return Ok(());
        }
        if has_state {
            if is_set_back {
                info!(
                    generation,
                    "the managers' log was set back; rebuilding the cluster"
                );
            } else {
                info!(
                    generation,
                    "no manager has a leader; rebuilding the cluster"
                );
            }
            let Host { docker, addresses } = host;
            let request = Rebuild {
                copy,
                complete: Box::new(move |backup| services.apply_to(backup, unix_time().as_secs())),
                generation,
                is_set_back,
                addresses,
                docker,
            };
            if let Rebuilt::Later(generation) = Box::pin(lifecycle.rebuild(request)).await? {
                info!(
                    generation,
                    "a node knows a later generation; trying the one after it"
                );
                let record = self.record.clone();
                self.write(Record {
                    generation,
                    ..record
                })
                .await?;
            }
            return Ok(());
        }
        if lifecycle.disk().has_node() {
            lifecycle.abandon().await?;
        }
        info!("initialising a cluster for Docker's networks");
        lifecycle.init(host.init(docker), Some(host.docker)).await?;
        Ok(())
    }
}
