//! Where the agent serves metrics.

use std::net::{Ipv4Addr, SocketAddr};

use super::{
    datapath::port_at,
    problem::{Problem, ValueError},
};

const KEY: &str = "metrics.listen";
const PORT: u16 = 9469;

pub(super) fn check(listen: Option<&str>) -> Result<Option<SocketAddr>, ValueError> {
    let Some(text) = listen else {
        return Ok(None);
    };
    let address = text.parse().map(|address| SocketAddr::new(address, PORT));
    let address = address.or_else(|_no_address| text.parse());
    // As for Prometheus and Docker, `:9469` needs no address.
    let port = text.strip_prefix(':').and_then(|port| port.parse().ok());
    let everywhere = port.map(|port| SocketAddr::new(Ipv4Addr::UNSPECIFIED.into(), port));
    let address = address
        .ok()
        .or(everywhere)
        .filter(|address| !address.ip().is_multicast());
    let address = address.ok_or_else(|| {
        Problem::NotASocketAddress {
            text: text.to_owned(),
            example: "127.0.0.1:9469",
        }
        .at_key(KEY)
    })?;
    port_at(KEY, address.port().into())?;
    Ok(Some(address))
}
