//! The pins that keep programs, maps and links while no process holds them.
//!
//! ```text
//! <run-dir>/bpf                       a bpffs
//! ├── links/<program>-<ifindex>       what keeps a program attached (TCX)
//! └── v<abi>-<hash of definitions>    one generation of maps, and the programs that use them
//!     ├── maps/<name>
//!     ├── programs/<name>
//!     └── note                        what the programs were made of, as the target of a link
//! ```
//!
//! Links stand beside the generations: a new generation's program replaces the old one in the same
//! link, so that no packet meets neither or both.
//!
//! An agent with other definitions makes another generation. Maps that did not change are pinned in both; the entries of
//! the others are copied (`takeover`). A generation without a note is unfinished: none of its programs is attached. If an
//! earlier one exists, the next agent begins again.

use std::{
    cmp::Reverse,
    ffi::OsStr,
    fs, io,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
};

use aya::maps::MapInfo;
use nix::{
    mount::{MntFlags, MsFlags, mount, umount2},
    sys::statfs::{BPF_FS_MAGIC, statfs},
};
use overlay_common::abi::{self, map};
use overlay_files::{FileError, if_exists};
use overlay_model::{Limits, chain};
use tracing::{info, warn};

use super::{
    Error,
    error::failed,
    spec::{self, MapSpec},
};
use crate::control::{Hook, Program};

/// The bpffs, below the run directory.
const MOUNT: &str = "bpf";

/// Links, below the bpffs.
const LINKS: &str = "links";

/// The fingerprint of the programs, in their generation's directory.
const FINGERPRINT: &str = "note";

/// The next fingerprint, before it replaces the other one.
const NEW_FINGERPRINT: &str = "note-new";

/// Records that the agent mounted the bpffs and so has to unmount it in the end.
const MOUNTED_BY_US: &str = "bpf.mounted";

/// The pins of one agent.
#[derive(Clone, Debug)]
pub struct Pins {
    root: PathBuf,
    generation: PathBuf,
}

impl Pins {
    /// Finds or mounts the bpffs and makes the directories of the generation that fits, with the maps of earlier ones
    /// that did not change.
    pub fn prepare(run_dir: &Path, limits: &Limits) -> Result<Self, Error> {
        let root = run_dir.join(MOUNT);
        ensure_mounted(run_dir, &root)?;
        remove_unfinished(&root)?;
        let pins = Self {
            generation: root.join(spec::generation(limits)),
            root,
        };
        for directory in [pins.links(), pins.maps(), pins.programs()] {
            fs::create_dir_all(&directory).map_err(FileError::of("create", &directory))?;
        }
        pins.remove_mismatched_maps(limits)?;
        pins.share_maps(limits)?;
        Ok(pins)
    }

    /// The other generations that this release can read, the newest first. There is none unless maps have changed.
    pub(super) fn earlier(&self) -> Result<Vec<Self>, Error> {
        let mut earlier = generations(&self.root)?;
        earlier.retain(|pins| {
            pins.generation != self.generation && pins.version() <= Some(abi::VERSION)
        });
        earlier.sort_by_cached_key(|pins| Reverse(pins.newest_map()));
        Ok(earlier)
    }

    /// The [`abi::VERSION`] of the release that made the generation.
    pub(super) fn version(&self) -> Option<u32> {
        spec::version_in(self.generation.file_name()?)
    }

    pub(super) fn maps(&self) -> PathBuf {
        self.generation.join("maps")
    }

    pub(super) fn map(&self, name: &str) -> PathBuf {
        self.maps().join(name)
    }

    pub(super) fn map_info(&self, name: &'static str) -> Result<MapInfo, Error> {
        MapInfo::from_pin(self.map(name)).map_err(failed("open", name))
    }

    pub(super) fn program(&self, name: &str) -> PathBuf {
        self.programs().join(name)
    }

    pub(super) fn fingerprint(&self) -> Option<String> {
        let target = fs::read_link(self.generation.join(FINGERPRINT)).ok()?;
        target.into_os_string().into_string().ok()
    }

    /// Stores the fingerprint of the programs beside their pins.
    pub(super) fn set_fingerprint(&self, text: &str) -> Result<(), Error> {
        let path = self.generation.join(FINGERPRINT);
        // A bpffs has no files but pins, so the fingerprint is the target of a symbolic link.
        let beside = path.with_file_name(NEW_FINGERPRINT);
        overlay_files::remove(&beside)?;
        symlink(text, &beside).map_err(FileError::of("create", &beside))?;
        Ok(fs::rename(&beside, &path).map_err(FileError::of("replace", &path))?)
    }

