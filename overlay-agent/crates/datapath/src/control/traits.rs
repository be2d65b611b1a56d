//! What the reconciler needs from the outside world, as traits that list only the calls it makes.
//!
//! `datapath` and the agent's netlink adapters implement them for the kernel, `fake` in memory.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error as StdError,
    fmt,
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_model::{MacAddress, PortKey, UnderlayRoute};

use super::{Action, Key, Repair, Row, Table};

/// A program that is attached somewhere.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub enum Program {
    /// Ingress of the host end of an endpoint's interface pair.
    FromContainer,
    /// Ingress of an underlay device.
    FromUnderlay,
    /// Ingress of the collect-metadata vxlan device.
    FromTunnel,
    /// Egress of the gateway's near end.
    FromHost,
    /// Ingress of the host end of the pair to the DNS server's namespace.
    FromDns,
    /// Egress of an Ethernet device of the host.
    ToUnderlay,
    /// Ingress of a device without Ethernet headers, such as a VPN's.
    FromLayer3,
    /// Egress of the host end of an endpoint that has a policy.
    ToContainer,
    /// Ingress of a container's port of `docker_gwbridge`.
    FromBridged,
    /// Egress of the same.
    ToBridged,
    /// Receipt by the driver of the underlay device, before the kernel makes a packet of it.
    XdpUnderlay,
    /// A system call of sockets, at the root of the cgroups.
    Socket(SocketCall),
}

/// Which packets of a device a program sees.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub enum Direction {
    /// Those that it receives.
    Ingress,
    /// Those that it sends.
    Egress,
}

impl Program {
    /// Every TC program of devices.
    pub const OF_DEVICES: [Self; 10] = [
        Self::FromContainer,
        Self::FromUnderlay,
        Self::FromTunnel,
        Self::FromHost,
        Self::FromDns,
        Self::ToUnderlay,
        Self::FromLayer3,
        Self::ToContainer,
        Self::FromBridged,
        Self::ToBridged,
    ];

    pub fn all() -> impl Iterator<Item = Self> {
        let sockets = SocketCall::ALL.into_iter().map(Self::Socket);
        let others = sockets.chain([Self::XdpUnderlay]);
        Self::OF_DEVICES.into_iter().chain(others)
    }

    /// Which packets it sees; a socket program sees what is sent.
    pub fn direction(self) -> Direction {
        match self {
            Self::FromContainer
            | Self::FromUnderlay
            | Self::FromTunnel
            | Self::FromLayer3
            | Self::FromDns
            | Self::FromBridged
            | Self::XdpUnderlay => Direction::Ingress,
            Self::FromHost
            | Self::ToUnderlay
            | Self::ToContainer
            | Self::ToBridged
            | Self::Socket(_) => Direction::Egress,
        }
    }
}

/// System calls of sockets whose addresses are translated or checked.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub enum SocketCall {
    /// `connect` to IPv4 addresses.
    Connect4,
    /// `connect` to IPv6 addresses.
    Connect6,
    /// `sendmsg` to IPv4 addresses.
    Sendmsg4,
    /// `sendmsg` to IPv6 addresses.
    Sendmsg6,
    /// `recvmsg` from IPv4 addresses.
    Recvmsg4,
    /// `recvmsg` from IPv6 addresses.
    Recvmsg6,
    /// `getpeername` of IPv4 sockets.
    Getpeername4,
    /// `getpeername` of IPv6 sockets.
    Getpeername6,
    /// `bind` of IPv4 sockets.
    Bind4,
    /// `bind` of IPv6 sockets.
    Bind6,
    /// The last `close` of a socket.
    Close,
}

impl SocketCall {
    /// Every call. Those that return the original address come first: no process may see a task's address because the
    /// other half is not attached yet.
    pub const ALL: [Self; 11] = [
        Self::Close,
        Self::Getpeername4,
        Self::Getpeername6,
        Self::Recvmsg4,
        Self::Recvmsg6,
        Self::Connect4,
        Self::Connect6,
        Self::Sendmsg4,
        Self::Sendmsg6,
        Self::Bind4,
        Self::Bind6,
    ];
}

/// A program on a device, or at the root cgroup.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Hash)]
pub struct Hook {
    pub program: Program,
    /// The device's index in the agent's namespace; 0 at the root cgroup.
    pub ifindex: u32,
}

