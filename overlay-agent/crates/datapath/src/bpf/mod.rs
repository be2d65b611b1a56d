//! The BPF programs and maps: loading, attaching, pinning, reading and writing them. The only place
//! that knows how the maps are laid out.
//!
//! Implements what `control` asks of a data plane. Decides nothing: which entries and hooks there
//! should be is decided there.

mod attach;
mod cache;
mod codec;
mod counters;
mod deadline;
mod epochs;
mod error;
mod events;
mod features;
mod flow_log;
mod flows;
mod kernel;
mod lanes;
mod load;
mod maps;
mod object;
mod pins;
mod processors;
mod programs;
mod sockets;
mod spec;
mod syscall;
mod table_map;
mod takeover;
mod traffic;
mod trials;
mod uninstall;

pub use cache::clear_cache;
pub use counters::{Counters, MapUse, Total, map_uses};
pub use deadline::renew_deadline;
pub use error::Error;
pub use events::{DnsWantedEvents, DropEvent, DropEvents, MembershipEvents};
pub use features::{AttachMode, Features, Missing, SocketHooks};
pub use flow_log::{LoggedEnd, LoggedFlow, forget_logged_flows, logged_flows};
pub use flows::{ClientFlow, ContainerSocket, Flows, HostConnection, Opener, Sweep, Sweeper};
pub use kernel::{KernelDatapath, KernelInspector};
pub use lanes::{AbandonedLane, LaneHistory, Lanes, lane_histories, lanes};
pub use load::{DatapathConfig, program_name};
pub use maps::map_name;
pub use overlay_common::{
    abi::VERSION as ABI_VERSION,
    deadline::Deadline,
    flow::{
        FIREWALL_ALIAS, FRONT_IPV4, FRONT_IPV6, SNAT_IPV4, SNAT_IPV6,
        quota::QuotaHolder as FlowOwner,
    },
    lane::{FIRST_PORT as FIRST_LANE_PORT, PORTS as LANE_PORTS},
    marks,
    node::{gateway_address, mesh_source},
    policy::Judgement,
    reason::Reason,
};
pub use pins::{Pins, is_mounted, is_outdated};
pub use sockets::{RedirectedSocket, RedirectedSockets};
pub use traffic::{
    Metered, Meters, Readings, ServiceConnections, TalkEstimate, busiest_talks, connections,
};
pub use uninstall::{remove_filters, remove_pins};
