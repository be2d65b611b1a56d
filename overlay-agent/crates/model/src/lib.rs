//! Plain data types of the whole agent, one noun per file. No I/O, no decisions.

#![forbid(unsafe_code)]

mod as_text;
mod backend;
mod balanced;
pub mod base36;
mod causes;
mod cluster;
mod desired;
mod differences;
mod dns_counts;
mod docker_service;
mod edge;
mod endpoint;
mod flow_timeouts;
#[cfg(feature = "fuzz")]
pub mod fuzz;
mod gateway;
mod identity;
mod key_ring;
mod limits;
mod mac;
mod mark;
mod member;
mod name;
mod network;
mod node;
mod plural;
pub mod policy;
mod pool;
mod port_spec;
pub mod publish;
mod published;
pub mod rule;
mod search_order;
mod service;
pub mod spelling;
pub mod subnet;
pub mod switch;
mod tables;
mod transit;
pub mod typed;
mod underlay;

pub use backend::{BackendEntry, BackendId, SLOTS, Slots, TaskKey, VipEntry};
pub use balanced::{Balanced, ServiceChange, Task};
pub use causes::{chain, root_cause};
pub use cluster::{Claim, ClusterNetwork, ClusterView, Lease, Observed, Roots};
pub use desired::{Desired, Exact};
pub use differences::{apply_differences, differences};
pub use dns_counts::DnsCounts;
pub use docker_service::{Aliases, DockerState, FoundBy};
pub use edge::{DirectPath, Forwarded, HostPort, PortPath};
pub use endpoint::{Attachment, NamespaceId};
pub use flow_timeouts::FlowTimeouts;
pub use gateway::{BridgePort, GatewayChoice, HostGateway, Joining, Occasion};
pub use identity::{ClusterId, IdError, NetworkId, NodeId, RequestId, ServiceId};
pub use key_ring::{KeyRing, RingKey};
pub use limits::Limits;
pub use mac::{MacAddress, ParseMacError};
pub use mark::EncryptionMark;
pub use member::{Availability, Member, Role};
pub use name::is_name;
pub use network::{LaneUse, Network, SourceCheck, Vni, VniError};
pub use node::{Attach, Encap, Interfaces, Node, Xdp};
pub use plural::count;
pub use pool::Pool;
pub use port_spec::{PortRequest, PortSpec};
pub use published::{
    ClientKey, FIRST_LOCAL_NUMBER, PortEntry, PortKey, PortPrefix, RangeEntry, RingSpan,
};
pub use search_order::{ForeignNetwork, SearchOrder};
pub use service::{
    Balance, ClusterService, EndpointMode, HealthCheck, HealthProbe, Protocol, PublishMode,
    PublishedPort, TaskClaim, TaskState,
};
pub use tables::{
    BridgePortEntry, EndpointEntry, IdentityEntry, InterfaceEntry, NAMESPACE_NETWORKS,
    NamespaceEntry, NetworkEntry, NodeEntry, OverlayAddress, PeerDevice, PeerEntry, PeerId,
    PolicyEntry, PortsKey, Replier, ReplyPathEntry, RouteEntry, RuleKey, Target,
};
pub use transit::{
    DockerBridge, TransitPools, free_transit_pool, last_transit_position, transit_address,
    transit_conflict, transit_position, upper_transit_pool,
};
pub use underlay::{HostPolicy, UnderlayRoute, is_link_local};

/// Characters of an identifier that lists show, and by which the thing is found too, as in Docker.
pub const SHORT_ID: usize = 12;
