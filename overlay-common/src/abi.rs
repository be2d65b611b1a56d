//! Names that the eBPF programs and the agent share.

/// Version of the maps' layouts, and part of the pin directory's name. It is raised whenever the values of a map change;
/// the agent then needs a conversion (`datapath/src/bpf/spec.rs`). A new map does not change it.
pub const VERSION: u32 = 2;

/// Names of the programs in the object, also their names in the kernel (at most 15 characters).
pub mod program {
    /// TC ingress of the host end of an endpoint's veth.
    pub const FROM_CONTAINER: &str = "from_container";
    /// TC ingress of the underlay device.
    pub const FROM_UNDERLAY: &str = "from_underlay";
    /// TC ingress of the collect-metadata vxlan device.
    pub const FROM_TUNNEL: &str = "from_tunnel";
    /// TC egress of the gateway's near end.
    pub const FROM_HOST: &str = "from_host";
    /// TC ingress of the host end of the pair to the DNS server's namespace.
    pub const FROM_DNS: &str = "from_dns";
    /// TC egress of the host's Ethernet devices.
    pub const TO_UNDERLAY: &str = "to_underlay";
    /// TC ingress of a device without Ethernet headers, such as a VPN's.
    pub const FROM_LAYER3: &str = "from_layer3";
    /// TC egress of the host end of an endpoint that has a policy.
    pub const TO_CONTAINER: &str = "to_container";
    /// TC ingress of a container's port of `docker_gwbridge`.
    pub const FROM_BRIDGED: &str = "from_bridged";
    /// TC egress of the same.
    pub const TO_BRIDGED: &str = "to_bridged";
    /// XDP on the cards at which clients arrive, where their drivers can.
    pub const XDP_UNDERLAY: &str = "xdp_underlay";

    /// `connect` of IPv4 sockets, at the root cgroup.
    pub const CONNECT4: &str = "sock_connect4";
    /// `connect` of IPv6 sockets.
    pub const CONNECT6: &str = "sock_connect6";
    /// `sendto` and its like of IPv4 sockets that are not connected.
    pub const SENDMSG4: &str = "sock_sendmsg4";
    /// The same of IPv6 sockets.
    pub const SENDMSG6: &str = "sock_sendmsg6";
    /// `recvfrom` and its like of IPv4 sockets.
    pub const RECVMSG4: &str = "sock_recvmsg4";
    /// The same of IPv6 sockets.
    pub const RECVMSG6: &str = "sock_recvmsg6";
    /// `getpeername` of IPv4 sockets.
    pub const GETPEERNAME4: &str = "sock_peername4";
    /// The same of IPv6 sockets.
    pub const GETPEERNAME6: &str = "sock_peername6";
    /// `bind` of IPv4 sockets.
    pub const BIND4: &str = "sock_bind4";
    /// `bind` of IPv6 sockets.
    pub const BIND6: &str = "sock_bind6";
    /// The end of a socket.
    pub const RELEASE: &str = "sock_release";

    /// The traffic control (TC) programs, in the order in which they are loaded.
    pub const ALL: [&str; 10] = [
        FROM_CONTAINER,
        FROM_UNDERLAY,
        FROM_TUNNEL,
        FROM_HOST,
        FROM_DNS,
        TO_UNDERLAY,
        FROM_LAYER3,
        TO_CONTAINER,
        FROM_BRIDGED,
        TO_BRIDGED,
    ];
    /// The socket programs, which not every kernel supports.
    pub const SOCKET: [&str; 11] = [
        CONNECT4,
        CONNECT6,
        SENDMSG4,
        SENDMSG6,
        RECVMSG4,
        RECVMSG6,
        GETPEERNAME4,
        GETPEERNAME6,
        BIND4,
        BIND6,
        RELEASE,
    ];
}

/// Names of the maps in the object, also the names of their pins (at most 15 characters).
pub mod map {
    /// What the programs learn about the paths to other nodes. The agent does not read these, and takes none over.
    pub const OF_PATHS: [&str; 3] = ["NARROW_PATH", "NARROW_SEEN", "LABEL_SECRET"];

