//! Output of `overlay endpoint` and `overlay node ps`.

use overlay_api::types::{EndpointInfo, NodeEndpoint};
use overlay_model::PublishedPort;

use super::{Row, joined, short};

impl Row for EndpointInfo {
    const HEADERS: &'static [&'static str] = &[
        "ENDPOINT ID",
        "NAME",
        "NETWORK",
        "IPV4",
        "IPV6",
        "MAC ADDRESS",
        "INTERFACE",
        "STATE",
    ];

    fn cells(&self, in_full: bool) -> Vec<String> {
        vec![
            self.handle(in_full),
            self.name.clone(),
            self.network.clone(),
            joined(self.ipv4),
            joined(self.ipv6),
            self.mac.to_string(),
            self.interface.clone(),
            self.state.to_string(),
        ]
    }

    fn handle(&self, in_full: bool) -> String {
        short(&self.id, in_full)
    }
}

impl Row for NodeEndpoint {
    const HEADERS: &'static [&'static str] = &[
        "ENDPOINT ID",
        "NAME",
        "NETWORK",
        "ADDRESSES",
        "MAC ADDRESS",
        "NODE",
        "PORTS",
    ];

    fn cells(&self, in_full: bool) -> Vec<String> {
        vec![
            self.handle(in_full),
            self.name.clone(),
            self.network.clone(),
            joined(&self.addresses),
            self.mac.to_string(),
            self.node.clone(),
            self.ports
                .iter()
                .map(PublishedPort::to_string)
                .collect::<Vec<_>>()
                .join(", "),
        ]
    }

    fn handle(&self, in_full: bool) -> String {
        short(&self.id, in_full)
    }
}
