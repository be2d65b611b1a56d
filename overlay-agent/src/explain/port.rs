//! The port in the destination of a query.

use std::net::IpAddr;

use overlay_api::ApiError;
use overlay_model::{PortKey, Protocol};

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Port {
    pub(super) protocol: Protocol,
    pub(super) number: u16,
}

impl Port {
    pub(super) fn at(self, address: IpAddr) -> PortKey {
        PortKey {
            address,
            protocol: self.protocol,
            port: self.number,
            following: 0,
        }
    }
}

/// Splits `web`, `192.0.2.1:8080` or `[2001:db8::1]:53/udp` into the name or address, and the port.
pub(super) fn split(text: &str) -> Result<(&str, Option<Port>), ApiError> {
    let parts = text.rsplit_once(':');
    let Some((host, port)) = parts.filter(|_| text.parse::<IpAddr>().is_err()) else {
        return Ok((text, None));
    };
    let port = parse(port).ok_or_else(|| {
        ApiError::bad_request(format!("invalid port `{port}` in {text}"))
            .with_help("specify a port such as 80, 53/udp or 5000/sctp")
    })?;
    Ok((host.trim_matches(['[', ']']), Some(port)))
}

fn parse(text: &str) -> Option<Port> {
    let text = &*text.to_ascii_lowercase();
    let (number, protocol) = match text.split_once('/') {
        None => (text, Protocol::Tcp),
        Some((number, "tcp")) => (number, Protocol::Tcp),
        Some((number, "udp")) => (number, Protocol::Udp),
        Some((number, "sctp")) => (number, Protocol::Sctp),
        Some(_) => return None,
    };
    let number = number.parse().ok()?;
    Some(Port { protocol, number })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_split_from_its_host() {
        for (text, host, protocol, number) in [
            ("192.0.2.1:80", "192.0.2.1", Protocol::Tcp, 80),
            ("[::1]:53/UDP", "::1", Protocol::Udp, 53),
            ("web:5000/sctp", "web", Protocol::Sctp, 5000),
        ] {
            assert_eq!(
                split(text).unwrap(),
                (host, Some(Port { protocol, number }))
            );
        }
        for text in ["192.0.2.1", "::1", "fd00::1:80", "web"] {
            assert_eq!(split(text).unwrap(), (text, None));
        }
        for text in ["192.0.2.1:80/icmp", "web:", "web:65536"] {
            assert!(split(text).is_err(), "{text}");
        }
    }
}