impl Hook {
    /// A program at the root cgroup.
    pub fn of_sockets(call: SocketCall) -> Self {
        Self {
            program: Program::Socket(call),
            ifindex: 0,
        }
    }

    /// Where it is, in words.
    pub fn location(&self) -> String {
        match self.program {
            Program::Socket(_) => "the root cgroup".to_owned(),
            Program::FromContainer
            | Program::FromUnderlay
            | Program::FromTunnel
            | Program::FromHost
            | Program::FromDns
            | Program::ToUnderlay
            | Program::FromLayer3
            | Program::ToContainer
            | Program::FromBridged
            | Program::ToBridged
            | Program::XdpUnderlay => format!("interface {}", self.ifindex),
        }
    }
}

/// The error type of the traits in this module.
#[derive(Debug, thiserror::Error)]
#[error("could not {operation} {object}{}", .kind.remedy())]
pub struct OperationError {
    /// What was attempted, as a verb phrase.
    pub operation: &'static str,
    /// What it was attempted on.
    pub object: String,
    /// What the caller can do about it.
    pub kind: OperationErrorKind,
    #[source]
    pub source: Box<dyn StdError + Send + Sync>,
}

/// Failures that call for different reactions.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum OperationErrorKind {
    /// The device or namespace is gone.
    Gone,
    /// A table is full.
    Full,
    /// Another process has it.
    Taken,
    /// The host does not have the address.
    NoAddress,
    Other,
}

impl OperationErrorKind {
    fn remedy(self) -> &'static str {
        match self {
            Self::Full => "; increase this table's size in datapath.limits and restart the agent",
            Self::Gone | Self::Taken | Self::NoAddress | Self::Other => "",
        }
    }
}

impl OperationError {
    /// A failure of `operation` on `object`.
    pub fn new(
        operation: &'static str,
        object: impl fmt::Display,
        kind: OperationErrorKind,
        source: impl Into<Box<dyn StdError + Send + Sync>>,
    ) -> Self {
        Self {
            operation,
            object: object.to_string(),
            kind,
            source: source.into(),
        }
    }
}

/// Reading the data plane back.
pub trait Inspect {
    fn get(&self, key: &Key) -> Result<Option<Row>, OperationError>;

    /// Every entry of a table, in no particular order. Entries that are written meanwhile may be missed or seen
    /// twice. Returns how many entries are invalid: no agent wrote them, and they have no [`Key`].
    fn rows(&self, table: Table, visit: &mut dyn FnMut(Row)) -> Result<u64, OperationError>;

    /// Whether the current version of the program runs there.
    fn is_attached(&self, hook: Hook) -> Result<bool, OperationError>;
}

/// Writing the data plane.
pub trait Datapath: Inspect {
    fn put(&mut self, row: &Row) -> Result<(), OperationError>;

    /// Removes one entry; it is no error if there is none.
    fn remove(&mut self, key: &Key) -> Result<(), OperationError>;

    /// Removes every invalid entry of a table; returns how many there were.
    fn purge(&mut self, table: Table) -> Result<u64, OperationError>;

    /// Attaches a program, or replaces an older version of it atomically.
    fn attach(&mut self, hook: Hook) -> Result<(), OperationError>;

    /// Detaches a program; it is no error if it or its device is gone.
    fn detach(&mut self, hook: Hook) -> Result<(), OperationError>;

    /// Every attachment that this or an earlier agent made and did not detach.
    fn hooks(&self) -> Result<Vec<Hook>, OperationError>;

    /// Makes the programs send tunnelled packets to another vxlan device. Every hook must be attached
    /// again afterwards: until then the old programs run.
    fn retarget(&mut self, tunnel_ifindex: u32) -> Result<(), OperationError>;
}

/// A BPF filter of a device.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Filter {
    pub ifindex: u32,
    pub direction: Direction,
    /// Place in the order; lower ones run first.
    pub priority: u16,
    /// Number among the filters of this priority.
    pub handle: u32,
    /// Name it was attached with.
    pub name: Option<String>,
    /// The kernel's number of its program.
    pub program_id: Option<u32>,
}

/// The clsact qdisc and its filters, for kernels on which the programs are attached there.
pub trait TrafficControl: fmt::Debug + Send {
    fn devices(&mut self) -> Result<Vec<u32>, OperationError>;

    /// BPF filters of a device in one direction; none if the device or its qdisc is gone.
    fn filters(
        &mut self,
        ifindex: u32,
        direction: Direction,
    ) -> Result<Vec<Filter>, OperationError>;

