//! /etc/netns/NAME/resolv.conf, which `ip netns exec NAME` shows as /etc/resolv.conf. It is written only if there is
//! no such file or the file is ours, and removed with the namespace's last endpoint. Files stay when the machine restarts,
//! and namespaces do not: so each says which agent has to remove it.

use std::{
    fs, io,
    os::unix::ffi::OsStrExt as _,
    path::{Path, PathBuf},
};

const FILES: &str = "/etc/netns";
const NAMED: [&str; 2] = ["/run/netns", "/var/run/netns"];

/// The first line of our files.
const MARK: &str =
    "# Written by overlay; removed when the last endpoint of this namespace is detached.\n";

/// The beginning of the second line, which names the agent by its run directory.
const AGENT: &str = "# Run directory of the agent: ";

/// Files without that line are those of an agent with this one.
const USUAL_RUN_DIR: &str = "/run/overlay";

/// The resolv.conf of a named network namespace.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub struct NetnsFile(PathBuf);

impl NetnsFile {
    /// The file for the namespace at this path, if the path is that of a named namespace.
    pub fn of(netns: &Path) -> Option<Self> {
        let name = netns.file_name()?;
        let mut named = NAMED.iter().map(Path::new);
        let is_named = named.any(|named| netns.parent() == Some(named));
        is_named.then(|| Self(Path::new(FILES).join(name).join("resolv.conf")))
    }

    /// All that were written for the agent with this run directory.
    pub fn all_of(run_dir: &Path) -> Vec<Self> {
        Self::all_below(Path::new(FILES), run_dir)
    }

    fn all_below(directory: &Path, run_dir: &Path) -> Vec<Self> {
        let names = fs::read_dir(directory).into_iter().flatten().flatten();
        let files = names.map(|name| Self(name.path().join("resolv.conf")));
        files.filter(|file| file.is_of(run_dir)).collect()
    }

    fn is_of(&self, run_dir: &Path) -> bool {
        let text = fs::read(&self.0).unwrap_or_default();
        let Some(rest) = text.strip_prefix(MARK.as_bytes()) else {
            return false;
        };
        let line = rest.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let agent = line.strip_prefix(AGENT.as_bytes());
        agent.unwrap_or(USUAL_RUN_DIR.as_bytes()) == run_dir.as_os_str().as_bytes()
    }

    /// Its path.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Writes the file, to be removed by the agent with this run directory; returns false if there is one that we did not
    /// write.
    pub fn put(&self, content: &str, run_dir: &Path) -> io::Result<bool> {
        if !self.is_ours()? {
            return Ok(false);
        }
        if let Some(directory) = self.0.parent() {
            fs::create_dir_all(directory)?;
        }
        let agent = [AGENT.as_bytes(), run_dir.as_os_str().as_bytes(), b"\n"].concat();
        let text = [MARK.as_bytes(), &agent, content.as_bytes()].concat();
        fs::write(&self.0, text)?;
        Ok(true)
    }

    /// Removes the file if we wrote it, and its directory if that is empty.
    pub fn take(&self) -> io::Result<()> {
        if !self.0.exists() || !self.is_ours()? {
            return Ok(());
        }
        fs::remove_file(&self.0)?;
        match self.0.parent().map_or(Ok(()), fs::remove_dir) {
            Err(error) if error.kind() != io::ErrorKind::DirectoryNotEmpty => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Whether the file is missing or we wrote it.
    fn is_ours(&self) -> io::Result<bool> {
        match fs::read(&self.0) {
            Ok(bytes) => Ok(bytes.starts_with(MARK.as_bytes())),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_named_namespace_has_a_file() {
        let file = |netns: &str| NetnsFile::of(Path::new(netns)).map(|file| file.0);

        let expected = Some(PathBuf::from("/etc/netns/box/resolv.conf"));
        assert_eq!(file("/run/netns/box"), expected);
        assert_eq!(file("/var/run/netns/box"), expected);
        assert_eq!(file("/proc/7/ns/net"), None);
        assert_eq!(file("/run/netns/deep/box"), None);
        assert_eq!(file("/run/netns/.."), None);
    }

    #[test]
    fn nothing_is_left_of_our_file() {
        let directory = tempfile::tempdir().unwrap();
        let file = NetnsFile(directory.path().join("box/resolv.conf"));

        let run_dir = Path::new("/run/overlay");
        assert!(file.put("nameserver 169.254.53.53\n", run_dir).unwrap());
        assert!(file.put("nameserver fd6f::53\n", run_dir).unwrap());
        let written = fs::read_to_string(file.path()).unwrap();
        assert!(written.ends_with("nameserver fd6f::53\n"));
        file.take().unwrap();

        assert!(!file.path().parent().unwrap().exists());
        file.take().unwrap();
    }

    #[test]
    fn other_files_and_their_directory_stay() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("box/resolv.conf");
        let file = NetnsFile(path.clone());
        fs::create_dir(path.parent().unwrap()).unwrap();
        fs::write(&path, "nameserver 192.0.2.53\n").unwrap();

        assert!(
            !file
                .put("nameserver 169.254.53.53\n", Path::new("/run/overlay"))
                .unwrap()
        );
        file.take().unwrap();
        assert_eq!(
            fs::read_to_string(&path).unwrap(),
            "nameserver 192.0.2.53\n"
        );

        fs::rename(&path, path.with_file_name("hosts")).unwrap();
        assert!(
            file.put("nameserver 169.254.53.53\n", Path::new("/run/overlay"))
                .unwrap()
        );
        file.take().unwrap();
        assert!(path.with_file_name("hosts").exists());
    }

    #[test]
    fn each_agent_finds_its_own_files() {
        let directory = tempfile::tempdir().unwrap();
        let file = |name: &str| NetnsFile(directory.path().join(name).join("resolv.conf"));
        let all_of = |run_dir: &str| NetnsFile::all_below(directory.path(), Path::new(run_dir));
        for (name, run_dir) in [("box", "/run/overlay"), ("cat", "/run/other")] {
            assert!(file(name).put("", Path::new(run_dir)).unwrap());
        }
        // As 0.1.0 (5d0eb7a) wrote them, and somebody else.
        for (name, text) in [("old", MARK), ("user", "nameserver 192.0.2.53\n")] {
            fs::create_dir(directory.path().join(name)).unwrap();
            fs::write(file(name).path(), text).unwrap();
        }

        let mut usual = all_of("/run/overlay");
        usual.sort();
        assert_eq!(usual, [file("box"), file("old")]);
        assert_eq!(all_of("/run/other"), [file("cat")]);
    }
}
