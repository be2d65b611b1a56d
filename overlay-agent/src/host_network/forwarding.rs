//! Turns on forwarding where nobody else has, and off again.
//!
//! Docker only closes `FORWARD` if it finds forwarding off. So `net.ipv4.ip_forward` and `net.ipv6.conf.default.forwarding`
//! stay 0. Whoever sets them wants a router, and takes over. Until then, a guard among the agent's rules only lets the
//! gateway's packets pass.

use std::{fs, path::Path};

use overlay_files::FileError;
use serde::{Deserialize, Serialize};

use super::{
    GatewayError, TUNNEL_NAME,
    sysctl::{self, FORWARDING, change, get, host_interfaces},
};

/// In the run directory, which lasts as long as the sysctls.
const FILE: &str = "forwarding.json";

/// For each family that is forwarded only for the gateway's sake, the interfaces that had forwarding on before.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
pub(crate) struct Forwarding {
    pub(crate) ipv4: Option<Vec<String>>,
    pub(crate) ipv6: Option<Vec<String>>,
    /// Whether `net.ipv6.conf.default.forwarding` may be 1 by the agent's doing.
    is_enabling: bool,
}

/// Whether the whole host forwards a family.
pub(super) fn is_on(is_v4: bool) -> bool {
    forwards(is_v4, "all")
}

fn forwards(is_v4: bool, interface: &str) -> bool {
    get(is_v4, interface, FORWARDING).is_some_and(|value| value != 0)
}

impl Forwarding {
    pub(crate) fn read(run_dir: &Path) -> Self {
        let text = fs::read(run_dir.join(FILE)).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    fn write(&self, run_dir: &Path) -> Result<(), FileError> {
        let path = run_dir.join(FILE);
        if *self == Self::read(run_dir) {
            return Ok(());
        }
        let text = serde_json::to_vec(self)
            .map_err(|error| FileError::of("write", &path)(error.into()))?;
        overlay_files::replace(&path, &path.with_extension("new"), &text)
    }

    /// The record, without the families that another program has taken over.
    fn current(run_dir: &Path) -> Self {
        let mut this = Self::read(run_dir);
        this.ipv4.take_if(|_| is_on(true));
        this.ipv6
            .take_if(|_| !this.is_enabling && forwards(false, "default"));
        this
    }

    /// Records the settings that [`Self::enable`] will change.
    pub(super) fn claim(run_dir: &Path, needs_ipv6: bool) -> Result<Self, FileError> {
        let routers = |is_v4| {
            let mut names = host_interfaces(is_v4);
            names.retain(|name| forwards(is_v4, name));
            names
        };
        let mut this = Self::current(run_dir);
        if !is_on(true) {
            this.ipv4.get_or_insert_with(|| routers(true));
        }
        if needs_ipv6 && !is_on(false) {
            (this.ipv6, this.is_enabling) = (Some(routers(false)), true);
        }
        this.write(run_dir)?;
        Ok(this)
    }

    /// The interfaces whose packets the host forwarded before; `None` if the family needs no guard.
    pub(super) fn unguarded(&self, is_v4: bool) -> Option<Vec<String>> {
        if is_v4 {
            return self.ipv4.clone();
        }
        let mut names = self.ipv6.as_ref().map(|_| host_interfaces(false))?;
        names.retain(|name| get(false, name, "force_forwarding") == Some(1));
        Some(names)
    }

    pub(super) fn enable(mut self, run_dir: &Path) -> Result<(), GatewayError> {
        if self.ipv4.is_some() {
            set_each(true, |_| true)?;
        }
        if let Some(routers) = self.ipv6.as_ref().filter(|_| self.is_enabling) {
            set_ipv6(1, routers)?;
            self.is_enabling = false;
        }
        Ok(self.write(run_dir)?)
    }
}

/// Restores the recorded settings; returns the names of what was turned off.
pub(super) fn disable(run_dir: &Path) -> Result<Vec<String>, GatewayError> {
    let Forwarding { ipv4, ipv6, .. } = Forwarding::current(run_dir);
    let mut names = Vec::new();
    if let Some(routers) = ipv4 {
        set_each(true, |name| routers.contains(name))?;
        names.push("IPv4 forwarding".to_owned());
    }
    if let Some(routers) = ipv6 {
        set_ipv6(0, &routers)?;
        sysctl::forward(TUNNEL_NAME)?;
        names.push("IPv6 forwarding".to_owned());
    }
    overlay_files::remove(&run_dir.join(FILE))?;
    Ok(names)
}

/// For IPv6, `all` alone decides about forwarding. It also overwrites the interfaces' own settings, with which they would
/// ignore router advertisements.
fn set_ipv6(all: i32, routers: &[String]) -> Result<(), overlay_kernel::netlink::Error> {
    sysctl::keeping_advertised_routes(|| {
        change(false, "all", FORWARDING, all)?;
        set_each(false, |name| routers.contains(name))
    })
}

fn set_each(
    is_v4: bool,
    is_on: impl Fn(&String) -> bool,
) -> Result<(), overlay_kernel::netlink::Error> {
    let set = |name: String| change(is_v4, &name, FORWARDING, is_on(&name).into()).map(drop);
    set("default".to_owned())?;
    host_interfaces(is_v4).into_iter().try_for_each(set)
}
