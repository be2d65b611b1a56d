//! Kills the command if `overlay run` itself is killed.
//!
//! A guard process reads a pipe from `overlay run`. If the pipe closes without [`DONE`], the parent was killed, and the
//! guard kills every process in the command's network namespace. That frees the namespace, and the agent removes its
//! endpoints.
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

/// The guard process's first argument.
pub(crate) const VERB: &str = "end-with-parent";

/// What the parent writes before it exits normally.
const DONE: &str = "done";

/// Delay between rounds of killing: processes need a moment to exit, and longer if they are blocked on a disk.
const PAUSE: Duration = Duration::from_millis(5);

/// The calling thread's network namespace, and that of a process.
const OWN: &str = "/proc/thread-self/ns/net";
const OF_PROCESS: &str = "ns/net";

/// The parent's handle to the guard process.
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
            // Keep terminal signals away from it.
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
        // If the guard was killed, continue without it.
        drop(sent);
    }

    /// Stops the guard without killing anything in the namespace.
    pub(super) fn dismiss(mut self) {
        let sent = writeln!(self.pipe, "{DONE}");
        drop(self.pipe);
        // The guard may have been killed.
        drop((sent, self.process.wait()));
    }
}

/// The guard process's main function.
pub(crate) fn main() -> ExitCode {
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
    (lines.next() != Some(DONE)).then_some(namespace)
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
