//! Finds the process or device that uses a port.

use std::{
    cell::OnceCell,
    collections::BTreeMap,
    fmt, fs,
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use overlay_kernel::netlink::{Error, Socket};
use overlay_model::Protocol;

use super::socket_lists;

/// TCP state `TIME_WAIT`: the remains of a closed connection, without a socket.
const TIME_WAIT: &str = "06";

/// The user of a port of this namespace.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) enum PortHolder {
    Device {
        name: String,
    },
    Process {
        /// The PID and name of the socket's process, if it is visible.
        process: Option<(u32, String)>,
    },
}

impl fmt::Display for PortHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Device { name } => write!(f, "vxlan device {name}"),
            Self::Process {
                process: Some((pid, name)),
            } => write!(f, "process {pid} ({name})"),
            Self::Process { process: None } => {
                f.write_str("a kernel socket or a process that is not visible to the agent")
            }
        }
    }
}

/// Finds the vxlan device (other than `except`) or else the process that uses a UDP port.
pub(super) fn holder(
    socket: &mut Socket,
    port: u16,
    except: &str,
) -> Result<Option<PortHolder>, Error> {
    let links = socket.links_named(|name| !super::is_end(name, super::HOST_PREFIX))?;
    let has_port = |settings: &overlay_kernel::netlink::VxlanSettings| settings.port == port;
    let device = links
        .into_iter()
        .filter(|link| link.name != except && link.is_up())
        .find(|link| link.vxlan.as_ref().is_some_and(has_port));
    if let Some(device) = device {
        return Ok(Some(PortHolder::Device { name: device.name }));
    }
    // A socket of the kernel, such as our own device's, has no inode.
    let users = PortUsers::read(Protocol::Udp).inodes(port);
    Ok((!users.is_empty()).then(|| PortHolder::Process {
        process: process_with(&users),
    }))
}

/// The socket inodes of one protocol in the calling thread's namespace, by port, for any address. Reading them is slow
/// on a busy host.
#[derive(Debug, Default)]
pub(super) struct PortUsers(BTreeMap<u16, Vec<u64>>);

impl PortUsers {
    pub(super) fn read(protocol: Protocol) -> Self {
        let mut users: BTreeMap<u16, Vec<u64>> = BTreeMap::new();
        for socket in sockets(protocol) {
            users
                .entry(socket.address.port())
                .or_default()
                .push(socket.inode);
        }
        Self(users)
    }

    /// The ports of a range that have sockets.
    pub(super) fn ports_in(&self, range: RangeInclusive<u16>) -> impl Iterator<Item = u16> {
        self.0.range(range).map(|(port, _)| *port)
    }

    /// The user of a port that is in use, with its process if `names_process` is set. `None` if only closed connections
    /// are left. Rereads the tables if they did not list the port.
    pub(super) fn holder(
        &self,
        protocol: Protocol,
        port: u16,
        names_process: bool,
    ) -> Option<PortHolder> {
        let find = |users: &Self| users.0.contains_key(&port).then(|| users.inodes(port));
        let inodes = match protocol {
            Protocol::Sctp => Vec::new(),
            Protocol::Tcp | Protocol::Udp => find(self).or_else(|| find(&Self::read(protocol)))?,
        };
        let is_named = names_process && !inodes.is_empty();
        Some(PortHolder::Process {
            process: is_named.then(|| process_with(&inodes)).flatten(),
        })
    }

    /// A process other than this one that uses a port.
    pub(super) fn other_holder(protocol: Protocol, port: u16) -> Option<PortHolder> {
        let own: Vec<PathBuf> = descriptors(Path::new("/proc/self")).collect();
        let mut inodes = Self::read(protocol).inodes(port);
        inodes.retain(|inode| !own.contains(&link_of(*inode)));
        (!inodes.is_empty()).then(|| PortHolder::Process {
            process: process_with(&inodes),
        })
    }

    /// The sockets of processes at a port.
    fn inodes(&self, port: u16) -> Vec<u64> {
        let inodes = self.0.get(&port).into_iter().flatten();
        inodes.copied().filter(|inode| *inode != 0).collect()
    }
}

