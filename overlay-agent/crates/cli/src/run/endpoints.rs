//! The endpoints of one `overlay run`, attached and detached together.

use std::{net::IpAddr, path::PathBuf, time::Duration};

use nix::unistd;
use overlay_api::{
    Client, ClientError, ErrorKind,
    types::{
        AttachRequest, Detach, Drain, EndpointInfo, EndpointOptions, ListEndpoints, TaskAttach,
    },
};
use tokio::time::Instant;

use super::Run;
use crate::{
    LONGEST_DRAIN,
    failure::{message, warn},
};

/// How often to check that the endpoints still exist.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How long to wait for a restarting agent, and how often to retry.
const RESTART_TIMEOUT: Duration = Duration::from_secs(4);
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

pub(super) struct Endpoints<'a> {
    client: &'a Client,
    name: String,
    attached: Vec<EndpointInfo>,
}

impl<'a> Endpoints<'a> {
    pub(super) fn new(client: &'a Client, name: String) -> Self {
        Self {
            client,
            name,
            attached: Vec::new(),
        }
    }

    /// Attaches this thread's namespace to each network in order, as eth0, eth1 and so on. After an error some may be
    /// attached; `detach` removes them.
    pub(super) async fn attach(&mut self, run: &Run) -> anyhow::Result<()> {
        let netns = PathBuf::from(format!("/proc/{}/ns/net", unistd::gettid()));
        if let (Some(service), []) = (&run.service, run.interfaces.as_slice()) {
            return self.attach_task(service, run, netns).await;
        }
        for interface in &run.interfaces {
            let request = AttachRequest {
                netns: netns.clone(),
                network: interface.network.clone(),
                name: self.name.clone(),
                addresses: interface.addresses.clone(),
                mac: interface.mac,
                service: run.service.clone(),
                options: EndpointOptions {
                    aliases: [run.aliases.as_slice(), &interface.aliases].concat(),
                    ports: interface.ports.clone(),
                    source_check: run.source_check,
                    rules: run.rules.clone(),
                },
                ..AttachRequest::default()
            };
            let made = self.client.send(request).await?;
            for warning in &made.warnings {
                warn(&format!("warning: {warning}"));
            }
            self.attached.push(made);
        }
        Ok(())
    }

    /// Attaches it to every network of its service.
    async fn attach_task(
        &mut self,
        service: &str,
        run: &Run,
        netns: PathBuf,
    ) -> anyhow::Result<()> {
        let request = TaskAttach {
            service: service.to_owned(),
            netns,
            name: self.name.clone(),
            options: EndpointOptions {
                aliases: run.aliases.clone(),
                ports: run.ports.clone(),
                source_check: run.source_check,
                rules: run.rules.clone(),
            },
        };
        self.attached = self.client.send(request).await?;
        for warning in self.attached.iter().flat_map(|made| &made.warnings) {
            warn(&format!("warning: {warning}"));
        }
        Ok(())
    }

    pub(super) fn client(&self) -> &'a Client {
        self.client
    }

    pub(super) fn addresses(&self) -> Vec<IpAddr> {
        self.attached
            .iter()
            .flat_map(EndpointInfo::addresses)
            .collect()
    }

    /// Lines of /etc/hosts: each address with the name.
    pub(super) fn hosts(&self) -> String {
        let lines: Vec<String> = self
            .addresses()
            .into_iter()
            .map(|address| format!("{address}\t{}\n", self.name))
            .collect();
        lines.concat()
    }

    /// Waits until two consecutive polls find no endpoint in the namespace. Any endpoint counts, because a task's
    /// endpoints change when its service's networks do.
    pub(super) async fn removed(&self) {
        let Some(first) = self.attached.first() else {
            return std::future::pending().await;
        };
        let mut missed = 0;
        while missed < 2 {
            tokio::time::sleep(POLL_INTERVAL).await;
            // An unreachable agent does not mean that they were removed.
            if let Ok(all) = self.client.send(ListEndpoints::of(first.namespace)).await {
                let is_there = all.iter().any(|one| one.namespace == first.namespace);
                missed = if is_there { 0 } else { missed + 1 };
            }
        }
    }

    /// For a task, waits until its connections have closed or its service's drain time has expired. Retries while the
    /// agent restarts.
    pub(super) async fn drain(&self, is_task: bool) {
        let Some(first) = self.attached.first().filter(|_| is_task) else {
            return;
        };
        let client = self.client.clone().with_timeout(LONGEST_DRAIN);
        let until = Instant::now() + RESTART_TIMEOUT;
        loop {
            // By name, because the task's endpoints may have changed; by namespace, because names are only unique per
            // network.
            let request = Drain {
                name: self.name.clone(),
                network: None,
                inode: Some(first.namespace.inode),
            };
            match client.send(request).await {
                Ok(_) => return,
                Err(ClientError::Refused(error)) if error.kind != ErrorKind::Unavailable => {
                    return;
                }
                Err(error) if Instant::now() >= until => {
                    let error = anyhow::Error::from(error);
                    let error = error.context(format!(
                        "could not drain task {} (stopping it now)",
                        self.name
                    ));
                    warn(&message(&error));
                    return;
                }
                Err(_may_come_back) => tokio::time::sleep(RETRY_INTERVAL).await,
            }
        }
    }

    /// Detaches all endpoints. Failures are reported and left to the agent's audit, which finds the namespace gone.
    pub(super) async fn detach(self) {
        for endpoint in self.attached {
            let request = Detach {
                name: endpoint.id,
                network: None,
            };
            match self.client.send(request).await {
                Ok(_) => {}
                Err(ClientError::Refused(error)) if error.kind == ErrorKind::NotFound => {}
                Err(error) => {
                    let error = anyhow::Error::from(error).context(format!(
                        "could not detach {} from network {} (the agent will remove it at the next audit)",
                        self.name, endpoint.network
                    ));
                    warn(&message(&error));
                }
            }
        }
    }
}
