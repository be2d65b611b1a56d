//! Finds installations of Docker with which the driver cannot work. `overlay-agent enable-plugin` refuses them.

use std::{
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use overlay_api::{ApiError, types::Check};
use overlay_docker::{PLUGIN, engine::Engine};

use super::{fail, failure, problems::DOCKER};
use crate::agent::{Agent, docker::records::plugin_marker};

const TIMEOUT: Duration = Duration::from_secs(3);

/// They crash when a container leaves the network that has its default route (<https://github.com/moby/moby/issues/51554>).
const CRASHING: [&str; 3] = ["29.0.0", "29.0.1", "29.0.2"];

/// Where Docker mounts the network namespaces of its containers.
const NAMESPACES: &str = "/run/docker/netns";

pub(super) async fn check(agent: &Agent) -> Option<Check> {
    let (settings, client) = (&agent.settings, &agent.docker.client);
    if !settings.docker.is_there() {
        return None;
    }
    let release = async |engine: Engine| Ok(engine.release().to_owned());
    if let Err(error) = check_engine(&client.ask(TIMEOUT, release).await?) {
        return Some(failure(DOCKER, error));
    }
    if !plugin_marker(&settings.data_dir).exists() {
        return None;
    }
    let asking = async |engine: Engine| engine.has_plugin(PLUGIN).await;
    let is_enabled = client.ask(TIMEOUT, asking).await?;
    (!is_enabled).then(|| {
        fail(
            DOCKER,
            format!("the plugin {PLUGIN} is disabled or was removed, so no task can start on networks of this driver here"),
            "run `overlay-agent enable-plugin`",
        )
    })
}

/// Checks this host's Docker, which has this version.
pub(crate) fn check_engine(release: &str) -> Result<(), ApiError> {
    if crashes(release) {
        let error =
            format!("Docker {release} crashes when a container leaves a network of a plugin");
        return Err(ApiError::conflict(error).with_help("upgrade Docker to 29.0.3 or later"));
    }
    if overlay_files::blocking(hides_namespaces) {
        let error = "dockerd runs in a mount namespace of its own, so the agent cannot reach its containers";
        let help = "if Docker is a snap, replace it with the package docker.io or docker-ce; otherwise remove MountFlags=, PrivateTmp= and the like from docker.service";
        return Err(ApiError::conflict(error).with_help(help));
    }
    Ok(())
}

fn crashes(release: &str) -> bool {
    release
        .split(['+', '-', '~'])
        .next()
        .is_some_and(|it| CRASHING.contains(&it))
}

/// False if that cannot be told.
fn hides_namespaces() -> bool {
    let (own, init) = (Path::new("/proc/self"), Path::new("/proc/1"));
    let link = |process: &Path, name| fs::read_link(process.join(name)).ok();
    let read = |process: &Path, name| fs::read_to_string(process.join(name)).unwrap_or_default();
    let processes = fs::read_dir("/proc")
        .into_iter()
        .flatten()
        .flatten()
        .map(|it| it.path());
    // Others run in containers, or without root.
    let daemons: Vec<PathBuf> = processes
        .filter(|it| read(it, "comm") == "dockerd\n" && link(it, "ns/net") == link(own, "ns/net"))
        .collect();
    let is_hidden = |daemon: &PathBuf| {
        [own, init]
            .iter()
            .all(|it| link(it, "ns/mnt") != link(daemon, "ns/mnt"))
            && !propagates(&read(daemon, "mountinfo"), &read(own, "mountinfo"))
    };
    !daemons.is_empty() && daemons.iter().all(is_hidden)
}

/// Whether mounts in [`NAMESPACES`] reach another mount namespace. Both are given by their `mountinfo`.
fn propagates(from: &str, to: &str) -> bool {
    let mounts = from
        .lines()
        .filter_map(|line| Some((line.split(' ').nth(4)?, line)));
    let above = mounts.filter(|(point, _)| Path::new(NAMESPACES).starts_with(point));
    let (_, nearest) = above
        .max_by_key(|(point, _)| point.len())
        .unwrap_or_default();
    let group = nearest.split(' ').find_map(|it| it.strip_prefix("shared:"));
    group.is_some_and(|group| {
        ["shared", "master"]
            .iter()
            .any(|kind| to.contains(&format!(" {kind}:{group} ")))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_releases_of_29_are_refused() {
        let releases = [
            "29.0.0-rc.1",
            "29.0.2+dfsg1",
            "29.0.3",
            "29.0.10",
            "20.10.24+dfsg1",
            "",
        ];

        assert_eq!(
            releases.map(crashes),
            [true, true, false, false, false, false]
        );
    }

    #[test]
    fn mounts_reach_peers_and_slaves() {
        let run = |tags| {
            format!(
                "1 0 8:1 / / rw shared:1 - ext4 sda rw\n2 1 0:2 / /run rw {tags} - tmpfs run rw\n"
            )
        };
        for (dockers, ours, is_reached) in [
            ("shared:5", "shared:5", true),
            ("shared:5", "shared:9 master:5", true),
            ("master:5", "shared:5", false),
            ("shared:50 master:5", "shared:5", false),
        ] {
            assert_eq!(
                propagates(&run(dockers), &run(ours)),
                is_reached,
                "{dockers}"
            );
        }
    }
}