/// The kernel's socket tables for a protocol. SCTP's table has a different format.
fn files(protocol: Protocol) -> &'static [&'static str] {
    match protocol {
        Protocol::Tcp => &["tcp", "tcp6"],
        Protocol::Udp => &["udp", "udp6"],
        Protocol::Sctp => &[],
    }
}

/// A line of the kernel's tables.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(crate) struct BoundSocket {
    pub(crate) address: SocketAddr,
    pub(crate) inode: u64,
    has_peer: bool,
}

fn sockets(protocol: Protocol) -> impl Iterator<Item = BoundSocket> {
    files(protocol).iter().flat_map(|file| {
        let list = socket_lists::read(file);
        let open = socket_lists::sockets(&list).filter(|it| it.state != TIME_WAIT);
        let bound = open.map(|it| BoundSocket {
            address: it.local,
            inode: it.inode,
            has_peer: it.peer.port() != 0,
        });
        bound.collect::<Vec<_>>()
    })
}

/// The sockets that wait for clients, in the calling thread's namespace.
pub(crate) fn listeners(protocol: Protocol) -> Vec<BoundSocket> {
    sockets(protocol).filter(|it| !it.has_peer).collect()
}

/// The [`listeners`] of each protocol, read at most once. The kernel's tables have a line for every connection.
#[derive(Debug, Default)]
pub(crate) struct Listeners {
    tcp: OnceCell<Vec<BoundSocket>>,
    udp: OnceCell<Vec<BoundSocket>>,
}

impl Listeners {
    pub(crate) fn of(&self, protocol: Protocol) -> &[BoundSocket] {
        match protocol {
            Protocol::Tcp => self.tcp.get_or_init(|| listeners(protocol)),
            Protocol::Udp => self.udp.get_or_init(|| listeners(protocol)),
            Protocol::Sctp => &[],
        }
    }
}

/// What a descriptor of a socket links to.
fn link_of(inode: u64) -> PathBuf {
    format!("socket:[{inode}]").into()
}

/// What the descriptors of a process link to; nothing if it has ended.
fn descriptors(process: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    let entries = fs::read_dir(process.join("fd"))
        .into_iter()
        .flatten()
        .flatten();
    entries.filter_map(|entry| fs::read_link(entry.path()).ok())
}

fn process_with(inodes: &[u64]) -> Option<(u32, String)> {
    owners(inodes).next().map(|(_, process)| process)
}

/// Each of these sockets that a visible process has, with the PID and the name of the first one.
pub(crate) fn owners(inodes: &[u64]) -> impl Iterator<Item = (u64, (u32, String))> {
    let mut sought: BTreeMap<PathBuf, u64> = inodes.iter().map(|it| (link_of(*it), *it)).collect();
    let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
    let processes =
        entries.filter_map(|it| Some((it.file_name().to_str()?.parse().ok()?, it.path())));
    let found = processes.map_while(move |(pid, path): (u32, PathBuf)| {
        (!sought.is_empty()).then(|| {
            let name = || fs::read_to_string(path.join("comm")).unwrap_or_default();
            let own = descriptors(&path).filter_map(|link| sought.remove(&link));
            own.map(|inode| (inode, (pid, name().trim_end().to_owned())))
                .collect::<Vec<_>>()
        })
    });
    found.flatten()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tables_are_read_again_only_for_a_port_that_they_did_not_have() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();
        let holder = |users: &PortUsers| users.holder(Protocol::Udp, port, false);
        let users = PortUsers::read(Protocol::Udp);

        assert!(holder(&PortUsers::default()).is_some());
        drop(socket);
        assert!(holder(&users).is_some());
    }

    #[test]
    fn an_own_socket_is_found_with_its_process() {
        let socket = std::net::UdpSocket::bind("127.0.0.1:0").unwrap();
        let port = socket.local_addr().unwrap().port();

        let inodes = PortUsers::read(Protocol::Udp).inodes(port);

        let (pid, _) = process_with(&inodes).unwrap();
        assert_eq!(pid, std::process::id());
    }
}
