//! Removes everything that an agent ever attached, pinned or mounted.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
};

use overlay_files::{FileError, if_exists};

use super::{Error, attach::clsact, pins};
use crate::control::{Hook, Program, TrafficControl};

/// The directory that records the qdiscs that were added.
pub(super) fn added_qdiscs(run_dir: &Path) -> PathBuf {
    run_dir.join("clsact")
}

/// Removes every pin of an agent, which detaches its programs where links hold them, and unmounts the
/// bpffs if an agent mounted it; returns how many pins there were.
pub fn remove_pins(run_dir: &Path) -> Result<usize, Error> {
    pins::remove_all(run_dir)
}

/// Removes our filters, and the qdiscs that were added for them unless others use them; returns how many filters
/// there were.
pub fn remove_filters(run_dir: &Path, traffic: &mut dyn TrafficControl) -> Result<usize, Error> {
    let mut count = 0;
    for ifindex in traffic.devices()? {
        for program in Program::OF_DEVICES {
            let hook = Hook { program, ifindex };
            count += clsact::ours(traffic, hook, &BTreeMap::new())?.len();
            clsact::detach(traffic, hook, &BTreeMap::new())?;
        }
    }
    let added_qdiscs = added_qdiscs(run_dir);
    for ifindex in clsact::qdisc_devices(&added_qdiscs)? {
        traffic.remove_unused_qdisc(ifindex)?;
    }
    if_exists(fs::remove_dir_all(&added_qdiscs)).map_err(FileError::of("remove", &added_qdiscs))?;
    Ok(count)
}
