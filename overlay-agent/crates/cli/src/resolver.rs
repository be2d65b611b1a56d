//! Generates resolv.conf for `overlay run` and for named namespaces attached with `overlay attach`.

use std::{fs, net::IpAddr};

use overlay_api::{
    Client,
    types::{EndpointInfo, GetStatus},
};
use overlay_dns::{NetnsFile, ResolvConf};
use overlay_model::chain;

const RESOLV_CONF: &str = "/etc/resolv.conf";

/// The DNS servers for a container with these addresses; empty if none is running. Only one family is used, IPv4 if
/// possible: listing the same server twice would only double the timeouts.
pub(super) async fn servers(client: &Client, addresses: &[IpAddr]) -> Vec<IpAddr> {
    let status = client.send(GetStatus::default()).await.ok();
    let names = status.and_then(|status| status.names).unwrap_or_default();
    let answering: Vec<IpAddr> = names.answering().collect();
    choose(&answering, addresses)
}

fn choose(answering: &[IpAddr], addresses: &[IpAddr]) -> Vec<IpAddr> {
    let of_family = |is_ipv4: bool| {
        let is_there = addresses.iter().any(|address| address.is_ipv4() == is_ipv4);
        let of_it = answering.iter().copied();
        let of_it: Vec<IpAddr> = of_it
            .filter(|server| is_there && server.is_ipv4() == is_ipv4)
            .collect();
        Some(of_it).filter(|servers| !servers.is_empty())
    };
    of_family(true)
        .or_else(|| of_family(false))
        .unwrap_or_default()
}

/// A container's /etc/resolv.conf, derived from the host's.
pub(super) fn content(host: &str, servers: &[IpAddr]) -> String {
    ResolvConf::parse(host).for_container(servers)
}

/// Writes the resolv.conf of an attached namespace, if it is a named one. Returns a warning for the user, if any.
pub(super) async fn write(client: &Client, endpoints: &[EndpointInfo]) -> Option<String> {
    let file = NetnsFile::of(&endpoints.first()?.netns)?;
    let addresses = endpoints.iter().flat_map(EndpointInfo::addresses);
    let addresses: Vec<IpAddr> = addresses.collect();
    let servers = servers(client, &addresses).await;
    let first = servers.first()?;
    let host = fs::read(RESOLV_CONF).unwrap_or_default();
    let host = String::from_utf8_lossy(&host);
    let path = file.path().display();
    match file.put(&content(&host, &servers), client.run_dir()) {
        Ok(true) => None,
        Ok(false) => Some(format!(
            "{path} was left unchanged; add `nameserver {first}` to it to resolve cluster names"
        )),
        Err(error) => Some(format!("could not write {path}: {}", chain(&error))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn ips(texts: &[&str]) -> Vec<IpAddr> {
        texts.iter().map(|text| text.parse().unwrap()).collect()
    }

    #[test]
    fn a_container_asks_by_ipv4_if_it_has_it() {
        let answering = ips(&["169.254.53.53", "fd6f::53"]);

        assert_eq!(
            choose(&answering, &ips(&["10.1.0.2", "fd00::2"])),
            ips(&["169.254.53.53"])
        );
        assert_eq!(choose(&answering, &ips(&["fd00::2"])), ips(&["fd6f::53"]));
        assert_eq!(
            choose(&answering[1..], &ips(&["10.1.0.2", "fd00::2"])),
            ips(&["fd6f::53"])
        );
        assert_eq!(choose(&answering[..1], &ips(&["fd00::2"])), ips(&[]));
        assert_eq!(choose(&[], &ips(&["10.1.0.2"])), ips(&[]));
    }
}
