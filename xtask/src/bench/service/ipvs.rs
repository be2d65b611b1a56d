//! A service as Docker's overlay driver load-balances it: a bridge and a vxlan device on each host, and beside the
//! client a namespace with the VIP, where IPVS rewrites the destination, and masquerading makes the replies return
//! through it.

use std::net::{IpAddr, Ipv4Addr};

use anyhow::{Context as _, Result, bail};
use overlay_tests::{
    KernelHost, Namespace, Session, Underlay, Wiring, kernel_vxlan::KernelNetwork, process,
};

use crate::bench::measure::{PORT, Route};

const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 2));
const BALANCER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 3));
const VIP: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 4));
const SERVER: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 1, 0, 66));
const PREFIX: u8 = 24;

const MASQUERADE: &str = "table ip balancer {
    chain postrouting {
        type nat hook postrouting priority srcnat;
        ip daddr 10.1.0.66 masquerade
    }
}
";

/// The hosts and the load balancer.
pub(super) struct Ipvs {
    client: Namespace,
    server: Namespace,
    _balancer: Namespace,
    _underlay: Underlay,
}

impl Ipvs {
    /// Starts them with one service.
    pub(super) fn start(session: &Session, wiring: Wiring) -> Result<Self> {
        let underlay = Underlay::build(session, "ipvs", &["a", "b"], wiring)?;
        let [a, b] = underlay.machines() else {
            bail!("BUG: expected an underlay with two hosts")
        };
        let network = KernelNetwork {
            vni: 4096,
            port: 4789,
            underlay_mtu: wiring.mtu,
        };
        let (mut a, mut b) = (KernelHost::new(a, network)?, KernelHost::new(b, network)?);
        let client = a.container(session, "ipvs-client", &[(CLIENT, PREFIX)])?;
        let addresses = [(BALANCER, PREFIX), (VIP, PREFIX)];
        let balancer = a.container(session, "ipvs-balancer", &addresses)?;
        let server = b.container(session, "ipvs-server", &[(SERVER, PREFIX)])?;
        a.add_remote(SERVER, &server.mac, b.machine().address())?;
        for (address, near) in [(CLIENT, &client), (BALANCER, &balancer)] {
            b.add_remote(address, &near.mac, a.machine().address())?;
        }
        balance(&balancer.namespace)?;
        Ok(Self {
            client: client.namespace,
            server: server.namespace,
            _balancer: balancer.namespace,
            _underlay: underlay,
        })
    }

    pub(super) fn direct(&self) -> Route {
        self.route(SERVER)
    }

    pub(super) fn vip(&self) -> Route {
        self.route(VIP)
    }

    fn route(&self, address: IpAddr) -> Route {
        Route {
            client: self.client.clone(),
            server: self.server.clone(),
            address,
        }
    }
}

fn balance(balancer: &Namespace) -> Result<()> {
    balancer.sysctl("net.ipv4.ip_forward", "1")?;
    // Otherwise netfilter does not see the packets that IPVS rewrote, and cannot masquerade them.
    balancer.sysctl("net.ipv4.vs.conntrack", "1")?;
    for protocol in ["-t", "-u"] {
        let (vip, server) = (format!("{VIP}:{PORT}"), format!("{SERVER}:{PORT}"));
        balancer.exec("ipvsadm", &["-A", protocol, &vip, "-s", "rr"])?;
        balancer.exec("ipvsadm", &["-a", protocol, &vip, "-r", &server, "-m"])?;
    }
    let mut nft = balancer.command("nft");
    process::feed(nft.args(["-f", "-"]), MASQUERADE).context("masquerading")?;
    Ok(())
}