    /// `EndpointKey` → `Endpoint`: containers on this node.
    pub const ENDPOINT: &str = "ENDPOINT";
    /// `u32` interface index → `Interface`: the endpoint behind it.
    pub const INTERFACE: &str = "INTERFACE";
    /// `EndpointKey` → `Route`: single remote addresses.
    pub const ROUTE: &str = "ROUTE";
    /// `BlockKey` → `Route`: remote address blocks (longest prefix wins).
    pub const BLOCK: &str = "BLOCK";
    /// `u32` peer id → `Peer`: how to reach a node.
    pub const PEER: &str = "PEER";
    /// `Address` → `u32` peer id: the peer with this outer source address.
    pub const PEER_BY_ADDR: &str = "PEER_BY_ADDR";
    /// `PeerDeviceKey` → `u32` peer id: the peers whose packets the programs decapsulate, and at which devices.
    pub const PEER_DEVICE: &str = "ARRIVAL";
    /// `u32` VNI → `Network`.
    pub const NETWORK: &str = "NETWORK";
    /// Index 0 → `Node`: this node.
    pub const NODE: &str = "NODE";
    /// `EndpointKey` → `Vip`: virtual addresses of services.
    pub const VIP: &str = "VIP";
    /// `PortKey` → `Port`.
    pub const PORT: &str = "PORT";
    /// `PortRangeKey` → `PortRange`: which range in `PORT` has a port.
    pub const PORT_RANGE: &str = "PORT_RANGE";
    /// `ClientKey` → 1: clients that may use a published port, if it is not open to all.
    pub const CLIENT: &str = "CLIENT";
    /// `u32` backend → `Backend`.
    pub const BACKEND: &str = "BACKEND";
    /// `u32` backend → its `u32` [stamp](crate::holder), for the tasks of other nodes.
    pub const BACKEND_STAMP: &str = "BACKEND_STAMP";
    /// `TaskKey` → `u32` backend, for this node's tasks of services with published ports.
    pub const LOCAL_TASK: &str = "LOCAL_TASK";
    /// Index → `Slots`: the rings of all services.
    pub const RING: &str = "RING";
    /// `FlowKey` → `Flow`: the connections.
    pub const FLOW: &str = "FLOW";
    /// Index 0 → `u32`: 1 once there has been any.
    pub const FLOW_SEEN: &str = "FLOW_SEEN";
    /// Index → `Queued`: the latest of them.
    pub const FLOW_QUEUE: &str = "FLOW_QUEUE";
    /// `QuotaHolder::counter` → `u32`: entries of `FLOW`, roughly. The agent corrects them.
    pub const FLOW_USE: &str = "FLOW_USE";
    /// Index 0 → `Pending` per CPU: what these counters lack.
    pub const FLOW_PENDING: &str = "FLOW_PENDING";
    /// The `FLOW` of the earlier programs while these are replaced, otherwise an empty map. Not pinned under this name.
    pub const EARLIER_FLOW: &str = "EARLIER_FLOW";
    /// `FragmentKey` → `Fragment`.
    pub const FRAGMENT: &str = "FRAGMENT";
    /// `Address` → `EndpointKey`: the container of each transit address.
    pub const TRANSIT: &str = "TRANSIT";
    /// `Address` → `u32` interface index: this node's own addresses.
    pub const OWN_ADDRESS: &str = "OWN_ADDRESS";
    /// `BlockKey` with VNI 0 → 0: ranges of addresses that are this node's own.
    pub const OWN_RANGE: &str = "OWN_RANGE";
    /// `BlockKey` with VNI 0 → 0: the global IPv6 subnets of this node's links.
    pub const LAN: &str = "LAN";
    /// `u64` namespace cookie → `Namespace`.
    pub const NAMESPACE: &str = "NAMESPACE";
    /// `ReplyKey` → `ReplyPath`.
    pub const REPLY_PATH: &str = "REPLY_PATH";
    /// `OriginalDestinationKey` → `OriginalDestination`: what processes asked for, by redirected socket.
    pub const ORIGINAL_DESTINATION: &str = "BELIEVED";
    /// `Reason` → `Count` per CPU.
    pub const REASON_COUNT: &str = "REASON_COUNT";
    /// `Walk` → `Count` per CPU.
    pub const WALK_COUNT: &str = "WALK_COUNT";
    /// Ring buffer of `Event`.
    pub const EVENT: &str = "EVENT";
    /// Index 0 → `u64`: events lost because the ring was full.
    pub const EVENT_LOST: &str = "EVENT_LOST";
    /// Index → `Traffic` per CPU: what endpoints have sent and received. The agent assigns the entries.
    pub const TRAFFIC: &str = "TRAFFIC";
    /// `u32` interface index → `Traffic` per CPU: the same for endpoints that have no entry there.
    pub const TRAFFIC_MORE: &str = "TRAFFIC_MORE";
    /// `TalkKey` → `Count`: an estimate of what one address has sent to another.
    pub const TALK: &str = "TALK";
    /// `TaskKey` → `Connections` per CPU.
    pub const CONNECTION: &str = "CONNECTION";
    /// `SocketDestinationKey` → `SocketDestination`: the entries of `BELIEVED` that end with a socket.
    pub const SOCKET_END: &str = "SOCKET_END";
    /// `StationKey` → `u32` interface index: the Ethernet addresses of this node's endpoints.
    pub const STATION: &str = "STATION";
    /// `StationKey` → `Learned`: other Ethernet addresses that the programs have seen.
    pub const LEARNED: &str = "LEARNED";
    /// `u32` interface index → `u64` Ethernet address: where an endpoint without a source check has moved its own IP
    /// addresses.
    pub const ANNOUNCED_MAC: &str = "ANNOUNCED_MAC";
    /// `ListenerKey` → `u32`: who gets copies of multicast and broadcast frames.
    pub const LISTENER: &str = "LISTENER";
    /// Ring buffer of `u32` interface indexes: endpoints that have joined or left a multicast group.
    pub const MEMBERSHIP: &str = "MEMBERSHIP";
    /// Ring buffer of `u64` cookies: namespaces that have asked 127.0.0.11 while the agent did not listen there.
    pub const DNS_WANTED: &str = "DNS_WANTED";
    /// The flow cache: `cache::SLOTS` entries for each processor. Not pinned.
    pub const CACHE: &str = "CACHE";
    /// `u32` interface index → 1: endpoints that forward TCP to the outside. Not pinned.
    pub const RELAY: &str = "RELAY";
    /// Index 0 → `u32`: changes after each write to a table, which empties the flow cache.
    pub const CACHE_EPOCH: &str = "CACHE_EPOCH";
    /// Hash of two ports → `u32`: changes when a flow with these ports begins or ends.
    pub const FLOW_EPOCH: &str = "FLOW_EPOCH";
    /// Index → `u64`: one bit for each port, which is set if the port may be published.
    pub const PORT_BITS: &str = "PORT_BITS";
    /// Hash of an outside address and port → `u32`: the second in which a container last talked to it.
    pub const CONTACTED: &str = "CONTACTED";
    /// `u32` interface index → `Policy`.
    pub const POLICY: &str = "POLICY";
    /// `u32` interface index → `BridgePort`.
    pub const BRIDGE_PORT: &str = "BRIDGE_PORT";
    /// `EndpointKey` → `Identity`, in the networks in which an endpoint of this node has a policy.
    pub const IDENTITY: &str = "IDENTITY";
    /// `EndpointKey` → `u32` stamp: who has each address of this node, of a task, or in `IDENTITY`'s networks.
    pub const HOLDER: &str = "HOLDER";
    /// `RuleKey` → `u64` set of ports.
    pub const RULE: &str = "RULE";
    /// `PortsKey` → 1.
    pub const RULE_PORTS: &str = "RULE_PORTS";
    /// `epoch_slot` → `u32`.
    pub const RULE_EPOCH: &str = "RULE_EPOCH";
    /// `LogKey` → `LogEntry`: the connections of endpoints with a policy, summed up.
    pub const FLOW_LOG: &str = "FLOW_LOG";
    /// Index 0 → `u32` per CPU: 1 if a policy or the host's firewall has let the copy of the present packet pass.
    pub const TRIAL: &str = "TRIAL";
    /// Index → `Lane`.
    pub const LANE: &str = "LANE";
    /// Hash of a peer and of ports or a sequence number → `u32` index into `LANE`.
    pub const LANE_INDEX: &str = "LANE_INDEX";
    /// `u32` peer id → `History`.
    pub const LANE_PEER: &str = "LANE_PEER";
    /// Hash of two ports → `Watch`.
    pub const LANE_WATCH: &str = "LANE_WATCH";
    /// `Deadline` → `u64` nanoseconds of `CLOCK_MONOTONIC`.
    pub const DEADLINE: &str = "DEADLINE";

