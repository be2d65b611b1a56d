//! `overlay-agent enable-plugin` and `disable-plugin`: the host's agent as the driver for Docker's swarm.
//!
//! Docker's swarm only accepts managed plugins as drivers. This one has no program of its own: with the host's shell, it
//! makes its socket a link to the agent's, which Docker follows on the host. So an upgrade of the agent needs no new
//! plugin.

use std::{fs, os::unix::fs::symlink, path::Path, process::Command};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_config::Settings;
use overlay_docker::{DRIVER, PLUGIN, is_our_driver, link};
use overlay_model::chain;
use serde_json::{Value, json};
use tracing::warn;

use super::lock::LockFile;
use crate::{
    agent::docker::{
        joining::INVITATIONS,
        records::{plugin_marker, write_plugin_marker},
    },
    doctor::engine::check_engine,
};

const CONFIG: &str = include_str!("../../package/docker-link/config.json");

const UNIT: &str = "overlay-agent.service";

pub(super) fn is_enabled(data_dir: &Path) -> bool {
    plugin_marker(data_dir).exists()
}

/// Whether the agent starts as the driver for Docker's swarm. The marker only says so before Docker has started the plugin, and
/// is written again if it was lost.
pub(super) fn is_expected(settings: &Settings) -> bool {
    if is_enabled(&settings.data_dir) {
        return true;
    }
    let docker = &settings.docker;
    let is_running = docker.is_enabled && link::leads_to(&docker.driver).unwrap_or(false);
    if is_running && let Err(error) = write_plugin_marker(&settings.data_dir) {
        warn!(
            error = chain(&error),
            "could not note that Docker has the plugin"
        );
    }
    is_running
}

/// Installs the plugin, in place of one with an agent inside. Does nothing that is done already. Reports each step, and
/// returns whether it has changed anything.
pub fn enable_plugin(settings: &Settings, report: &dyn Fn(&str)) -> Result<bool> {
    run("systemctl", &["cat", UNIT])
        .context("the agent must be a systemd service; install the package")?;
    let _turn = take_turn(settings, report)?;
    let docker = |arguments: &[&str]| docker(settings, arguments);
    if let Err(refusal) = check_engine(&docker(&["version", "--format={{.Server.Version}}"])?) {
        bail!("{}; {}", refusal.error, refusal.help.unwrap_or_default());
    }
    let mut config: Value = serde_json::from_str(CONFIG)?;
    if let Some(entrypoint) = config["entrypoint"].as_array_mut() {
        entrypoint.push(json!(settings.docker.driver));
    }

    // Docker takes the driver's name for the plugin from now on.
    let networks = docker(&[
        "network",
        "ls",
        "--filter=scope=local",
        "--format={{.Driver}} {{.Name}}",
    ])?;
    let networks = networks
        .lines()
        .filter_map(|line| line.strip_prefix(DRIVER)?.strip_prefix(' '));
    let networks: Vec<&str> = networks.collect();
    for network in &networks {
        let used = docker(&[
            "ps",
            "--all",
            "--quiet",
            &format!("--filter=network={network}"),
        ])?;
        ensure!(
            used.is_empty(),
            "network {network} is local and in use by containers; a host cannot have both local and swarm-scoped \
             networks of this driver, so remove the containers first"
        );
    }

    let plugins = docker(&["plugin", "ls", "--format={{.Name}}"])?;
    let mut is_installed = plugins.lines().any(|plugin| plugin == PLUGIN);
    if is_installed {
        let entrypoint = docker(&[
            "plugin",
            "inspect",
            "--format={{json .Config.Entrypoint}}",
            PLUGIN,
        ])?;
        if serde_json::from_str::<Value>(&entrypoint)? != config["entrypoint"] {
            report("removing the earlier plugin; traffic continues");
            docker(&["plugin", "rm", "--force", PLUGIN])?;
            is_installed = false;
        }
    }
    let needs_restart = !is_installed || !is_enabled(&settings.data_dir);
    if needs_restart {
        report("restarting the agent as the driver for Docker's swarm");
        write_plugin_marker(&settings.data_dir)?;
        run("systemctl", &["enable", UNIT])?;
        run("systemctl", &["restart", UNIT])?;
    }
    for network in networks {
        report(&format!(
            "removing the unused network {network} from Docker"
        ));
        docker(&["network", "rm", network])?;
    }
    if !is_installed {
        let directory = settings.run_dir.join("plugin");
        lay_out(&directory, &config)
            .with_context(|| format!("could not write {}", directory.display()))?;
        docker(&["plugin", "create", PLUGIN, &directory.to_string_lossy()])?;
        fs::remove_dir_all(&directory)
            .with_context(|| format!("could not remove {}", directory.display()))?;
    }
    let is_off = docker(&["plugin", "inspect", "--format={{.Enabled}}", PLUGIN])? != "true";
    if is_off {
        docker(&["plugin", "enable", PLUGIN])?;
    }
    report(&format!(
        "Docker's swarm can use the network driver {PLUGIN}"
    ));
    Ok(needs_restart || is_off)
}

