//! The managed plugin that links its socket to the agent's. Docker can only call through that link, so the link is there before
//! the first call, whatever files the agent has.

use std::{fs, io, path::Path};

/// Has a directory for each running plugin, wherever Docker's data is.
const PLUGINS: &str = "/run/docker/plugins";

/// Whether a running plugin leads Docker to this socket.
pub fn leads_to(socket: &Path) -> io::Result<bool> {
    is_in(PLUGINS.as_ref(), socket)
}

fn is_in(plugins: &Path, socket: &Path) -> io::Result<bool> {
    let plugins = match fs::read_dir(plugins) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(false),
        listed => listed?,
    };
    let real = |path: &Path| fs::canonicalize(path).unwrap_or_else(|_| path.to_owned());
    for plugin in plugins {
        let target = fs::read_link(plugin?.path().join("overlay.sock"));
        if target.is_ok_and(|target| real(&target) == real(socket)) {
            return Ok(true);
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn only_a_link_to_this_socket_counts() {
        let directory = tempfile::tempdir().unwrap();
        let plugins = directory.path().join("plugins");
        let socket = plugins.join("driver.sock");
        assert!(!is_in(&plugins, &socket).unwrap());
        for plugin in ["other", "ours"] {
            fs::create_dir_all(plugins.join(plugin)).unwrap();
        }
        fs::write(&socket, "").unwrap();
        symlink("/elsewhere", plugins.join("other/overlay.sock")).unwrap();
        assert!(!is_in(&plugins, &socket).unwrap());

        symlink(&socket, plugins.join("ours/overlay.sock")).unwrap();

        assert!(is_in(&plugins, &socket).unwrap());
    }
}
