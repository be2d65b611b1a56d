//! A node that follows Docker Swarm has Docker's addresses, and waits while the host lacks one. It may be that of a VPN which is
//! down, and any other address would carry the traffic past that.

use std::net::IpAddr;

use overlay_api::{
    ApiError,
    types::{Addresses, HostAddress, HostPort},
};
use overlay_cluster::node::{DockerNode, LocalNode};
use overlay_config::SwarmSettings;
use overlay_docker::files::{self, SwarmOptions};
use tracing::warn;

use super::{
    Lifecycle,
    docker_defaults::{CONTROL_PORT, keep_avoiding},
    relocate::{log_move, moved_behind_nat, with_addresses},
};
use crate::{
    host_network::routes,
    member::addresses::{self, NodeAddresses, any_address, is_local},
};

/// Docker's addresses, unless the configuration names others.
pub(crate) fn docker_addresses(
    advertise: Option<IpAddr>,
    docker: SwarmOptions,
    configured: &SwarmSettings,
    any_address: impl FnOnce() -> Option<IpAddr>,
) -> Addresses {
    let has_own = has_own_address(configured);
    let advertise = advertise.filter(|_| !has_own);
    // Such a host stays alone, but the data plane needs an address.
    let is_alone = docker
        .data_path
        .or(advertise)
        .is_some_and(|it| it.is_loopback());
    let data_path = if is_alone {
        any_address()
    } else {
        docker.data_path
    };
    let at = |address, port| HostPort {
        host: HostAddress::Address(address),
        port,
    };
    let listen = docker.listen.map(|listen| {
        let address = if has_own {
            configured.listen.ip()
        } else {
            listen.ip()
        };
        // Docker has taken our usual port beside it, and left its own.
        let port = (listen.port() == CONTROL_PORT + 1).then_some(CONTROL_PORT);
        at(address, port)
    });
    Addresses {
        advertise: advertise.map(|address| at(address, None)),
        listen,
        data_path: data_path
            .filter(|_| configured.data_path.is_none())
            .map(HostAddress::Address),
    }
}

fn has_own_address(configured: &SwarmSettings) -> bool {
    configured.advertise.is_some() || !configured.listen.ip().is_unspecified()
}

/// Whether a data-path address that the host lacks may be that of NAT, rather than one that is missing.
fn may_be_translated(docker: &DockerNode, configured: &SwarmSettings) -> bool {
    let has_had_it = || {
        let options = files::swarm_options(&docker.root).ok();
        options.is_none_or(|it| it.local == docker.advertise)
    };
    match docker.data_path {
        _ if configured.data_path.is_some() => true,
        Some(chosen) if Some(chosen) != docker.advertise => false,
        Some(_) | None => has_own_address(configured) || !has_had_it(),
    }
}

/// Whether a node stays at its data-path address, although that may not be Docker's. An administrator may have chosen it, as that of a
/// VPN, before the cluster followed Docker. `of_default_route` is the address that a node of 0.7.0 took while Docker's was missing.
fn stays(
    (before, now): (Option<&DockerNode>, &DockerNode),
    data_path: IpAddr,
    of_default_route: Option<IpAddr>,
) -> bool {
    let has_docker_moved = before.map_or(now.data_path.is_some(), |before| {
        (before.advertise, before.data_path) != (now.advertise, now.data_path)
    });
    let is_alone = now
        .data_path
        .or(now.advertise)
        .is_some_and(|it| it.is_loopback());
    !has_docker_moved && !is_alone && of_default_route != Some(data_path)
}

impl Lifecycle {
    /// Docker has said which addresses this host has in its swarm. A member that does not run yet starts with them.
    pub(crate) async fn follow(&self, docker: &DockerNode) -> Result<(), ApiError> {
        *self.docker.lock() = Some(docker.clone());
        let is_current = |local: &LocalNode| local.docker.as_ref() == Some(docker);
        if self
            .access()
            .ok()
            .is_none_or(|it| is_current(&it.node.local()))
        {
            return Ok(());
        }
        let mut member = self.member.lock().await;
        let before = self.access()?.node.local();
        let now = self.at_dockers_addresses(before.clone(), docker, false);
        if NodeAddresses::of(&now) == NodeAddresses::of(&before) {
            self.access()?.node.set_docker(docker.clone());
            return Ok(());
        }
        let restarted = self.restart(&mut member, &before, now).await;
        restarted.map_err(|error| ApiError::internal(&error))
    }

