//! Files of managers of 0.1.0 (5d0eb7a): `tests/format-1` of this crate.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::{Path, PathBuf},
    sync::Arc,
};

use openraft::storage::{RaftLogReader as _, RaftLogStorage as _, RaftStateMachine as _};
use overlay_model::{ClusterView, NodeId, Role};
use serde::Deserialize;
use serde_json::Value;
use tempfile::TempDir;

use crate::{
    consensus::{
        Compaction, Consensus, Options, Start, Timing,
        store::{LogStore, Machine, MachineStore, Store, testing::Disk},
        tests::switch::Switch,
    },
    node,
    state::State,
};

/// Shortly after the files were made.
const NOW: u64 = 1_797_620_000;

/// The last output of `overlay swarm join-token`.
const WORKER_TOKEN: &str =
    "SWMTKN-1-1gnw5off91ytk7a0gh81mwelvqggrsu6x46ig7qj5hf4me9ti2-anb0vyk7ysc433kr9kxm9oqbv";

/// The end of the managers' token; the root's digest before it changed when the root was replaced.
const MANAGER_SECRET: &str = "-5m4b3u1aby2vti8ihoe60weoo";

/// The data directory of one node.
fn fixture(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("tests/format-1")
        .join(name)
}

fn kept(name: &str) -> (node::LocalNode, ClusterView) {
    let disk = node::Disk::new(&fixture(name));
    (disk.node().unwrap().unwrap(), disk.view().unwrap())
}

/// 0.1.0 (5d0eb7a) sent no address pools to the nodes.
fn view_of_then(state: &State) -> ClusterView {
    ClusterView {
        pools: Vec::new(),
        ..state.view()
    }
}

/// The managers' file, in memory.
fn disk(name: &str) -> Disk {
    Disk::with_bytes(fs::read(fixture(name).join("swarm/managers.redb")).unwrap())
}

/// The result of opening a manager's file: the snapshot, if there is one, and all later entries of the log.
pub(super) struct Opened {
    pub(super) state: State,
    /// Voters and their addresses, as text.
    voters: Vec<(NodeId, String)>,
    log: LogStore,
}

async fn opened(name: &str) -> Opened {
    let (local, _) = kept(name);
    replayed(disk(name).open(local.node).unwrap()).await
}

pub(super) async fn replayed(store: Store) -> Opened {
    let store = Arc::new(store);
    let machine = Arc::new(Machine::<State>::load(&store).unwrap());
    let mut log = LogStore::new(Arc::clone(&store));
    let mut obeying = MachineStore::new(Arc::clone(&machine), store);
    let entries = log.try_get_log_entries(..).await.unwrap();
    obeying.apply(entries).await.unwrap();
    let (_, membership) = obeying.applied_state().await.unwrap();
    let address = |id| membership.membership().get_node(&id).unwrap().address;
    let voters = membership.voter_ids();
    Opened {
        state: machine.with(State::clone),
        voters: voters
            .map(|id| (id.into(), address(id).to_string()))
            .collect(),
        log,
    }
}

fn managers(view: &ClusterView) -> Vec<(NodeId, String)> {
    let members = view.members.values();
    let managers = members.filter(|member| member.role == Role::Manager);
    managers
        .map(|member| (member.id, member.control.to_string()))
        .collect()
}

/// A snapshot, as JSON.
#[derive(Deserialize)]
struct Snapshot {
    /// The complete state, including free addresses.
    cluster: Value,
    answers: Answers,
}

#[derive(Deserialize)]
struct Answers {
    by_request: BTreeMap<String, Value>,
}

impl Snapshot {
    fn of(state: &State) -> Self {
        serde_json::from_str(&serde_json::to_string(state).unwrap()).unwrap()
    }
}

#[tokio::test]
async fn a_log_from_the_first_release_gives_the_state_of_then() {
    let (_, expected) = kept("log");
    let opened = opened("log").await;

    assert_eq!(view_of_then(&opened.state), expected);

    assert_eq!(expected.members.len(), 4);
    assert_eq!(expected.networks.len(), 5);
    assert_eq!(expected.services.len(), 2);
    assert!(expected.leases.len() > 6, "{:?}", expected.leases);
    assert_eq!(opened.voters, managers(&expected));
    assert_eq!(opened.voters.len(), 3);
}

