//! Removes everything that an agent with these directories has created. Works without an agent; refuses while one
//! runs, or if a swarm would be lost. Only `--force` deletes a manager's log: without an agent, nobody knows whether the
//! other managers still have theirs.

use std::{
    fs, io,
    path::{Path, PathBuf},
};

use anyhow::Result;
use overlay_api::socket_path;
use overlay_cluster::node::Disk;
use overlay_files::{FileError, if_exists};
use overlay_model::{ClusterView, NodeId, Role};

use super::lock::{LockFile, RUN_LOCK};
use crate::{
    clock::unix_time,
    host_network::{boot, legacy},
    owner,
    upkeep::data_directory::DATA_LOCK,
};

/// What to remove.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Extent {
    /// Everything but managers' logs, which are moved aside; nothing if the swarm needs this node.
    Harmless,
    /// Everything.
    All,
    /// Only what is in the kernel. The next agent continues as the same member of the swarm.
    Kernel,
}

/// The beginning of the names of directories with swarm data that was moved aside.
const MOVED_ASIDE: &str = "swarm.old-";

/// The beginning of the names of a manager's log and of its damaged copies.
const LOG: &str = "managers.redb";

#[derive(Debug)]
pub struct Uninstalled {
    pub removed: Vec<String>,
    /// Directories that were not deleted because they contain a manager's log.
    pub kept: Vec<PathBuf>,
}

/// What a swarm would lose with the files of a node.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
enum Loss {
    #[error(
        "this node is the last manager of its cluster, so the cluster would be lost (nodes: {nodes}, networks: \
         {networks}, services: {services}); start the agent and run `overlay swarm backup FILE` or promote another \
         node, or use --keep-data to keep the data, or --force to delete it"
    )]
    Swarm {
        /// How many nodes it has, as far as this one knows.
        nodes: usize,
        networks: usize,
        services: usize,
    },
    #[error(
        "this node is one of two managers, so the cluster would lose its quorum; start the agent and run `overlay \
         swarm leave`, or use --keep-data to keep the data, or --force to delete it"
    )]
    Majority,
}

/// The loss with a manager whose last view of its swarm is `view`.
fn loss(view: Option<&ClusterView>, node: NodeId) -> Option<Loss> {
    let Some(view) = view else {
        return Some(Loss::Swarm {
            nodes: 1,
            networks: 0,
            services: 0,
        });
    };
    let members = view.members.values();
    let managers = members.filter(|member| member.role == Role::Manager);
    let managers: Vec<NodeId> = managers.map(|member| member.id).collect();
    match managers.as_slice() {
        [only] if *only == node => Some(Loss::Swarm {
            nodes: view.members.len(),
            networks: view.networks.len(),
            services: view.services.len(),
        }),
        [_, _] if managers.contains(&node) => Some(Loss::Majority),
        // The others have a majority without it, as far as this node knows.
        _ => None,
    }
}

/// Removes everything, in the calling thread's network namespace, and returns what there was. Programs go first, so
/// that no packet meets an incomplete set.
pub fn uninstall(data_dir: &Path, run_dir: &Path, extent: Extent) -> Result<Uninstalled> {
    let locks = (lock(run_dir, RUN_LOCK)?, lock(data_dir, DATA_LOCK)?);
    let disk = Disk::new(data_dir);
    if extent == Extent::Harmless {
        let node = disk.node()?;
        let manager = node.filter(|node| node.is_manager || disk.has_log());
        if let Some(loss) = manager.and_then(|node| loss(disk.view().as_ref(), node.node)) {
            return Err(loss.into());
        }
    }
    let mut gone = owner::remove_from_kernel(run_dir)?;
    let kept = remove_swarm_data(data_dir, extent)?;
    gone.extend(owner::remove_records(data_dir, run_dir)?);
    if extent != Extent::Kernel {
        legacy::Record::of(data_dir).remove()?;
        owner::GatewayRecord::of(data_dir).remove()?;
    }

    for flag in boot::FLAGS {
        flag.clear(run_dir)?;
    }
    crate::member::stored_key::set(run_dir, None);
    drop(locks);
    overlay_files::remove(&socket_path(run_dir))?;
    overlay_files::remove(&run_dir.join(RUN_LOCK))?;
    overlay_files::remove(&data_dir.join(DATA_LOCK))?;
    remove_if_empty(run_dir)?;
    remove_if_empty(data_dir)?;
    Ok(Uninstalled {
        removed: gone,
        kept,
    })
}