    pub(super) fn link(&self, hook: Hook) -> PathBuf {
        self.links().join(link_name(hook))
    }

    pub(super) fn pinned_links(&self) -> Result<Vec<Hook>, Error> {
        let directory = self.links();
        let names = names_in(&directory).map_err(FileError::of("list", &directory))?;
        Ok(names
            .iter()
            .filter_map(|name| parse_link_name(name))
            .collect())
    }

    pub fn generation(&self) -> String {
        let name = self.generation.file_name().unwrap_or_default();
        name.to_string_lossy().into_owned()
    }

    /// Removes the maps and programs of every other generation.
    pub(super) fn drop_other_generations(&self) -> Result<(), Error> {
        for pins in generations(&self.root)? {
            if pins.generation != self.generation {
                info!(
                    generation = pins.generation(),
                    "removing maps of a different version or size"
                );
                pins.remove()?;
            }
        }
        Ok(())
    }

    fn remove(&self) -> Result<(), Error> {
        let path = &self.generation;
        Ok(fs::remove_dir_all(path).map_err(FileError::of("remove", path))?)
    }

    /// The kernel numbers maps in the order in which they are made.
    fn newest_map(&self) -> Option<u32> {
        let names = names_in(&self.maps()).unwrap_or_default();
        let maps = names
            .iter()
            .map(|name| MapInfo::from_pin(self.maps().join(name)));
        maps.filter_map(|info| Some(info.ok()?.id())).max()
    }

    fn links(&self) -> PathBuf {
        self.root.join(LINKS)
    }

    fn programs(&self) -> PathBuf {
        self.generation.join("programs")
    }

    /// The maps that are pinned with the right name but another definition, with the difference.
    fn mismatched_maps(&self, limits: &Limits) -> Vec<(PathBuf, Error)> {
        let maps = spec::maps(limits).into_iter().filter_map(|map| {
            let path = self.map(map.name);
            if !path.exists() {
                return None;
            }
            let info = self.map_info(map.name);
            let error = info.and_then(|info| map.check(&info)).err()?;
            Some((path, error))
        });
        maps.collect()
    }

    /// Somebody else may have pinned a map there.
    fn remove_mismatched_maps(&self, limits: &Limits) -> Result<(), Error> {
        for (path, error) in self.mismatched_maps(limits) {
            warn!(
                error = chain(&error),
                "pinned map does not match its definition; replacing it with an empty one"
            );
            fs::remove_file(&path).map_err(FileError::of("remove", &path))?;
        }
        Ok(())
    }

    /// Pins the maps of the newest earlier generation that did not change.
    fn share_maps(&self, limits: &Limits) -> Result<(), Error> {
        let earlier = self.earlier()?;
        for map in spec::maps(limits) {
            let pin = self.map(map.name);
            if pin.exists() {
                continue;
            }
            let newest = earlier.iter().find(|pins| pins.map(map.name).exists());
            let Some(newest) = newest.filter(|pins| pins.has_same(&map)) else {
                continue;
            };
            fs::hard_link(newest.map(map.name), &pin).map_err(FileError::of("create", &pin))?;
        }
        Ok(())
    }

    /// Whether this generation has a map with the present definition and layout.
    fn has_same(&self, map: &MapSpec) -> bool {
        let info = self.map_info(map.name);
        self.has_layout_of(map) && info.is_ok_and(|info| map.check(&info).is_ok())
    }

    /// Whether the values of a map have the present layout in this generation.
    pub(super) fn has_layout_of(&self, map: &MapSpec) -> bool {
        self.version()
            .is_some_and(|version| map.has_layout_of(version))
    }
}

/// Whether the run directory has a bpffs of an agent.
pub fn is_mounted(run_dir: &Path) -> bool {
    is_bpffs(&run_dir.join(MOUNT))
}

/// Whether only a release before 0.7.0 has programs there. All releases have one [`abi::VERSION`], so the maps that 0.7.0 has added
/// tell them apart. An upgrade that has not ended may have left an older generation beside a later one.
pub fn is_outdated(run_dir: &Path) -> Result<bool, Error> {
    if !is_mounted(run_dir) {
        return Ok(false);
    }
    let mut finished = generations(&run_dir.join(MOUNT))?;
    finished.retain(|pins| pins.fingerprint().is_some());
    let has = |name| finished.iter().any(|pins| pins.map(name).exists());
    Ok(has(map::ENDPOINT) && !has(map::REPLY_PATH) && !has("DIRECT_STALL"))
}

