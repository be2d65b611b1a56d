//! `overlay-agent enable-plugin`: makes the host's agent the driver for Docker's swarm.
//!
//! Docker's swarm only accepts managed plugins as drivers. This one has no program of its own: with the host's shell, it
//! makes its socket a link to the agent's, which Docker follows on the host. So an upgrade of the agent needs no new
//! plugin.

use std::{
    fs,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, bail, ensure};
use overlay_config::Settings;
use overlay_docker::DRIVER;
use serde_json::{Value, json};

const CONFIG: &str = include_str!("../../package/docker-link/config.json");

const UNIT: &str = "overlay-agent.service";

/// The file whose presence gives the agent the scope `swarm`. The package's scripts know it, too.
fn marker(data_dir: &Path) -> PathBuf {
    data_dir.join("docker/plugin")
}

pub(super) fn is_enabled(data_dir: &Path) -> bool {
    marker(data_dir).exists()
}

/// Installs the plugin, in place of one with an agent inside. Does nothing that is done already. Reports each step.
pub fn enable_plugin(settings: &Settings, report: &dyn Fn(&str)) -> Result<()> {
    run("systemctl", &["cat", UNIT])
        .context("the agent must be a systemd service; install the package")?;
    let host = format!("--host=unix://{}", settings.docker.engine.display());
    let docker = |arguments: &[&str]| run("docker", &[&[host.as_str()], arguments].concat());
    let name = format!("{DRIVER}:latest");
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
    let mut is_installed = plugins.lines().any(|plugin| plugin == name);
    if is_installed {
        let entrypoint = docker(&[
            "plugin",
            "inspect",
            "--format={{json .Config.Entrypoint}}",
            &name,
        ])?;
        if serde_json::from_str::<Value>(&entrypoint)? != config["entrypoint"] {
            report("removing the earlier plugin; traffic continues");
            docker(&["plugin", "rm", "--force", &name])?;
            is_installed = false;
        }
    }
    if !is_installed || !is_enabled(&settings.data_dir) {
        report("restarting the agent as the driver for Docker's swarm");
        let marker = marker(&settings.data_dir);
        overlay_files::replace(&marker, &marker.with_extension("new"), b"")?;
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
        docker(&["plugin", "create", &name, &directory.to_string_lossy()])?;
        fs::remove_dir_all(&directory)
            .with_context(|| format!("could not remove {}", directory.display()))?;
    }
    if docker(&["plugin", "inspect", "--format={{.Enabled}}", &name])? != "true" {
        docker(&["plugin", "enable", &name])?;
    }
    report(&format!("Docker's swarm can use the network driver {name}"));
    Ok(())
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
