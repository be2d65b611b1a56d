//! The command's private /etc/hosts, /etc/resolv.conf and /etc/nsswitch.conf.

use std::{fs, io, net::IpAddr};

use anyhow::Context as _;

use super::etc::OwnFile;
use crate::resolver;

const HOSTS: &str = "hosts";
const RESOLV_CONF: &str = "resolv.conf";
const NSSWITCH: &str = "nsswitch.conf";

/// The command's own files; `lines` come first in its hosts, and `servers`, if there are any, answer instead of the
/// host's resolvers and of the host's name daemons.
pub(super) fn own_files(lines: &str, servers: &[IpAddr]) -> anyhow::Result<Vec<OwnFile>> {
    let hosts = [lines.as_bytes(), &of_host(HOSTS)?].concat();
    let mut files = vec![OwnFile::new(HOSTS, hosts)];
    let resolvers = of_host(RESOLV_CONF)?;
    if servers.is_empty() {
        files.push(OwnFile::new(RESOLV_CONF, resolvers));
        return Ok(files);
    }
    let resolvers = resolver::content(&String::from_utf8_lossy(&resolvers), servers);
    files.push(OwnFile::new(RESOLV_CONF, resolvers));
    let sources = sources(&String::from_utf8_lossy(&of_host(NSSWITCH)?));
    files.push(OwnFile::new(NSSWITCH, sources));
    Ok(files)
}

/// The host's file; empty if there is none.
fn of_host(name: &str) -> anyhow::Result<Vec<u8>> {
    match fs::read(format!("/etc/{name}")) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        read => read.with_context(|| format!("could not read /etc/{name}")),
    }
}

/// The host's nsswitch.conf where names of hosts come from files and DNS alone. Other sources, such as `resolve`, ask
/// daemons of the host, which do not know the command's networks.
fn sources(host: &str) -> String {
    let is_other = |line: &&str| {
        let database = line.split(':').next().unwrap_or_default();
        database.trim() != "hosts"
    };
    let lines = host.lines().filter(is_other).chain(["hosts: files dns"]);
    lines.flat_map(|line| [line, "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_are_found_by_files_and_dns_alone() {
        let host = "passwd: files systemd\nhosts:  mymachines resolve [!UNAVAIL=return] files dns\n# end\n";

        assert_eq!(
            sources(host),
            "passwd: files systemd\n# end\nhosts: files dns\n"
        );
        assert_eq!(sources(""), "hosts: files dns\n");
    }
}
