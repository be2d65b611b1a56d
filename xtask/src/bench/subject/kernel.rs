//! The kernel's overlay: a bridge and a vxlan device on each host, static entries, two containers on the first
//! host and one on the second.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Result, bail};
use overlay_tests::{
    KernelHost, Machine, Session, Underlay, Wiring,
    kernel_vxlan::{KernelContainer, KernelNetwork},
};

use super::Route;

const ONE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 2));
const TWO: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 3));
const FAR: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 66));
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 100));

#[derive(Debug)]
pub(super) struct Resources {
    underlay: Underlay,
    /// Kept for their drop.
    _containers: [KernelContainer; 3],
}

impl Resources {
    pub(super) fn machines(&self) -> &[Machine] {
        self.underlay.machines()
    }

    /// Gives the first host's bridge an address that leads to the container on the second.
    pub(super) fn add_vip(&self) -> Result<IpAddr> {
        const MAC: &str = "02:42:0a:01:00:64";
        let host = &self.machines()[0].namespace;
        let script = format!(
            "bridge=$(ip -brief link show type bridge | cut -d' ' -f1); ip address add {VIP}/24 dev $bridge
            ip link set $bridge address {MAC}
            sysctl -q net.ipv4.ip_forward=1 net.ipv4.conf.all.send_redirects=0 net.ipv4.conf.$bridge.send_redirects=0
            sysctl -qe net.bridge.bridge-nf-call-iptables=0
            nft 'table ip vip {{
                chain in {{ type nat hook prerouting priority dstnat; ip daddr {VIP} dnat to {FAR}; }}
                chain out {{ type nat hook postrouting priority srcnat; ct status dnat masquerade; }}
            }}'"
        );
        host.exec("sh", &["-ec", &script])?;
        let (other, here) = (&self.machines()[1].namespace, self.machines()[0].address());
        other.bridge(&[format!(
            "fdb replace {MAC} dev vxlan0 dst {here} self permanent"
        )])?;
        other.ip(&[format!(
            "neighbour replace {VIP} lladdr {MAC} dev vxlan0 nud permanent"
        )])?;
        Ok(VIP)
    }
}

/// `spare` bytes of each outer packet stay free.
pub(super) fn build(
    session: &Session,
    label: &str,
    wiring: Wiring,
    spare: u32,
) -> Result<(Resources, Route, Route)> {
    let underlay = Underlay::build(session, label, &["a", "b"], wiring)?;
    let [a, b] = underlay.machines() else {
        bail!("BUG: expected an underlay with two hosts")
    };
    let network = KernelNetwork {
        vni: 4096,
        port: 4789,
        underlay_mtu: wiring.mtu - spare,
    };
    let (mut a, mut b) = (KernelHost::new(a, network)?, KernelHost::new(b, network)?);
    let one = a.container(session, &format!("{label}-one"), &[(ONE, 24)])?;
    let two = a.container(session, &format!("{label}-two"), &[(TWO, 24)])?;
    let far = b.container(session, &format!("{label}-far"), &[(FAR, 24)])?;
    a.add_remote(FAR, &far.mac, b.machine().address())?;
    b.add_remote(ONE, &one.mac, a.machine().address())?;
    b.add_remote(TWO, &two.mac, a.machine().address())?;
    let remote = Route {
        client: one.namespace.clone(),
        server: far.namespace.clone(),
        address: FAR,
    };
    let local = Route {
        client: one.namespace.clone(),
        server: two.namespace.clone(),
        address: TWO,
    };
    Ok((
        Resources {
            underlay,
            _containers: [one, two, far],
        },
        remote,
        local,
    ))
}
