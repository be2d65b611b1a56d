//! How large the eBPF maps are.

/// Size of each eBPF map, in entries.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Limits {
    /// Addresses of this node's endpoints; an endpoint with two addresses needs two.
    pub endpoints: u32,
    /// Single addresses of other nodes' endpoints.
    pub routes: u32,
    /// Address blocks of other nodes.
    pub blocks: u32,
    pub peers: u32,
    pub networks: u32,
    /// Virtual addresses of services.
    pub vips: u32,
    pub ports: u32,
    /// Backends of services; one in two networks needs two.
    pub backends: u32,
    /// Slots in the rings of all services; a ring has about a hundred for each backend.
    pub slots: u32,
    /// The table of connections; one whose packets are translated needs two entries.
    pub flows: u32,
    /// Connections in it that are opening or have ended.
    pub new_flows: u32,
    /// Open sockets that were redirected. It follows from `services.socket_lb`.
    pub sockets: u32,
}