/// Removes the plugin, unless a network uses it. Does nothing that is done already. Reports each step.
pub fn disable_plugin(settings: &Settings, report: &dyn Fn(&str)) -> Result<()> {
    let _turn = take_turn(settings, report)?;
    let docker = |arguments: &[&str]| docker(settings, arguments);
    let plugins = docker(&["plugin", "ls", "--format={{.Name}}"])?;
    if plugins.lines().any(|plugin| plugin == PLUGIN) {
        // Without a leader, a manager leaves the swarm's networks out of its list.
        if docker(&["info", "--format={{.Swarm.ControlAvailable}}"])? == "true" {
            docker(&["node", "ls", "--quiet"])
                .context("could not list the networks of Docker's swarm")?;
        }
        let networks = docker(&["network", "ls", "--format={{.Driver}} {{.Name}}"])?;
        let networks = networks.lines().filter_map(|line| line.split_once(' '));
        let used: Vec<&str> = networks
            .filter(|(driver, _)| is_our_driver(driver))
            .map(|(_, network)| network)
            .collect();
        ensure!(
            used != [INVITATIONS],
            "workers are being invited to the cluster; run `overlay-agent disable-plugin` on the workers first, and here again a minute later"
        );
        ensure!(
            used.is_empty(),
            "the driver {PLUGIN} is in use by these networks: {}; remove them first, or on a worker, their containers",
            used.join(", ")
        );
        report("removing the plugin");
        docker(&["plugin", "rm", "--force", PLUGIN])?;
    }
    if is_enabled(&settings.data_dir) {
        report("restarting the agent as the driver for networks of this host");
        overlay_files::remove(&plugin_marker(&settings.data_dir))?;
        run("systemctl", &["restart", UNIT])?;
    }
    report(&format!(
        "Docker's swarm cannot use the network driver {PLUGIN} on this host"
    ));
    Ok(())
}

/// Each step depends on what an earlier one has found, so only one command at a time may change the plugin.
fn take_turn(settings: &Settings, report: &dyn Fn(&str)) -> Result<LockFile> {
    let waiting = || report("waiting for another command that changes the plugin");
    Ok(LockFile::wait_for(&settings.run_dir, waiting)?)
}

fn docker(settings: &Settings, arguments: &[&str]) -> Result<String> {
    let host = format!("--host=unix://{}", settings.docker.engine.display());
    run("docker", &[&[host.as_str()], arguments].concat())
}

/// The directory for `docker plugin create`.
fn lay_out(directory: &Path, config: &Value) -> std::io::Result<()> {
    overlay_files::if_exists(fs::remove_dir_all(directory))?;
    let root = directory.join("rootfs");
    for mount_point in ["usr", "run/docker/plugins"] {
        fs::create_dir_all(root.join(mount_point))?;
    }
    for name in ["bin", "lib", "lib64"] {
        symlink(Path::new("usr").join(name), root.join(name))?;
    }
    fs::write(directory.join("config.json"), config.to_string())
}

/// Returns what a program prints.
fn run(program: &str, arguments: &[&str]) -> Result<String> {
    let output = Command::new(program).args(arguments).output();
    let output = output.with_context(|| format!("could not run {program}"))?;
    if !output.status.success() {
        let said = String::from_utf8_lossy(&output.stderr);
        bail!(
            "`{program} {}` failed: {}",
            arguments.join(" "),
            said.trim()
        );
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