#[tokio::test]
async fn old_commands_have_the_results_that_were_acknowledged() {
    let replayed = Snapshot::of(&opened("log").await.state);
    // The same swarm later, without further decisions: the state that 0.1.0 (5d0eb7a) derived from the same commands.
    let (local, _) = kept("snapshot");
    let store = disk("snapshot").open(local.node).unwrap();
    let acknowledged = Machine::load(&store).unwrap().with(Snapshot::of);

    assert_eq!(replayed.cluster, acknowledged.cluster);

    assert!(replayed.answers.by_request.len() > 40);
    for (request, answer) in &replayed.answers.by_request {
        let then = acknowledged.answers.by_request.get(request);
        assert_eq!(then, Some(answer), "request {request}");
    }
}

#[tokio::test]
async fn a_snapshot_of_the_first_release_opens_with_the_log_behind_it() {
    let (_, expected) = kept("snapshot");
    let mut opened = opened("snapshot").await;

    assert_eq!(view_of_then(&opened.state), expected);

    assert!(expected.network("late").is_some());
    assert_eq!(opened.voters, managers(&expected));
    let trust = opened.state.trust().unwrap();
    assert_eq!(trust.token(Role::Worker).expose(), WORKER_TOKEN);
    assert!(
        trust
            .token(Role::Manager)
            .expose()
            .ends_with(MANAGER_SECRET)
    );
    let log = opened.log.get_log_state().await.unwrap();
    assert_eq!(log.last_purged_log_id.unwrap().index, 1499);
    let vote = opened.log.read_vote().await.unwrap().unwrap();
    assert!(vote.committed && vote.leader_id.term > 0, "{vote}");
}

#[tokio::test(start_paused = true)]
async fn a_manager_of_the_first_release_goes_on_with_what_it_has() {
    for name in ["log", "snapshot"] {
        let (local, expected) = kept(name);
        let options = Options {
            vault: crate::lock::Vault::default(),
            data_dir: PathBuf::new(),
            id: local.node,
            address: local.control,
            timing: Timing::default(),
            compaction: Compaction::default(),
        };
        let alone = Start::ForceNewCluster { epoch: 7, now: NOW };
        let nobody = Switch::default().plug(local.node);
        let started = Consensus::<State>::start_in(disk(name), alone, options, nobody);

        let manager = started.await.unwrap();

        let view = manager.with_state(State::view);
        assert_eq!(managers(&view), [(local.node, local.control.to_string())]);
        let nodes = |view: &ClusterView| view.members.keys().copied().collect::<Vec<_>>();
        assert_eq!(nodes(&view), nodes(&expected));
        assert_eq!(view.networks, expected.networks);
        manager.shutdown().await;
    }
}

#[test]
fn certificates_of_the_first_release_are_read() {
    for (name, role) in [
        ("log", Role::Manager),
        ("snapshot", Role::Manager),
        ("worker", Role::Worker),
    ] {
        let (local, view) = kept(name);
        assert_eq!(local.is_manager, role == Role::Manager);
        let data = private_copy(&fixture(name).join("swarm/certificates/node.pem"));

        let found = node::Disk::new(data.path()).certificates().load();

        let credentials = found.unwrap().unwrap();
        let identity = credentials.identity();
        assert_eq!((identity.node, identity.role), (local.node, role));
        identity.check(NOW).unwrap();
        assert!(view.roots.bundle.contains("CERTIFICATE"));
    }
}

/// A data directory with this certificate. Only its owner can read it: git does not store that.
fn private_copy(certificate: &Path) -> TempDir {
    let data = tempfile::tempdir().unwrap();
    let directory = data.path().join("swarm/certificates");
    fs::create_dir_all(&directory).unwrap();
    let copy = directory.join("node.pem");
    fs::copy(certificate, &copy).unwrap();
    fs::set_permissions(&copy, fs::Permissions::from_mode(0o600)).unwrap();
    data
}
