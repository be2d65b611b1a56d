//! The clients of a task.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use overlay_common::{
    abi::map,
    flow::{FLOW_FORWARD, Flow, FlowKey},
};
use overlay_model::Vni;

use super::{super::maps::visit, Error, Flows};

/// A flow inside a network, as its client sees it.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct ClientFlow {
    pub network: Vni,
    pub protocol: u8,
    pub client: SocketAddr,
    /// The virtual address, and the port that was asked for.
    pub service: SocketAddr,
}

impl ClientFlow {
    /// `None` for answers, and for flows from outside.
    fn new(key: &FlowKey, flow: &Flow) -> Option<Self> {
        let end = |address, port| SocketAddr::new(IpAddr::from(address), u16::from_be_bytes(port));
        let [protocol, network @ ..] = key.scope.to_be_bytes();
        let network = Vni::try_from(u32::from_be_bytes([0, network[0], network[1], network[2]]));
        (flow.kind == FLOW_FORWARD).then_some(Self {
            network: network.ok()?,
            protocol,
            client: end(key.source, key.source_port),
            service: end(key.destination, key.destination_port),
        })
    }

    fn key(&self) -> FlowKey {
        FlowKey {
            source: self.client.ip().into(),
            destination: self.service.ip().into(),
            scope: FlowKey::scope(self.network.into(), self.protocol),
            source_port: self.client.port().to_be_bytes(),
            destination_port: self.service.port().to_be_bytes(),
        }
    }
}

impl Flows {
    /// The flows inside networks that lead to these backends.
    pub fn clients_of(&self, backends: &BTreeSet<u32>) -> Result<Vec<ClientFlow>, Error> {
        let mut clients = Vec::new();
        visit(&self.pins, map::FLOW, |key: FlowKey, flow: Flow| {
            if backends.contains(&flow.backend) {
                clients.extend(ClientFlow::new(&key, &flow));
            }
        })?;
        Ok(clients)
    }

    /// The backend of the flow that has these addresses and ports now.
    pub fn backend_of(&self, flow: &ClientFlow) -> Result<Option<u32>, Error> {
        Ok(self.get(&flow.key())?.map(|flow| flow.backend))
    }
}