    /// Deletes a filter; it is no error if it is gone.
    fn delete_filter(&mut self, filter: &Filter) -> Result<(), OperationError>;

    /// Adds the qdisc; returns whether it was missing.
    fn add_qdisc(&mut self, ifindex: u32) -> Result<bool, OperationError>;

    /// Removes the qdisc, unless it has a filter; it is no error if it is gone.
    fn remove_unused_qdisc(&mut self, ifindex: u32) -> Result<(), OperationError>;
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct UnderlayDevice {
    pub ifindex: u32,
    /// Its largest layer-3 packet, bytes.
    pub mtu: u32,
    pub is_ethernet: bool,
    /// Whether it is virtual: no network card of its own, or another device behind it.
    pub is_virtual: bool,
}

/// The host's own network.
pub trait Underlay {
    /// The routes to peers for packets with this source; none if the host has no route.
    fn underlay_routes(
        &mut self,
        source: IpAddr,
        destinations: &mut dyn Iterator<Item = IpAddr>,
    ) -> Result<BTreeMap<IpAddr, UnderlayRoute>, OperationError>;

    /// The addresses at which the host can be reached from elsewhere, each with the device through which answers
    /// leave; 0 if no Ethernet device has it.
    fn own_addresses(&mut self) -> Result<BTreeMap<IpAddr, u32>, OperationError>;

    /// The host's addresses that are not among `listed`: ranges, and those that do not fit there.
    fn own_ranges(
        &mut self,
        listed: &BTreeMap<IpAddr, u32>,
    ) -> Result<BTreeSet<IpNet>, OperationError>;

    /// The devices by which clients of published ports may come.
    fn client_devices(&mut self) -> Result<Vec<UnderlayDevice>, OperationError>;

    /// Whether the kernel says that a device sends the frames that XDP redirects to it.
    fn takes_xdp_frames(&mut self, ifindex: u32) -> bool;

    /// The device that has this address; `None` where the host does not have it.
    fn device_of(&mut self, address: IpAddr) -> Result<Option<UnderlayDevice>, OperationError>;
}

/// The gateway between the host and its containers.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Gateway {
    /// Index of the near end, which has addresses.
    pub near: u32,
    /// Index of the bridge of which that is a port. It then has the routes.
    pub bridge: Option<u32>,
    /// Index of the far end, into which packets from containers go.
    pub far: u32,
    /// Ethernet address of the near end.
    pub mac: MacAddress,
    /// Index of the device that leads to the DNS server's namespace; `None` if the server listens on the host only.
    pub dns: Option<u32>,
    /// For IPv4 and IPv6: whether the host has rules that ban clients.
    pub has_bans: [bool; 2],
}

/// A port of a published range that somebody else has.
#[derive(Clone, Debug, Eq, PartialEq)]
pub struct TakenPort {
    pub key: PortKey,
    /// Who has it, as a sentence.
    pub reason: String,
}

/// What the agent makes on the host besides the containers' interfaces.
pub trait HostNetwork {
    /// Reserves a port or a range of the host; it is no error if it is reserved already. Of a range it reserves what is
    /// free, and returns the ports that others have.
    fn hold_port(&mut self, key: &PortKey) -> Result<Vec<TakenPort>, OperationError>;

    /// Lets dockerd bind a port or a range that is published, and only keeps it out of the ephemeral ports. [`Self::release_port`] ends
    /// that.
    fn leave_port_to_docker(&mut self, key: &PortKey);

    fn release_port(&mut self, key: &PortKey);

    /// Makes sure that the collect-metadata vxlan device is there and up; returns its index and what
    /// had to be done.
    fn ensure_tunnel(&mut self) -> Result<(u32, Option<Action>), OperationError>;

    /// Makes sure that the gateway exists, with everything that belongs to it in the host, or that nothing of it
    /// exists if there should be none. `mtu` is the largest packet that enters it. Returns the gateway and what had
    /// to be done.
    fn ensure_gateway(
        &mut self,
        mtu: u32,
        forwarded: &overlay_model::Forwarded,
    ) -> Result<(Option<Gateway>, Vec<Repair>), OperationError>;

    /// Changes what the host forwards to a gateway that exists.
    fn forward(&mut self, forwarded: &overlay_model::Forwarded) -> Result<(), OperationError>;
}
