//! Input rules that treat our gateway unlike Docker's: they name its bridge or only the beginning of its subnet, or expect
//! 127.0.0.1 at the loopback device alone.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, SocketAddr},
};

use ipnet::IpNet;
use overlay_api::types::Check;
use overlay_kernel::netlink::Socket;
use overlay_model::{Protocol, TransitPools, transit_address};

use super::{
    ANY_PORT, NAME,
    doubts::Doubts,
    evaluate::{Rules, Verdict},
    forward::docker_task,
    packet::{Packet, Path},
};
use crate::{
    doctor::{fail, some_of, warn},
    host_network::{
        GATEWAY_NAME,
        docker_ranges::{BRIDGES, bridge},
        front, host_address,
        port_users::Listeners,
    },
};

/// Each takes two passes through all rules.
const MAX_SERVERS: usize = 64;

const BRIDGE: &str = BRIDGES[0];

/// Another check reports a pool outside of Docker's ranges.
pub(super) fn checks(
    rules: &Rules<'_>,
    pools: TransitPools,
    listeners: &Listeners,
    doubts: &mut Doubts,
) -> Option<Vec<Check>> {
    let pool = pools
        .iter()
        .find(|it| it.addr().is_ipv4() && !pools.need_alias())?;
    let host = bridge(&mut Socket::open().ok()?, BRIDGE).ok()??;
    let mut servers = BTreeSet::new();
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        for socket in listeners.of(protocol) {
            let ip = socket.address.ip();
            let ip = if ip.is_unspecified() { host.addr() } else { ip };
            if ip.is_ipv4() && !ip.is_loopback() {
                servers.insert((protocol, SocketAddr::new(ip, socket.address.port())));
            }
        }
    }
    compare(
        rules,
        (docker_task()?, pool),
        servers.into_iter().take(MAX_SERVERS),
        doubts,
    )
}

/// The replies to the host's connections to a published port at 127.0.0.1 arrive at the gateway.
pub(super) fn loopback(
    rules: &Rules<'_>,
    pools: TransitPools,
    doubts: &mut Doubts,
) -> Option<Check> {
    let reply = |destination| Packet {
        port: Some(ANY_PORT),
        is_established: true,
        ..Packet::new(
            front(pools, true),
            destination,
            Path::In(Some(GATEWAY_NAME)),
        )
    };
    let to_host = reply(host_address(pools, true));
    // Another check reports a rule that drops all replies.
    if rules.verdict(&to_host) != Verdict::Passes {
        return None;
    }
    let to_loopback = Packet {
        original: Some((to_host.destination, to_host.port)),
        ..reply(Ipv4Addr::LOCALHOST.into())
    };
    let traffic = "this host's connections to published ports at 127.0.0.1";
    let rule = doubts.dropping(rules.verdict(&to_loopback), traffic, &to_loopback)?;
    Some(fail(
        NAME,
        format!(
            "this host cannot reach the ports that the agent publishes at 127.0.0.1: their replies are dropped by {rule}"
        ),
        format!(
            "accept them before that rule: `iptables -I INPUT -i {GATEWAY_NAME} -m conntrack --ctstate ESTABLISHED,RELATED -j ACCEPT`, \
             or `iifname {GATEWAY_NAME} ct state established,related accept` in nftables"
        ),
    ))
}

fn compare(
    rules: &Rules<'_>,
    (task, pool): (IpAddr, IpNet),
    servers: impl Iterator<Item = (Protocol, SocketAddr)>,
    doubts: &mut Doubts,
) -> Option<Vec<Check>> {
    let ours = transit_address(pool, 1)?;
    let (mut closed, mut open) = (Vec::new(), Vec::new());
    for (protocol, server) in servers {
        let protocol = protocol.to_string();
        let request = |source, device| Packet {
            protocol: &protocol,
            port: Some(server.port()),
            ..Packet::new(source, server.ip(), Path::In(Some(device)))
        };
        let own = request(ours, GATEWAY_NAME);
        let ports = match (rules.verdict(&request(task, BRIDGE)), rules.verdict(&own)) {
            (Verdict::Passes, Verdict::Dropped(_)) => &mut closed,
            (Verdict::Dropped(_), Verdict::Passes) => &mut open,
            // A rule that is unknown for both is not meant for one of them.
            (Verdict::Unknown(one), Verdict::Unknown(other)) if one == other => continue,
            (_, unknown @ Verdict::Unknown(_)) | (unknown @ Verdict::Unknown(_), _) => {
                doubts.dropping(
                    unknown,
                    "connections from containers to servers on this host",
                    &own,
                );
                continue;
            }
            _ => continue,
        };
        ports.push(format!("{}/{protocol}", server.port()));
    }
    let remedy = format!(
        "repeat the input rules that name {BRIDGE} or its addresses for the interface {GATEWAY_NAME}, or the source {pool}"
    );
    let detail = |state, ports: &[String]| {
        format!(
            "ports of this host are {state} to containers of this driver, but not to those of Docker's: {}",
            some_of(ports)
        )
    };
    let closed = (!closed.is_empty()).then(|| fail(NAME, detail("closed", &closed), &remedy));
    let open = (!open.is_empty()).then(|| warn(NAME, detail("open", &open), &remedy));
    Some(closed.into_iter().chain(open).collect())
}

#[cfg(test)]
mod tests {
    use overlay_api::types::CheckVerdict::{Fail, Warn};

    use super::*;
    use crate::host_network::firewall::listing::Ruleset;

    #[test]
    fn a_rule_for_loopback_addresses_at_other_devices_fails() {
        let hardened = "iifname != \"lo\" ip daddr 127.0.0.0/8 reject";
        for (rules, fails) in [
            (hardened.to_owned(), true),
            (
                format!("iifname \"ovgw\" ct state established,related accept\n{hardened}"),
                false,
            ),
            (hardened.replace("daddr", "saddr"), false),
        ] {
            let check = loopback(
                &Rules::new(&input_chain(&rules)),
                TransitPools::usual(),
                &mut Doubts::default(),
            );

            assert_eq!(check.map(|it| it.verdict), fails.then_some(Fail), "{rules}");
        }
    }

    fn input_chain(rules: &str) -> Ruleset {
        Ruleset::read(&format!(
            "table ip t {{\nchain c {{\ntype filter hook input priority 0;\n{rules}\n}}\n}}"
        ))
    }

    #[test]
    fn only_rules_that_tell_the_drivers_apart_are_found() {
        for (rules, expected) in [
            (
                "iifname \"docker_gwbridge\" tcp dport 5432 accept\ndrop",
                Some(Fail),
            ),
            ("ip saddr 172.18.0.0/24 accept\ndrop", Some(Fail)),
            ("iifname \"docker*\" drop", Some(Warn)),
            ("ip saddr 172.18.0.0/16 accept\ndrop", None),
            (
                "iifname \"docker_gwbridge\" tcp dport 25 accept\ndrop",
                None,
            ),
            (
                "iifname { \"docker_gwbridge\", \"ovgw\" } accept\ndrop",
                None,
            ),
        ] {
            let sources = ([172, 18, 0, 3].into(), "172.18.128.0/17".parse().unwrap());
            let servers = [(Protocol::Tcp, ([172, 18, 0, 1], 5432).into())];

            let checks = compare(
                &Rules::new(&input_chain(rules)),
                sources,
                servers.into_iter(),
                &mut Doubts::default(),
            )
            .unwrap();

            assert_eq!(checks.first().map(|it| it.verdict), expected, "{rules}");
        }
    }
}
