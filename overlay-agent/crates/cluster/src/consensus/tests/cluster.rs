//! Managers with their disks on one simulated network.

use std::{collections::BTreeMap, net::SocketAddr, path::PathBuf, time::Duration};

use overlay_model::NodeId;
use tokio::time::{sleep, timeout};

use super::{
    switch::Switch,
    table::{Command, Reply, Table, set},
};
use crate::consensus::{
    Compaction, Consensus, Convergence, Options, ProposeError, Start, Timing, store::Disk,
};

/// Maximum time that the tests wait for an expected event.
const TIMEOUT: Duration = Duration::from_mins(1);

/// Managers by number.
pub(in super::super) struct Cluster {
    pub(in super::super) switch: Switch,
    pub(in super::super) compaction: Compaction,
    pub(in super::super) managers: BTreeMap<u64, Consensus<Table>>,
    pub(in super::super) disks: BTreeMap<u64, Disk>,
}

pub(in super::super) fn id(number: u64) -> NodeId {
    NodeId::from_random(number.into())
}

pub(in super::super) fn address(number: u64) -> SocketAddr {
    ([10, 0, 0, number as u8], 2377).into()
}

/// These managers with their addresses.
pub(in super::super) fn those(numbers: &[u64]) -> BTreeMap<NodeId, SocketAddr> {
    let those = numbers.iter().map(|number| (id(*number), address(*number)));
    those.collect()
}

impl Cluster {
    /// A swarm with manager 1.
    pub(in super::super) async fn of_one() -> Self {
        Self::compacted(Compaction::default()).await
    }

    pub(in super::super) async fn compacted(compaction: Compaction) -> Self {
        let mut cluster = Self {
            switch: Switch::default(),
            compaction,
            managers: BTreeMap::new(),
            disks: BTreeMap::from([(1, Disk::formatted(id(1), 77))]),
        };
        cluster.start(1, Start::Init { epoch: 77 }).await;
        cluster
    }

    /// A swarm with managers 1, 2 and 3.
    pub(in super::super) async fn of_three() -> Self {
        let mut cluster = Self::of_one().await;
        cluster.join(2).await;
        cluster.join(3).await;
        cluster
    }

    pub(in super::super) fn options(&self, number: u64) -> Options {
        Options {
            vault: crate::lock::Vault::default(),
            data_dir: PathBuf::new(),
            id: id(number),
            address: address(number),
            timing: Timing::default(),
            compaction: self.compaction,
        }
    }

    pub(in super::super) async fn start(&mut self, number: u64, start: Start) {
        let disk = self.disks[&number].clone();
        let plug = self.switch.plug(id(number));
        let manager = Consensus::start_in(disk, start, self.options(number), plug);
        let manager = manager.await.unwrap();
        self.switch.attach(id(number), &manager);
        self.managers.insert(number, manager);
    }

    /// Starts a manager without a log.
    pub(in super::super) async fn start_empty(&mut self, number: u64) {
        self.disks.insert(number, Disk::formatted(id(number), 0));
        self.start(number, Start::Join).await;
    }

    /// Adds a voter.
    pub(in super::super) async fn join(&mut self, number: u64) {
        self.start_empty(number).await;
        let (_, leader) = self.leader().await;
        let mut wanted: BTreeMap<_, _> = leader.voters().into_iter().collect();
        wanted.insert(id(number), address(number));
        drop(leader);
        self.converge(&wanted).await;
    }

    /// Makes these managers the voters, on any leader.
    pub(in super::super) async fn converge(&self, wanted: &BTreeMap<NodeId, SocketAddr>) {
        let converging = async {
            loop {
                let (_, leader) = self.leader().await;
                if let Ok(Convergence::Done) = leader.converge(wanted).await {
                    return;
                }
                sleep(Duration::from_millis(100)).await;
            }
        };
        timeout(TIMEOUT, converging)
            .await
            .expect("the voters do not settle");
    }

    /// Ends a manager as a kill does: nothing more is written to its disk.
    pub(in super::super) async fn kill(&mut self, number: u64) {
        self.switch.detach(id(number));
        let disk = self.disks[&number].copy();
        self.disks.insert(number, disk);
        if let Some(manager) = self.managers.remove(&number) {
            manager.shutdown().await;
        }
    }

    pub(in super::super) async fn stop(&mut self, number: u64) {
        if let Some(manager) = self.managers.remove(&number) {
            manager.shutdown().await;
        }
        self.switch.detach(id(number));
    }

    /// Waits for a leader.
    pub(in super::super) async fn leader(&self) -> (u64, Consensus<Table>) {
        let find = async {
            loop {
                for (number, manager) in &self.managers {
                    if manager.read(|_| ()).await.is_ok() {
                        return (*number, manager.clone());
                    }
                }
                sleep(Duration::from_millis(20)).await;
            }
        };
        timeout(TIMEOUT, find).await.expect("nobody leads")
    }

    /// Writes on any leader.
    pub(in super::super) async fn write(&self, name: impl ToString, value: impl ToString) -> u64 {
        write(self.managers.values(), set(name, value)).await.0
    }

    /// Waits until all managers have applied the same entries, and returns their state.
    pub(in super::super) async fn agreed(&self) -> Table {
        let index = self.write("agreed", "").await;
        for (number, manager) in &self.managers {
            let mut applied = manager.applied();
            let reached = applied.wait_for(|applied| *applied >= index);
            let reached = timeout(TIMEOUT, reached).await;
            drop(reached.unwrap_or_else(|_| panic!("{number} lags")).unwrap());
        }
        let mut states = self
            .managers
            .values()
            .map(|manager| manager.with_state(Table::clone));
        let first = states.next().unwrap();
        for state in states {
            assert_eq!(state, first);
        }
        first
    }
}

/// Tries the managers until one accepts the command. The command may be applied twice.
pub(in super::super) async fn write<'a>(
    managers: impl Iterator<Item = &'a Consensus<Table>> + Clone,
    command: Command,
) -> (u64, Reply) {
    let attempt = async {
        loop {
            for manager in managers.clone() {
                match manager.propose(command.clone()).await {
                    Ok(written) => return written,
                    Err(
                        ProposeError::NotLeader { .. }
                        | ProposeError::NoQuorum { .. }
                        | ProposeError::Stopped
                        | ProposeError::Storage(_),
                    ) => {}
                    Err(error @ ProposeError::Unwritable { .. }) => panic!("{error}"),
                }
            }
            sleep(Duration::from_millis(20)).await;
        }
    };
    timeout(TIMEOUT, attempt)
        .await
        .expect("nobody takes a write")
}
