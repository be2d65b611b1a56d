//! The collect-metadata vxlan device. It handles the packets that the programs leave to the kernel, and keeps the UDP
//! port open: otherwise the kernel would not aggregate tunnelled packets (GRO). Its alias names the agent that owns
//! this namespace.

use std::path::PathBuf;

use nix::libc;
use overlay_datapath::control::Action;
use overlay_kernel::netlink::{Error, Link, Socket, VxlanDevice, VxlanSettings};
use overlay_model::chain;

use super::{
    gateway::delete,
    ownership::{alias, other_owner},
    port_users::{PortHolder, holder},
    sysctl::{forward, set_ipv6},
};

/// The name is fixed, because a network namespace has only one agent.
pub(crate) const NAME: &str = "ovl-vxlan";

/// The kernel's maximum: a packet too big for the underlay is then fragmented on the outside instead of being
/// refused.
const MTU: u32 = 65_485;

#[derive(Debug, thiserror::Error)]
pub(crate) enum TunnelError {
    #[error(
        "interface {NAME} already exists and was not created by overlay; rename it, or delete it with `ip link \
         delete {NAME}`"
    )]
    Foreign,
    #[error(
        "this network namespace belongs to the agent with run directory {}; start the agent with that --run-dir, or \
         remove it with `overlay-agent uninstall --run-dir {} --data-dir …`", .run_dir.display(), .run_dir.display()
    )]
    OtherAgent { run_dir: PathBuf },
    #[error(
        "UDP port {port} is in use by {holder}; free the port, or set a different datapath.port on every node"
    )]
    PortInUse { port: u16, holder: PortHolder },
    #[error("could not set up vxlan device {NAME}")]
    Netlink(#[from] Error),
}

/// The desired state of the device.
#[derive(Clone, Debug)]
pub(super) struct Tunnel {
    /// UDP port.
    pub(super) port: u16,
    /// Run directory of the agent that owns it.
    pub(super) run_dir: PathBuf,
    /// The index by which the eBPF programs know it, once it exists.
    pub(super) ifindex: Option<u32>,
}

impl Tunnel {
    /// Creates or repairs the device; returns its index and what was done. A recreated device gets its previous index,
    /// if that is still free.
    pub(super) fn ensure(
        &mut self,
        socket: &mut Socket,
    ) -> Result<(u32, Option<Action>), TunnelError> {
        let wanted = VxlanSettings::external(self.port);
        let (link, was_created) = match self.find(socket)? {
            Some(link) if link.vxlan == Some(wanted) => (link, false),
            Some(link) => {
                delete(socket, link.ifindex)?;
                (self.create(socket, wanted)?, true)
            }
            None => (self.create(socket, wanted)?, true),
        };
        let was_repaired = self.configure(socket, &link).inspect_err(|_| {
            if was_created && let Err(leftover) = delete(socket, link.ifindex) {
                tracing::warn!(
                    error = chain(&leftover),
                    "could not remove partially created interface {NAME}"
                );
            }
        })?;
        self.ifindex = Some(link.ifindex);
        let action = match (was_created, was_repaired) {
            (true, _) => Some(Action::Added),
            (false, true) => Some(Action::Changed),
            (false, false) => None,
        };
        Ok((link.ifindex, action))
    }

    /// Deletes the device, if it is ours; returns whether there was one.
    pub(super) fn remove(&self, socket: &mut Socket) -> Result<bool, TunnelError> {
        let Some(link) = self.find(socket)? else {
            return Ok(false);
        };
        delete(socket, link.ifindex)?;
        Ok(true)
    }

    /// The device, unless another program or agent owns it.
    pub(super) fn find(&self, socket: &mut Socket) -> Result<Option<Link>, TunnelError> {
        let Some(link) = socket.find_link(NAME)? else {
            return Ok(None);
        };
        if !link.vxlan.is_some_and(|settings| settings.is_external) {
            return Err(TunnelError::Foreign);
        }
        match other_owner(&link, &self.run_dir) {
            Some(owner) => Err(TunnelError::OtherAgent {
                run_dir: owner.to_owned(),
            }),
            None => Ok(Some(link)),
        }
    }

    fn create(&self, socket: &mut Socket, settings: VxlanSettings) -> Result<Link, TunnelError> {
        let device = VxlanDevice {
            name: NAME,
            mac: None,
            mtu: Some(MTU),
            settings,
        };
        let created = match self.ifindex {
            Some(ifindex) => match socket.create_vxlan_at(&device, ifindex) {
                Err(error) if error.errno() == Some(libc::EBUSY) || error.is_exists() => {
                    socket.create_vxlan(&device)
                }
                created => created,
            },
            None => socket.create_vxlan(&device),
        };
        created.map_err(|error| self.explain(socket, error))
    }

    /// Returns whether anything changed.
    fn configure(&self, socket: &mut Socket, link: &Link) -> Result<bool, TunnelError> {
        let alias = alias(&self.run_dir);
        let has_alias = link.alias.as_ref() == Some(&alias);
        let has_mtu = link.mtu == MTU;
        if !has_alias {
            socket.set_alias(link.ifindex, &alias)?;
        }
        if !has_mtu {
            socket.set_mtu(link.ifindex, MTU)?;
        }
        if !link.is_up() {
            // It has no neighbours to announce itself to.
            set_ipv6(NAME, "disable_ipv6", "1")?;
            socket
                .set_up(link.ifindex)
                .map_err(|error| self.explain(socket, error))?;
        }
        // `xdp_underlay` looks up routes as if packets came from here. `from_tunnel` takes every real packet from
        // here.
        let has_changed = forward(NAME)?;
        Ok(!has_alias || !has_mtu || !link.is_up() || has_changed)
    }

    /// Adds the port's user to the kernel's bare `EADDRINUSE` or `EEXIST`.
    fn explain(&self, socket: &mut Socket, error: Error) -> TunnelError {
        if !matches!(error.errno(), Some(libc::EADDRINUSE | libc::EEXIST)) {
            return error.into();
        }
        let port = self.port;
        match holder_of(socket, port) {
            Ok(Some(holder)) => TunnelError::PortInUse { port, holder },
            Ok(None) | Err(_) => error.into(),
        }
    }
}

/// The user of the UDP port, other than our own device.
pub(crate) fn holder_of(socket: &mut Socket, port: u16) -> Result<Option<PortHolder>, Error> {
    holder(socket, port, NAME)
}
