//! Ends the command when `overlay run` is killed and cannot do so itself.
//!
//! A second process of `overlay` waits at a pipe from the first. When the pipe closes without a word of farewell, the
//! first process was killed, and the second one kills everything in the command's network namespace. So nothing keeps the
//! namespace, and the agent removes its endpoints.
//!
//! A parent-death signal would only reach the command itself, and not if that has file capabilities.

use std::{
    fs,
    io::{self, Read as _, Write as _},
    os::unix::{fs::MetadataExt as _, process::CommandExt as _},
    path::Path,
    process::{Child, ChildStdin, Command, ExitCode, Stdio},
    thread,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};

/// The first argument of the second process.
pub(crate) const VERB: &str = "end-with-parent";

/// What the first process writes before it ends by itself.
const FAREWELL: &str = "done";

/// Killed processes need a moment; one that waits for a disk may need longer.
const PAUSE: Duration = Duration::from_millis(5);

/// The calling thread's network namespace, and that of a process.
const OWN: &str = "/proc/thread-self/ns/net";
const OF_PROCESS: &str = "ns/net";

/// The second process.
#[derive(Debug)]
pub(super) struct Guard {
    process: Child,
    pipe: ChildStdin,
}

impl Guard {
    /// Starts it, before there is anything to kill.
    pub(super) fn start() -> io::Result<Self> {
        let mut process = Command::new("/proc/self/exe")
            .arg0("overlay")
            .arg(VERB)
            .current_dir("/")
            // Signals from the terminal are not for it.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null())
            .spawn()?;
        let pipe = process.stdin.take();
        let pipe = pipe.ok_or_else(|| io::Error::other("BUG: no pipe"))?;
        Ok(Self { process, pipe })
    }

    /// From now on, everything in the calling thread's network namespace ends with this process.
    pub(super) fn protect(&mut self) {
        let sent = namespace(Path::new(OWN))
            .and_then(|(device, inode)| writeln!(self.pipe, "{device} {inode}"));
        // If somebody killed the second process, the first one works without it.
        drop(sent);
    }

    /// Ends the second process; what is left in the namespace stays.
    pub(super) fn dismiss(mut self) {
        let sent = writeln!(self.pipe, "{FAREWELL}");
        drop(self.pipe);
        // If it was killed, there is nothing to tell.
        drop((sent, self.process.wait()));
    }
}

/// What the second process does.
pub(crate) fn keep_watch() -> ExitCode {
    let mut report = String::new();
    let own = namespace(Path::new(OWN));
    let (Ok(_), Ok(own)) = (io::stdin().read_to_string(&mut report), own) else {
        return ExitCode::FAILURE;
    };
    if let Some(left) = left_behind(&report).filter(|left| *left != own) {
        while kill_all(left) {
            thread::sleep(PAUSE);
        }
    }
    ExitCode::SUCCESS
}

/// The namespace that a process has reported, if the process was killed.
fn left_behind(report: &str) -> Option<(u64, u64)> {
    let mut lines = report.lines();
    let (device, inode) = lines.next()?.split_once(' ')?;
    let namespace = (device.parse().ok()?, inode.parse().ok()?);
    (lines.next() != Some(FAREWELL)).then_some(namespace)
}

/// Kills every process in a network namespace; whether there was one.
fn kill_all(left: (u64, u64)) -> bool {
    let processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    let mut is_any = false;
    for process in processes {
        let id = process
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok());
        let found = namespace(&process.path().join(OF_PROCESS));
        if let Some(id) = id
            && found.is_ok_and(|found| found == left)
        {
            is_any |= kill(Pid::from_raw(id), Signal::SIGKILL).is_ok();
        }
    }
    is_any
}

/// Device and inode of a namespace's file.
fn namespace(path: &Path) -> io::Result<(u64, u64)> {
    let found = fs::metadata(path)?;
    Ok((found.dev(), found.ino()))
}

#[cfg(test)]
mod tests {
    use super::left_behind;

    #[test]
    fn only_what_a_killed_process_leaves_is_ended() {
        assert_eq!(left_behind("4 4026532000\n"), Some((4, 4_026_532_000)));
        assert_eq!(left_behind("4 4026532000\ndone\n"), None);
        for report in ["", "done\n", "4\n", "x y\n"] {
            assert_eq!(left_behind(report), None, "{report:?}");
        }
    }
}
