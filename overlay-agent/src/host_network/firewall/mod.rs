//! The forward chains of other programs. The kernel runs all of them and one drop is final. The agent accepts the gateway's
//! packets only where Docker accepts its containers': in iptables behind Docker's rules, and in firewalld.

mod incompatible;
mod iptables;
pub(crate) mod listing;
mod nftables;
pub(super) mod others;
mod placement;

use std::{
    collections::BTreeSet,
    io::{self, Write as _},
    net::IpAddr,
    process::Command,
};

use ipnet::IpNet;
use nix::net::if_::if_nametoindex;
use overlay_kernel::netlink::with_host_files;
use overlay_model::TransitPools;

use self::{iptables::Filter, nftables::ForwardChain};
pub(crate) use self::{
    iptables::legacy_listings,
    placement::{DOCKER_USER, OWN_CHAIN},
};
use super::{
    docker_gateway,
    docker_ranges::{self, BRIDGES},
    forwarding,
    gateway::NEAR,
    gateway_port,
    rules::DockerRules,
};

/// The comment of our rule in firewalld's chain.
const COMMENT: &str = "overlay";

#[derive(Debug)]
pub(crate) struct Firewall {
    filters: Vec<Filter>,
    chains: Vec<ForwardChain>,
    /// The bridges of Docker's nftables backend.
    nftables_bridges: BTreeSet<String>,
    has_docker_run: bool,
}

/// The commands with which an administrator lets the gateway's packets pass a chain.
#[derive(Debug)]
pub(crate) struct Opening {
    pub(crate) chain: String,
    pub(crate) commands: Vec<String>,
}

impl Firewall {
    pub(crate) fn read() -> Self {
        // First, as Docker writes its rules before it creates a bridge. One that will write none need not be waited for.
        let has_docker_run = has_docker_run() || docker_ranges::settings()["iptables"] == false;
        let known = nftables::list(&["chains"], "chain");
        let filters = Filter::all(known.as_deref());
        let nftables_bridges = known.iter().flatten().filter_map(nftables::docker_bridge);
        let nftables_bridges = nftables_bridges.collect();
        let chains = ForwardChain::all(known.unwrap_or_default(), |is_v4| {
            filters
                .iter()
                .any(|it| it.is_v4 == is_v4 && it.is_in_nftables())
        });
        Self {
            filters,
            chains,
            nftables_bridges,
            has_docker_run,
        }
    }

    /// The rules in `DOCKER-USER` that may stop a packet.
    pub(crate) fn bans(&self) -> impl Iterator<Item = &String> {
        self.filters.iter().flat_map(Filter::bans)
    }

    /// For IPv4 and IPv6: whether there are such rules, or an nftables chain for bans.
    pub(super) fn has_bans(&self) -> [bool; 2] {
        [true, false].map(|is_v4| {
            self.filters
                .iter()
                .any(|it| it.is_v4 == is_v4 && it.bans().next().is_some())
                || self.chains.iter().any(|chain| chain.is_for_bans(is_v4))
        })
    }

    pub(super) fn of_docker(&self, pools: TransitPools) -> DockerRules {
        let usual = BRIDGES
            .into_iter()
            .filter(|_| self.has_docker_run)
            .map(str::to_owned);
        DockerRules {
            bridges: usual
                .chain(self.filters.iter().flat_map(|it| it.bridges.clone()))
                .chain(self.nftables_bridges.iter().cloned())
                .collect(),
            sealed: (self.nftables_bridges.iter())
                .filter(|bridge| has_only_containers(bridge))
                .cloned()
                .collect(),
            has_nic_on_gateway: !has_only_containers(docker_gateway::NAME),
            masqueraded: (pools.docker_range)
                .filter(|range| self.filters.iter().any(|it| it.masquerades(*range))),
        }
    }

    /// False after a failure. `overlay doctor` names a chain that still drops the gateway's packets.
    pub(super) fn accept_gateway(&self, pools: TransitPools) -> bool {
        let filters = (self.filters.iter()).map(|it| it.accept_gateway(self.has_docker_run, pools));
        let firewalld = self.chains.iter().filter(|chain| chain.is_firewalld());
        let results = filters.chain(firewalld.map(ForwardChain::open_firewalld));
        let errors: Vec<_> = results.filter_map(Result::err).collect();
        for error in &errors {
            tracing::warn!(%error, "could not open the host's firewall for containers; run `overlay doctor`");
        }
        errors.is_empty()
    }

    /// For the closed chains of iptables-legacy, which nft does not list.
    pub(crate) fn legacy_openings(&self, gateway: &str) -> impl Iterator<Item = Opening> {
        (self.filters.iter())
            .filter(|it| !it.is_in_nftables() && (it.is_v4 || forwarding::is_on(false)))
            .filter_map(move |it| it.opening(self.has_docker_run, gateway))
    }

    /// Returns the names of what was removed.
    pub(super) fn remove_rules(&self) -> Vec<String> {
        let filters = self.filters.iter().map(Filter::remove_rules);
        let firewalld = self.chains.iter().filter(|chain| chain.is_firewalld());
        let results = filters.chain(firewalld.map(ForwardChain::close_firewalld));
        let warn = |error: &io::Error| tracing::warn!(%error, "could not remove the agent's firewall rules");
        results
            .filter_map(|it| it.inspect_err(warn).ok()?)
            .collect()
    }
}

/// False if clients from outside may arrive at a bridge of Docker's, because an administrator has added a NIC to it.
fn has_only_containers(bridge: &str) -> bool {
    docker_ranges::ports(bridge).all(|name| name.starts_with("veth") || name == NEAR)
}

/// Whether Docker's routing mesh has had a port since the boot.
pub(super) fn has_dockers_mesh() -> bool {
    Filter::all(None).iter().any(Filter::has_dockers_mesh)
}

/// Docker's bridges stay until a reboot.
pub(crate) fn has_docker_run() -> bool {
    BRIDGES.into_iter().any(|name| if_nametoindex(name).is_ok())
}

/// What the agent's rules depend on besides nftables.
pub(crate) fn unannounced() -> impl Eq + Send {
    let has_nic = !has_only_containers(docker_gateway::NAME);
    (
        has_docker_run(),
        has_nic,
        gateway_port::sandbox(),
        iptables::legacy_rules(),
    )
}

/// The address or prefix that a word of a rule names.
pub(crate) fn net(word: &str) -> Option<IpNet> {
    word.parse()
        .or_else(|_| word.parse::<IpAddr>().map(IpNet::from))
        .ok()
}

/// The line for a shell that has nft execute a script.
pub(crate) fn nft_command(script: &str) -> String {
    format!("nft '{}'", script.replace('\'', r"'\''"))
}

/// The output of a program of the host. `arguments` are separated by spaces, and `input` must fit into a pipe.
pub(super) fn run(program: &str, arguments: &str, input: &str) -> io::Result<String> {
    let (reader, mut writer) = io::pipe()?;
    writer.write_all(input.as_bytes())?;
    drop(writer);
    let mut command = Command::new(program);
    command.args(arguments.split(' ')).stdin(reader);
    // Docker's managed plugin has no iptables, and only the host's is sure to understand the host's rules.
    let output = match command.output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            with_host_files(|| command.output()).unwrap_or(Err(error))
        }
        output => output,
    };
    let failure = match output {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!(
        "`{program} {arguments}` failed: {failure}"
    )))
}
