//! Settings of the DNS server for containers.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use super::{
    datapath::{number_at, port_at},
    problem::{Problem, ValueError, ValueErrors},
    typed,
};

const PORT: u64 = 53;
const DEFAULT_ADDRESSES: [IpAddr; 2] = [
    IpAddr::V4(Ipv4Addr::new(169, 254, 53, 53)),
    IpAddr::V6(Ipv6Addr::new(0xfd6f, 0x7665, 0x726c, 0x53, 0, 0, 0, 0x53)),
];
/// Short, because the addresses behind a name change within seconds.
const DEFAULT_TTL: u64 = 2;
/// A day: longer is a mistake.
const MAX_TTL: u64 = 86_400;

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct DnsSettings {
    pub enabled: bool,
    /// Its addresses: those of the gateway device, or others of the host.
    pub addresses: Vec<IpAddr>,
    pub port: u16,
    /// TTL of its answers, seconds.
    pub ttl_s: u32,
    /// Resolvers for names outside the cluster; empty: those of the host's /etc/resolv.conf.
    pub upstream: Vec<SocketAddr>,
}

pub(super) fn check(typed: &typed::Dns, errors: &mut ValueErrors) -> Option<DnsSettings> {
    let ttl_s = typed.ttl.unwrap_or(DEFAULT_TTL);
    let ttl_s = errors.keep(number_at("dns.ttl", ttl_s, 0, MAX_TTL));
    let addresses = errors.keep(addresses(typed.addresses.as_deref()));
    let port = errors.keep(port_at("dns.port", typed.port.unwrap_or(PORT)));
    let upstream = errors.keep(upstream(&typed.upstream));
    Some(DnsSettings {
        enabled: typed.enabled.unwrap_or(true),
        addresses: addresses?,
        port: port?,
        ttl_s: ttl_s?,
        upstream: upstream?,
    })
}

fn addresses(typed: Option<&[String]>) -> Result<Vec<IpAddr>, ValueError> {
    let Some(typed) = typed else {
        return Ok(DEFAULT_ADDRESSES.to_vec());
    };
    let read = |text: &String| {
        let address = text.parse::<IpAddr>().ok();
        let address = address.filter(|it| !it.is_unspecified() && !it.is_multicast());
        address.ok_or_else(|| {
            Problem::NotAnAddress {
                text: text.clone(),
                example: "169.254.53.53",
            }
            .at_key("dns.addresses")
        })
    };
    typed.iter().map(read).collect()
}

fn upstream(typed: &[String]) -> Result<Vec<SocketAddr>, ValueError> {
    let read = |text: &String| {
        let port = u16::try_from(PORT).unwrap_or_default();
        let address = text.parse().map(|address| SocketAddr::new(address, port));
        let address = address.or_else(|_no_address| text.parse());
        address.map_err(|_no_socket| {
            Problem::NotASocketAddress {
                text: text.clone(),
                example: "192.0.2.53 or \"[2001:db8::53]:5353\"",
            }
            .at_key("dns.upstream")
        })
    };
    typed.iter().map(read).collect()
}
