//! Advice on starting and stopping the agent and on reading its log, which depends on whether systemd runs it.

use std::{fs, path::Path};

use crate::DEFAULT_RUN_DIR;

const UNIT: &str = "overlay-agent.service";
/// Exists if systemd is the host's init system; see `sd_booted(3)`.
const BOOTED: &str = "run/systemd/system";
const UNIT_DIRECTORIES: [&str; 5] = [
    "etc/systemd/system",
    "run/systemd/system",
    "usr/local/lib/systemd/system",
    "usr/lib/systemd/system",
    "lib/systemd/system",
];

/// For messages of the agent itself.
pub fn restart_agent() -> &'static str {
    Launcher::of_this_process().restart()
}

/// For messages of the agent itself.
pub fn check_log() -> &'static str {
    Launcher::of_this_process().check_log()
}

/// For messages of other processes about the agent of this run directory.
pub fn stop_agent(run_dir: &Path) -> &'static str {
    Launcher::of_run_dir(run_dir).stop()
}

/// What starts and stops an agent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Launcher {
    Systemd,
    Other,
}

impl Launcher {
    /// For clients, which cannot ask an agent that is not running. The unit only serves the default run directory.
    pub(crate) fn of_run_dir(run_dir: &Path) -> Self {
        Self::on_host(Path::new("/"), run_dir)
    }

    fn of_this_process() -> Self {
        Self::of_cgroups(&fs::read_to_string("/proc/self/cgroup").unwrap_or_default())
    }

    fn on_host(root: &Path, run_dir: &Path) -> Self {
        // A masked unit is a link to /dev/null, which is not a regular file.
        let mut units = UNIT_DIRECTORIES
            .iter()
            .map(|directory| root.join(directory).join(UNIT));
        let is_installed = units
            .find(|unit| unit.exists())
            .is_some_and(|unit| unit.is_file());
        if run_dir == Path::new(DEFAULT_RUN_DIR) && root.join(BOOTED).is_dir() && is_installed {
            Self::Systemd
        } else {
            Self::Other
        }
    }

    fn of_cgroups(cgroups: &str) -> Self {
        if cgroups.lines().any(|line| Path::new(line).ends_with(UNIT)) {
            Self::Systemd
        } else {
            Self::Other
        }
    }

    pub(crate) fn start(self, run_dir: &Path) -> String {
        match self {
            Self::Systemd => format!(
                "start it with `systemctl start overlay-agent`; if that fails, run `overlay-agent --check`, and {}",
                self.check_log()
            ),
            Self::Other => format!(
                "start it with `overlay-agent --run-dir {}`, or use --run-dir to select a running agent",
                run_dir.display()
            ),
        }
    }

    fn stop(self) -> &'static str {
        match self {
            Self::Systemd => "run `systemctl stop overlay-agent`",
            Self::Other => "stop it",
        }
    }

    fn restart(self) -> &'static str {
        match self {
            Self::Systemd => "run `overlay-agent --check && systemctl restart overlay-agent`",
            Self::Other => "restart the agent",
        }
    }

    pub(crate) fn check_log(self) -> &'static str {
        match self {
            Self::Systemd => "check `journalctl -u overlay-agent`",
            Self::Other => "check the agent's log",
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn systemctl_is_advised_only_if_it_would_start_this_agent() {
        let root = tempfile::tempdir().unwrap();
        let root = root.path();
        let advice =
            |run_dir| Launcher::on_host(root, Path::new(run_dir)).start(Path::new(run_dir));
        let by_hand = "start it with `overlay-agent --run-dir /run/overlay`";
        let (packaged, local) = (
            root.join("usr/lib/systemd/system"),
            root.join("etc/systemd/system"),
        );
        fs::create_dir_all(&packaged).unwrap();
        fs::create_dir_all(&local).unwrap();

        fs::write(packaged.join(UNIT), "").unwrap();
        assert!(advice("/run/overlay").starts_with(by_hand), "no systemd");

        fs::create_dir_all(root.join(BOOTED)).unwrap();
        assert!(
            advice("/run/overlay").starts_with("start it with `systemctl start overlay-agent`")
        );
        assert!(
            advice("/run/other").starts_with("start it with `overlay-agent --run-dir /run/other`")
        );

        fs::remove_file(packaged.join(UNIT)).unwrap();
        assert!(advice("/run/overlay").starts_with(by_hand), "no unit");

        fs::write(packaged.join(UNIT), "").unwrap();
        symlink("/dev/null", local.join(UNIT)).unwrap();
        assert!(advice("/run/overlay").starts_with(by_hand), "masked");
    }

    #[test]
    fn the_agent_recognises_its_unit_by_its_cgroup() {
        for (cgroups, expected) in [
            (
                "0::/system.slice/overlay-agent.service\n",
                Launcher::Systemd,
            ),
            (
                "0::/user.slice/user-0.slice/session-1.scope\n",
                Launcher::Other,
            ),
            ("", Launcher::Other),
        ] {
            assert_eq!(Launcher::of_cgroups(cgroups), expected, "{cgroups}");
        }
    }
}
