//! Refuses a node that would skip a release which it needs, or whose firewall rules would lapse. The packages check before they stop the running agent, and every
//! agent checks before it changes anything.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use overlay_api::{
    Client,
    types::{ListNodes, NodeInfo},
};
use overlay_cluster::server::OLDEST_RELEASE;
use overlay_config::Settings;
use overlay_datapath::bpf::is_outdated;
use overlay_kernel::netlink::Socket;
use tokio::runtime;

use super::stored;
use crate::{
    doctor::is_unsupported,
    host_network::{
        GATEWAY_NAME, boot::has_data_plane, docker_gateway::NAME as BRIDGE, gateway_port, legacy,
        reliance, routed_pools,
    },
    owner::Store,
};

const NOTES: &str = "/usr/share/doc/overlay/docs/reference/upgrades.md";

/// Fails if the agent of this release must not replace the one that runs.
pub fn check_upgrade(config: Option<&Path>, data_dir: PathBuf, run_dir: PathBuf) -> Result<()> {
    check_data_plane(&run_dir)?;
    check_members(&run_dir)?;
    check_firewall()?;
    // The start reports a configuration that it cannot read, and checks again.
    Settings::load(config, data_dir, run_dir).map_or(Ok(()), |it| check_addresses(&it))
}

/// The same at the start, when no agent runs that could tell of other nodes.
pub(super) fn check_start(settings: &Settings) -> Result<()> {
    check_data_plane(&settings.run_dir)?;
    // After a boot, a refusal would be an outage. `doctor` names such rules, too.
    if has_data_plane() && settings.outside.enabled {
        check_firewall()?;
    }
    check_addresses(settings)
}

fn check_data_plane(run_dir: &Path) -> Result<()> {
    ensure!(
        !is_outdated(run_dir)?,
        "the upgrade has stopped, and has changed nothing: this node runs the eBPF programs of a release before \
         {OLDEST_RELEASE}; install {OLDEST_RELEASE} first, or drain the node and reboot (see {NOTES})"
    );
    Ok(())
}

fn check_firewall() -> Result<()> {
    let mut socket = Socket::open()?;
    if !gateway_port::is_due(&mut socket)? {
        return Ok(());
    }
    let rules = reliance::lapsing(routed_pools(&mut socket));
    // Without nft, the agent has no gateway.
    let remedies: Vec<String> = rules
        .iter()
        .flatten()
        .map(|it| format!("\n  {}", it.remedy()))
        .collect();
    ensure!(
        remedies.is_empty(),
        "the upgrade has stopped, and has changed nothing: this release shows the firewall its packets at {BRIDGE} instead of \
         {GATEWAY_NAME}, so some rules would no longer apply (see {NOTES}). Make these changes, save them, and try again:{}",
        remedies.concat()
    );
    Ok(())
}

/// Only the agent of a manager answers. The version of a node that is away may be out of date.
fn check_members(run_dir: &Path) -> Result<()> {
    let runtime = runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.context("could not start the async runtime")?;
    let nodes = runtime.block_on(async { Client::new(run_dir).send(ListNodes {}).await });
    let is_outdated = |node: &&NodeInfo| {
        let version = node.description.engine_version.as_deref();
        !node.status.state.is_away() && version.is_some_and(is_unsupported)
    };
    let outdated = nodes.iter().flatten().filter(is_outdated);
    let names: Vec<&str> = outdated.map(|it| &*it.description.hostname).collect();
    ensure!(
        names.is_empty(),
        "the upgrade has stopped, and has changed nothing: this manager would refuse these nodes, which run a release \
         before {OLDEST_RELEASE}: {}; install {OLDEST_RELEASE} there first",
        names.join(", ")
    );
    Ok(())
}

/// Only the administrator knows whether rules and allowlists rely on the legacy addresses. A data plane has its addresses already.
fn check_addresses(settings: &Settings) -> Result<()> {
    let data_dir = &settings.data_dir;
    if settings.outside.legacy_addresses.is_some() || has_data_plane() {
        return Ok(());
    }
    ensure!(
        !stored::precedes_0_5(data_dir),
        "the upgrade has stopped, and has changed nothing: {} is from a release before 0.5.0. Output rules no longer cover \
         containers, the agent no longer opens your own forward chains, and the join tokens of 0.1.0 and the `softdep` lines \
         in /etc/modprobe.d/overlay.conf need your attention; follow {NOTES}, then set `outside.legacy_addresses` in \
         agent.yaml: `true` keeps this host's addresses",
        data_dir.display()
    );
    let is_new = !Store::exists(data_dir) && !legacy::Record::of(data_dir).exists();
    let rules = if is_new { legacy::rules() } else { Vec::new() };
    ensure!(
        rules.is_empty(),
        "these firewall rules name legacy addresses, and would not apply to the containers of a new host: `{}`; set \
         `outside.legacy_addresses` in agent.yaml: `true` gives containers those addresses (see {NOTES})",
        rules.join("`, `")
    );
    Ok(())
}