    /// Every map of the object that is pinned.
    pub const ALL: [&str; 63] = [
        ENDPOINT,
        INTERFACE,
        ROUTE,
        BLOCK,
        PEER,
        PEER_BY_ADDR,
        NETWORK,
        NODE,
        VIP,
        PORT,
        BACKEND,
        RING,
        FLOW,
        FLOW_SEEN,
        FLOW_QUEUE,
        FLOW_USE,
        FLOW_PENDING,
        FRAGMENT,
        TRANSIT,
        OWN_ADDRESS,
        NAMESPACE,
        ORIGINAL_DESTINATION,
        REASON_COUNT,
        WALK_COUNT,
        EVENT,
        EVENT_LOST,
        TRAFFIC,
        TRAFFIC_MORE,
        TALK,
        CONNECTION,
        OWN_RANGE,
        PORT_RANGE,
        CLIENT,
        SOCKET_END,
        PEER_DEVICE,
        STATION,
        LEARNED,
        ANNOUNCED_MAC,
        LISTENER,
        MEMBERSHIP,
        DNS_WANTED,
        CACHE_EPOCH,
        FLOW_EPOCH,
        PORT_BITS,
        CONTACTED,
        LAN,
        POLICY,
        IDENTITY,
        RULE,
        RULE_PORTS,
        RULE_EPOCH,
        FLOW_LOG,
        TRIAL,
        BRIDGE_PORT,
        REPLY_PATH,
        HOLDER,
        DEADLINE,
        LOCAL_TASK,
        BACKEND_STAMP,
        LANE,
        LANE_INDEX,
        LANE_PEER,
        LANE_WATCH,
    ];
}

/// Name of the read-only global that holds [`crate::config::Config`].
pub const CONFIG: &str = "CONFIG";

#[cfg(test)]
mod tests {
    use super::{map, program};

    #[test]
    fn names_fit_the_kernels_fifteen_characters() {
        for name in map::ALL.iter().chain(&program::ALL).chain(&program::SOCKET) {
            assert!(name.len() <= 15, "{name}");
        }
    }
}