/// Removes every pin of an agent, which detaches its programs where links hold them, and unmounts
/// the bpffs if an agent mounted it; returns how many pins there were.
pub(super) fn remove_all(run_dir: &Path) -> Result<usize, Error> {
    let root = run_dir.join(MOUNT);
    let mut count = 0;
    if is_bpffs(&root) {
        let names = names_in(&root).map_err(FileError::of("list", &root))?;
        // The kernel may have put files of its own there.
        for name in names
            .iter()
            .filter(|name| *name == LINKS || spec::version_in(name).is_some())
        {
            let path = root.join(name);
            count += files_below(&path).map_err(FileError::of("list", &path))?;
            fs::remove_dir_all(&path).map_err(FileError::of("remove", &path))?;
        }
    }
    let mark = run_dir.join(MOUNTED_BY_US);
    if mark.exists() {
        if is_bpffs(&root) {
            umount2(&root, MntFlags::MNT_DETACH)
                .map_err(|errno| FileError::of("unmount", &root)(errno.into()))?;
        }
        fs::remove_file(&mark).map_err(FileError::of("remove", &mark))?;
        if_exists(fs::remove_dir(&root)).map_err(FileError::of("remove", &root))?;
    }
    Ok(count)
}

fn ensure_mounted(run_dir: &Path, root: &Path) -> Result<(), Error> {
    if is_bpffs(root) {
        return Ok(());
    }
    fs::create_dir_all(root).map_err(FileError::of("create", root))?;
    let mark = run_dir.join(MOUNTED_BY_US);
    fs::write(&mark, "").map_err(FileError::of("write", &mark))?;
    let flags = MsFlags::MS_NOSUID | MsFlags::MS_NODEV | MsFlags::MS_NOEXEC;
    mount(Some("bpf"), root, Some("bpf"), flags, Some("mode=0700"))
        .map_err(|errno| FileError::of("mount bpffs on", root)(errno.into()))?;
    Ok(())
}

fn is_bpffs(path: &Path) -> bool {
    statfs(path).is_ok_and(|filesystem| filesystem.filesystem_type() == BPF_FS_MAGIC)
}

/// Every generation, of whatever version.
fn generations(root: &Path) -> Result<Vec<Pins>, Error> {
    let mut names = names_in(root).map_err(FileError::of("list", root))?;
    names.retain(|name| spec::version_in(name).is_some());
    let generations = names.iter().map(|name| Pins {
        root: root.to_owned(),
        generation: root.join(name),
    });
    Ok(generations.collect())
}

/// Removes the generations that an agent did not finish, unless there is no other one.
fn remove_unfinished(root: &Path) -> Result<(), Error> {
    let (finished, unfinished): (Vec<_>, Vec<_>) = generations(root)?
        .into_iter()
        .partition(|pins| pins.fingerprint().is_some());
    if finished.is_empty() {
        return Ok(());
    }
    unfinished.iter().try_for_each(Pins::remove)
}

fn names_in(directory: &Path) -> io::Result<Vec<std::ffi::OsString>> {
    fs::read_dir(directory)?
        .map(|entry| Ok(entry?.file_name()))
        .collect()
}

/// How many pins there are.
fn files_below(path: &Path) -> io::Result<usize> {
    let kind = fs::symlink_metadata(path)?.file_type();
    if !kind.is_dir() {
        return Ok(usize::from(!kind.is_symlink()));
    }
    let mut count = 0;
    for name in names_in(path)? {
        count += files_below(&path.join(name))?;
    }
    Ok(count)
}

fn link_name(hook: Hook) -> String {
    format!("{}-{}", super::program_name(hook.program), hook.ifindex)
}

fn parse_link_name(name: &OsStr) -> Option<Hook> {
    let (program, ifindex) = name.to_str()?.rsplit_once('-')?;
    Some(Hook {
        program: Program::all().find(|known| super::program_name(*known) == program)?,
        ifindex: ifindex.parse().ok()?,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn links_are_named_after_their_hooks() {
        let hook = Hook {
            program: Program::FromUnderlay,
            ifindex: 42,
        };

        assert_eq!(link_name(hook), "from_underlay-42");
        assert_eq!(parse_link_name(OsStr::new("from_underlay-42")), Some(hook));
        assert_eq!(parse_link_name(OsStr::new("from_underlay-")), None);
        assert_eq!(parse_link_name(OsStr::new("other-42")), None);
    }
}
