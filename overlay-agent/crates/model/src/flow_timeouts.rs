//! How long idle flows are kept.

use std::time::Duration;

/// Timeouts of idle flows, by protocol.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct FlowTimeouts {
    /// Open TCP connections.
    pub tcp: Duration,
    /// TCP connections that have ended, or are not yet established.
    pub tcp_closing: Duration,
    /// UDP and UDP-Lite.
    pub udp: Duration,
    /// SCTP and DCCP.
    pub sctp: Duration,
    /// Everything else: echoes, tunnels.
    pub other: Duration,
}

impl FlowTimeouts {
    /// The shortest of them.
    pub fn shortest(&self) -> Duration {
        [self.tcp, self.tcp_closing, self.udp, self.sctp, self.other]
            .into_iter()
            .min()
            .unwrap_or_default()
    }
}
