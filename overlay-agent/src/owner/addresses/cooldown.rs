//! Recently freed addresses. Clients may still send to them, so they are reassigned last.
//!
//! They are saved for the next agent in a file with one line per freed address: `VNI ADDRESS UNIX_SECONDS`. A damaged
//! or lost line only shortens a cooldown.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{File, OpenOptions},
    io::{self, Write as _},
    path::{Path, PathBuf},
};

use overlay_cluster::state::policy;
use overlay_model::{OverlayAddress, chain};
use tracing::warn;

use crate::clock::unix_time;

/// The maximum number of addresses; the oldest are dropped first.
const MAX_ADDRESSES: usize = 1 << 16;

/// The file is compacted when it exceeds this many lines per address.
const LINES_PER_ADDRESS: usize = 4;

/// The addresses, each with the Unix time in seconds at which it was freed.
#[derive(Debug, Default)]
pub(crate) struct Cooldown {
    since: BTreeMap<OverlayAddress, u64>,
    by_age: BTreeSet<(u64, OverlayAddress)>,
    log: Option<Log>,
}

/// The file, as long as it can be written.
#[derive(Debug)]
struct Log {
    path: PathBuf,
    file: File,
    lines: usize,
}

impl Cooldown {
    /// Loads the addresses saved by a previous agent.
    pub(crate) fn open(path: &Path) -> Self {
        let mut cooldown = Self::default();
        match overlay_files::read(path) {
            Ok(text) => {
                let text = text.unwrap_or_default();
                let lines = text.split(|byte| *byte == b'\n');
                for (place, since) in lines.filter_map(read) {
                    cooldown.insert(place, since);
                }
            }
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not load the list of recently freed addresses; they may be reassigned early"
                );
            }
        }
        cooldown.rewrite(path);
        cooldown
    }

    /// Starts the cooldown of these addresses.
    pub(crate) fn begin(&mut self, places: impl IntoIterator<Item = OverlayAddress>) {
        let now = now();
        let mut lines = String::new();
        let mut count = 0;
        for place in places {
            self.insert(place, now);
            write(&mut lines, place, now);
            count += 1;
        }
        let Some(log) = &mut self.log else {
            return;
        };
        log.lines += count;
        if let Err(error) = log.file.write_all(lines.as_bytes()) {
            warn!(
                error = chain(&error),
                file = %log.path.display(),
                "could not save the list of recently freed addresses; they may be reassigned early after a restart"
            );
            self.log = None;
        } else if log.lines
            > LINES_PER_ADDRESS * self.since.len().max(MAX_ADDRESSES / LINES_PER_ADDRESS)
        {
            let path = log.path.clone();
            self.rewrite(&path);
        }
    }

    /// When an address was freed, if it is still in cooldown at `now`.
    pub(crate) fn since(&self, place: OverlayAddress, now: u64) -> Option<u64> {
        let since = self.since.get(&place).copied();
        since.filter(|since| since.abs_diff(now) < policy::COOLDOWN)
    }

    fn insert(&mut self, place: OverlayAddress, since: u64) {
        if let Some(before) = self.since.insert(place, since) {
            self.by_age.remove(&(before, place));
        }
        self.by_age.insert((since, place));
        while let Some((oldest, place)) = self.by_age.first().copied()
            && (self.since.len() > MAX_ADDRESSES
                || oldest.saturating_add(policy::COOLDOWN) <= since)
        {
            self.by_age.pop_first();
            self.since.remove(&place);
        }
    }

    /// Compacts the file and reopens it for appending.
    fn rewrite(&mut self, path: &Path) {
        let mut lines = String::new();
        for (place, since) in &self.since {
            write(&mut lines, *place, *since);
        }
        let replace = || {
            overlay_files::replace(path, &path.with_extension("new"), lines.as_bytes())
                .map_err(io::Error::other)?;
            OpenOptions::new().append(true).open(path)
        };
        let lines = self.since.len();
        self.log = match replace() {
            Ok(file) => Some(Log {
                path: path.to_owned(),
                file,
                lines,
            }),
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not save the list of recently freed addresses; they may be reassigned early after a \
                     restart"
                );
                None
            }
        };
    }
}

/// Unix time in seconds.
pub(crate) fn now() -> u64 {
    unix_time().as_secs()
}

fn write(lines: &mut String, place: OverlayAddress, since: u64) {
    let OverlayAddress { vni, address } = place;
    let line = format!("{} {address} {since}\n", u32::from(vni));
    lines.push_str(&line);
}

fn read(line: &[u8]) -> Option<(OverlayAddress, u64)> {
    let mut fields = str::from_utf8(line).ok()?.split(' ');
    let vni: u32 = fields.next()?.parse().ok()?;
    let place = OverlayAddress {
        vni: vni.try_into().ok()?,
        address: fields.next()?.parse().ok()?,
    };
    // If the clock was set back, the cooldown starts again.
    let since: u64 = fields.next()?.parse().ok()?;
    fields.next().is_none().then(|| (place, since.min(now())))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::testing::blue;

    fn place(last: u8) -> OverlayAddress {
        OverlayAddress {
            vni: blue(),
            address: [10, 1, 0, last].into(),
        }
    }

    #[test]
    fn the_cooldown_survives_a_restart() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("resting");
        let mut cooldown = Cooldown::open(&path);
        cooldown.begin([place(1), place(2)]);
        cooldown.begin([place(1)]);
        drop(cooldown);
        let mut text = fs::read_to_string(&path).unwrap();
        assert_eq!(text.lines().count(), 3);
        text.push_str(
            "4096 10.1.0.9 5\n4096 10.1.0.3\nnonsense\n4096 10.1.0.4 99999999999\n4096 10.1",
        );
        fs::write(&path, text).unwrap();

        let cooldown = Cooldown::open(&path);

        let later = now() + policy::COOLDOWN - 5;
        for (last, in_cooldown) in [(1, true), (2, true), (3, false), (4, true), (9, false)] {
            assert_eq!(
                cooldown.since(place(last), later).is_some(),
                in_cooldown,
                "{last}"
            );
        }
        assert_eq!(cooldown.since(place(1), later + 10), None);
        assert_eq!(fs::read_to_string(&path).unwrap().lines().count(), 3);
    }

    #[test]
    fn the_cooldown_works_without_a_file() {
        let mut cooldown = Cooldown::open(Path::new("/proc/none/resting"));

        cooldown.begin([place(1)]);

        assert!(cooldown.since(place(1), now()).is_some());
    }
}