    /// The addresses of a host that rebuilds the cluster without being a member. It waits for a missing one: Docker's store may
    /// be a copy, and the address that of its original.
    pub(super) fn first_addresses(
        &self,
        requested: &Addresses,
        docker: &DockerNode,
    ) -> Result<NodeAddresses, ApiError> {
        let selected = addresses::select(requested, &self.effective_settings(), None, None)?;
        if selected.behind.is_some() && !may_be_translated(docker, &self.swarm) {
            let address = selected.data_path;
            let error = format!("Docker's address {address} is not assigned to this host");
            return Err(ApiError::unavailable(error).with_help(
                "bring up the interface or VPN that has it; or, on another host, run `docker swarm init --force-new-cluster`",
            ));
        }
        Ok(selected)
    }

    /// What Docker has last said about this member. `None` if it does not follow Docker Swarm.
    pub(super) fn followed(&self, local: &LocalNode) -> Option<DockerNode> {
        let saved = local.docker.as_ref()?;
        let latest = self.docker.lock().clone().filter(|it| it.id == saved.id);
        latest.or_else(|| Some(saved.clone()))
    }

    /// The same node with Docker's addresses, whether the host has them or not.
    pub(super) fn at_dockers_addresses(
        &self,
        local: LocalNode,
        docker: &DockerNode,
        is_reconfigured: bool,
    ) -> LocalNode {
        let selected = self.select_dockers(&local, docker, is_reconfigured);
        let now = selected.unwrap_or_else(|error| {
            warn!(%error, "could not take the addresses of Docker's swarm; keeping the previous ones");
            NodeAddresses::of(&local)
        });
        if now.data_path != local.data_path {
            log_move(&local, now);
        }
        LocalNode {
            docker: Some(docker.clone()),
            ..with_addresses(local, now)
        }
    }

    fn select_dockers(
        &self,
        local: &LocalNode,
        docker: &DockerNode,
        is_reconfigured: bool,
    ) -> Result<NodeAddresses, ApiError> {
        let of_default_route = routes::default_source(local.data_path);
        if !is_reconfigured
            && local.behind.is_none()
            && stays(
                (local.docker.as_ref(), docker),
                local.data_path,
                of_default_route,
            )
        {
            return Ok(NodeAddresses::of(local));
        }
        let options = SwarmOptions {
            data_path: docker.data_path,
            ..files::swarm_options(&docker.root).unwrap_or_default()
        };
        let advertise = docker.advertise.unwrap_or(local.control.ip());
        let alone = || {
            Some(local.data_path)
                .filter(|it| is_local(*it))
                .or_else(any_address)
        };
        let requested = docker_addresses(Some(advertise), options, &self.swarm, alone);
        let settings = keep_avoiding(&self.swarm, local);
        let port = (!is_reconfigured).then(|| local.gossip.port());
        let mut now = addresses::select_untranslated(&requested, &settings, port)?;
        let has_moved = (now.control.ip(), now.data_path) != (local.control.ip(), local.data_path);
        if !has_moved && !is_reconfigured {
            now = NodeAddresses::of(local);
        }
        let is_new = is_reconfigured || local.docker.as_ref() != Some(docker);
        now.behind = if is_local(now.data_path) {
            None
        } else if now.data_path == local.data_path {
            let lost = local.behind.filter(|it| !is_local(*it));
            lost.and_then(|_| moved_behind_nat(local)?.behind)
                .or(local.behind)
        } else if is_new && may_be_translated(docker, &self.swarm) {
            let translated = addresses::select(&requested, &settings, port, None);
            translated.ok().and_then(|it| it.behind)
        } else {
            None
        };
        Ok(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_change_of_dockers_addresses_takes_a_node_off_a_private_link() {
        let [public, private, next] =
            [[192, 0, 2, 1], [10, 8, 0, 1], [192, 0, 2, 9]].map(IpAddr::from);
        let at = |advertise| DockerNode {
            id: "node".to_owned(),
            root: "/var/lib/docker".into(),
            advertise: Some(advertise),
            data_path: None,
        };

        for (before, now, own, expected) in [
            (None, public, private, true),
            (Some(public), public, private, true),
            (Some(public), next, private, false),
            // It has taken a substitute.
            (Some(private), private, public, false),
        ] {
            let docker = (before.map(at), at(now));
            let found = stays((docker.0.as_ref(), &docker.1), own, Some(public));

            assert_eq!(found, expected, "{docker:?} at {own}");
        }
    }
}