/// Removes the node's swarm data, also what was moved aside earlier. Returns the directories that stay for a log.
fn remove_swarm_data(data_dir: &Path, extent: Extent) -> Result<Vec<PathBuf>> {
    if extent == Extent::Kernel {
        return Ok(Vec::new());
    }
    Disk::new(data_dir).clear(unix_time().as_secs())?;
    let mut kept = Vec::new();
    for directory in named(data_dir, MOVED_ASIDE)? {
        if extent == Extent::All || named(&directory, LOG)?.is_empty() {
            fs::remove_dir_all(&directory).map_err(FileError::of("remove", &directory))?;
        } else {
            kept.push(directory);
        }
    }
    Ok(kept)
}

/// The entries of a directory whose names have this beginning, in order.
fn named(directory: &Path, beginning: &str) -> Result<Vec<PathBuf>, FileError> {
    let entries = fs::read_dir(directory).and_then(Iterator::collect::<io::Result<Vec<_>>>);
    let entries = if_exists(entries).map_err(FileError::of("list", directory))?;
    let mut paths: Vec<PathBuf> = entries
        .into_iter()
        .flatten()
        .filter(|entry| entry.file_name().to_string_lossy().starts_with(beginning))
        .map(|entry| entry.path())
        .collect();
    paths.sort();
    Ok(paths)
}

/// Locks a directory; a missing one cannot be in use.
fn lock(directory: &Path, name: &str) -> Result<Option<LockFile>> {
    if !directory.exists() {
        return Ok(None);
    }
    Ok(Some(LockFile::take(directory, name)?))
}

/// Keeps a directory that has files of others, or is a mount point.
fn remove_if_empty(path: &Path) -> Result<(), FileError> {
    let kept = [
        io::ErrorKind::DirectoryNotEmpty,
        io::ErrorKind::ResourceBusy,
    ];
    match if_exists(fs::remove_dir(path)) {
        Err(error) if !kept.contains(&error.kind()) => Err(FileError::of("remove", path)(error)),
        Ok(_) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use std::{collections::BTreeMap, net::SocketAddr};

    use overlay_model::{Availability, Member};

    use super::*;

    fn view(roles: &[Role]) -> ClusterView {
        let member = |(number, role): (usize, &Role)| {
            let address = SocketAddr::from(([192, 0, 2, number as u8], 2377));
            let id = NodeId::from_random(number as u128);
            let member = Member {
                id,
                hostname: number.to_string(),
                role: *role,
                availability: Availability::Active,
                labels: BTreeMap::new(),
                data_path: address.ip(),
                gossip: address,
                control: address,
                joined: 0,
            };
            (id, member)
        };
        ClusterView {
            members: roles.iter().enumerate().map(member).collect(),
            ..ClusterView::default()
        }
    }

    #[test]
    fn only_force_deletes_a_managers_log() {
        for log in ["managers.redb", "managers.redb.damaged-7"] {
            let data = tempfile::tempdir().unwrap();
            let data = data.path();
            for (directory, file) in [
                ("swarm", log),
                ("swarm.old-1", log),
                ("swarm.old-2", "view.json"),
            ] {
                fs::create_dir(data.join(directory)).unwrap();
                fs::write(data.join(directory).join(file), "state").unwrap();
            }
            assert!(remove_swarm_data(data, Extent::Kernel).unwrap().is_empty());
            assert_eq!(named(data, "").unwrap().len(), 3);

            let kept = remove_swarm_data(data, Extent::Harmless).unwrap();

            assert_eq!(kept.len(), 2);
            assert_eq!(named(data, "").unwrap(), kept);
            assert!(!data.join("swarm").exists());
            assert!(kept.iter().all(|directory| directory.join(log).exists()));
            assert_eq!(remove_swarm_data(data, Extent::Harmless).unwrap(), kept);
            assert!(remove_swarm_data(data, Extent::All).unwrap().is_empty());
            assert!(named(data, "").unwrap().is_empty());
        }
    }

    #[test]
    fn a_manager_is_removed_without_force_only_if_the_others_have_a_majority() {
        use Role::{Manager, Worker};
        let first = NodeId::from_random(0);
        let all = |nodes| {
            Some(Loss::Swarm {
                nodes,
                networks: 0,
                services: 0,
            })
        };
        for (roles, lost) in [
            (&[Manager][..], all(1)),
            (&[Manager, Worker, Worker], all(3)),
            (&[Manager, Manager, Worker], Some(Loss::Majority)),
            (&[Manager, Manager, Manager], None),
            (&[Worker, Manager], None),
            (&[Worker, Manager, Manager], None),
        ] {
            assert_eq!(loss(Some(&view(roles)), first), lost, "{roles:?}");
        }
        assert_eq!(loss(None, first), all(1), "nobody knows");
    }
}
