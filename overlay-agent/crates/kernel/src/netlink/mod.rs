//! The kernel's network configuration: links, addresses, routes, neighbours, traffic control,
//! namespaces and sysctls.
//!
//! Everything but the watchers is synchronous and meant for blocking threads: the kernel answers a request within the
//! system call that makes it. A [`Socket`] stays in the namespace in which it was opened, whatever thread uses it, so
//! one socket per namespace is enough:
//!
//! ```no_run
//! # use overlay_kernel::netlink::{Error, Namespace, Socket};
//! # fn example() -> Result<(), Error> {
//! let container = Namespace::open("/run/netns/container")?;
//! let mut inside = Socket::open_in(&container)?;
//! let eth0 = inside.link_by_name("eth0")?;
//! inside.add_address(eth0.ifindex, "10.1.0.5".parse().expect("an address"), 24)?;
//! inside.set_up(eth0.ifindex)
//! # }
//! ```
//!
//! Not here: what should exist, and loading and attaching programs.

mod address;
mod conntrack;
mod error;
mod features;
mod firewall;
mod interfaces;
mod link;
mod message;
mod name;
mod neighbour;
mod netns;
mod route;
mod rule;
mod sock_diag;
mod socket;
pub mod sysctl;
#[cfg(test)]
mod testing;
mod traffic_control;
mod veth;
mod vxlan;
mod watch;

pub(crate) use self::error::Failure;
pub use self::{
    address::InterfaceAddress,
    conntrack::{Connection, Conntrack, LABEL as CONNTRACK_LABEL, Receiver, Selection},
    error::{Error, if_found},
    features::{Feature, disable_feature, feature, takes_xdp_frames},
    firewall::{FirewallWatcher, ruleset_generation, table_names},
    interfaces::Interface,
    link::{Link, LinkFlags, LinkStatistics, OperationalState},
    name::check_name,
    neighbour::Neighbour,
    netns::{Namespace, with_host_files},
    route::{ListedRoute, Resolved, Route},
    sock_diag::{Conversation, SocketDiagnosis, Transport},
    socket::Socket,
    traffic_control::{BpfFilter, Direction, Discipline},
    veth::VethPair,
    vxlan::{VxlanDevice, VxlanSettings},
    watch::{Change, LinkState, Watcher},
};
