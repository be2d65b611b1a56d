//! Keeps published port ranges out of the kernel's ephemeral ports (32768 to 60999 by default).
//!
//! If an outgoing connection of the host used such a port, its replies would be mistaken for client traffic. Single
//! ports are reserved with sockets, ranges with the sysctl `ip_local_reserved_ports`. A file in the run directory
//! records which entries the agent added, so that the host's own entries are preserved.

use std::{
    collections::BTreeSet,
    fs, io,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use overlay_files::if_exists;
use overlay_model::chain;
use tracing::warn;

/// Ports that are never assigned automatically, in the calling thread's namespace.
const RESERVED: &str = "/proc/sys/net/ipv4/ip_local_reserved_ports";

/// The file in the run directory that lists the agent's entries.
const FILE: &str = "reserved-ports";

#[derive(Debug)]
pub(super) struct LocalPorts {
    file: PathBuf,
    /// The ports last reserved by this agent.
    own: Option<BTreeSet<u16>>,
}

impl LocalPorts {
    pub(super) fn new(run_dir: &Path) -> Self {
        Self {
            file: run_dir.join(FILE),
            own: None,
        }
    }

    /// Reserves the ephemeral ports in these ranges, and releases all others that the agent reserved.
    pub(super) fn reserve(&mut self, ranges: impl Iterator<Item = RangeInclusive<u16>>) {
        let (first, last) = local_ports();
        let wanted: BTreeSet<u16> = ranges
            .flat_map(|range| first.max(*range.start())..=last.min(*range.end()))
            .collect();
        if self.own.as_ref() == Some(&wanted) {
            return;
        }
        match self.replace(&wanted) {
            Ok(()) => self.own = Some(wanted),
            Err(error) => {
                warn!(
                    error = chain(&error),
                    "could not reserve published port ranges, so the host may use them for outgoing connections; \
                     reserve them with `sysctl net.ipv4.ip_local_reserved_ports`"
                );
            }
        }
    }

    fn replace(&self, wanted: &BTreeSet<u16>) -> io::Result<()> {
        let own = if_exists(fs::read_to_string(&self.file))?;
        if own.is_none() && wanted.is_empty() {
            return Ok(());
        }
        let present = parse(&fs::read_to_string(RESERVED)?);
        let own = parse(&own.unwrap_or_default());
        let hosts: BTreeSet<u16> = present.difference(&own).copied().collect();
        let new: BTreeSet<u16> = wanted.difference(&hosts).copied().collect();
        // Record the superset first: if the agent exits in between, the next one releases the excess.
        fs::write(&self.file, text(&own.union(&new).copied().collect()))?;
        fs::write(RESERVED, text(&hosts.union(&new).copied().collect()))?;
        if new.is_empty() {
            fs::remove_file(&self.file)
        } else {
            fs::write(&self.file, text(&new))
        }
    }
}

/// Reads the kernel's list, like `8080,9000-9010`.
fn parse(text: &str) -> BTreeSet<u16> {
    let ranges = text.trim().split(',').filter_map(|range| {
        let (first, last) = range.split_once('-').unwrap_or((range, range));
        Some(first.parse::<u16>().ok()?..=last.parse().ok()?)
    });
    ranges.flatten().collect()
}

fn text(ports: &BTreeSet<u16>) -> String {
    let mut ranges: Vec<RangeInclusive<u16>> = Vec::new();
    for port in ports {
        match ranges.last_mut() {
            Some(range) if range.end().checked_add(1) == Some(*port) => {
                *range = *range.start()..=*port;
            }
            Some(_) | None => ranges.push(*port..=*port),
        }
    }
    let ranges = ranges
        .iter()
        .map(|range| format!("{}-{}", range.start(), range.end()));
    ranges.collect::<Vec<_>>().join(",") + "\n"
}

const LOCAL_PORTS: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// The kernel's default.
const DEFAULT_LOCAL_PORTS: (u16, u16) = (32_768, 60_999);

/// The ephemeral port range of this namespace. The kernel also picks VXLAN source ports from it.
pub(crate) fn local_ports() -> (u16, u16) {
    let text = fs::read_to_string(LOCAL_PORTS).unwrap_or_default();
    let mut numbers = text.split_whitespace().map(str::parse);
    match (numbers.next(), numbers.next()) {
        (Some(Ok(first)), Some(Ok(last))) if first <= last => (first, last),
        _ => DEFAULT_LOCAL_PORTS,
    }
}

#[cfg(test)]
mod tests {
    use overlay_kernel::netlink::Namespace;

    use super::*;

    #[test]
    fn the_kernels_list_is_read_and_written() {
        assert_eq!(parse("\n"), BTreeSet::new());
        assert_eq!(text(&parse("8080,9000-9002\n")), "8080-8080,9000-9002\n");
        assert_eq!(text(&BTreeSet::new()), "\n");
        assert_eq!(parse("65535"), BTreeSet::from([65_535]));
    }

    #[test]
    #[ignore = "needs root"]
    fn the_host_keeps_the_ports_that_it_reserved_itself() {
        let run_dir = tempfile::tempdir().unwrap();
        let namespace = Namespace::create().expect("creating a network namespace requires root");
        let reserved = || fs::read_to_string(RESERVED).unwrap();

        let inside = || {
            fs::write(RESERVED, "8080,40000-40001\n").unwrap();
            let mut ports = LocalPorts::new(run_dir.path());
            ports.reserve([10_000..=20_000, 40_001..=50_000].into_iter());
            let with_range = reserved();
            // The next agent.
            let mut ports = LocalPorts::new(run_dir.path());
            ports.reserve(std::iter::empty());
            [with_range, reserved()]
        };
        let [with_range, without] = namespace.run(inside).unwrap();

        assert_eq!(with_range, "8080,40000-50000\n");
        assert_eq!(without, "8080,40000-40001\n");
        assert!(!run_dir.path().join(FILE).exists());
    }
}
