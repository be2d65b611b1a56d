//! The alias of an interface names the agent that owns it, by its run directory.

use std::path::Path;

use overlay_kernel::netlink::Link;

const PREFIX: &str = "overlay ";

/// Where the agent inside Docker's managed plugin has the host's directories.
const HOST_IN_PLUGIN: &str = "/host";

/// The alias of interfaces that belong to the agent with this run directory.
pub(super) fn alias(run_dir: &Path) -> String {
    format!("{PREFIX}{}", run_dir.display())
}

/// The run directory of the agent that owns an interface, unless it is this one. The package's agent takes over from the
/// plugin's, which has another path for the same directory.
pub(super) fn other_owner<'a>(link: &'a Link, run_dir: &Path) -> Option<&'a Path> {
    let owner = Path::new(link.alias.as_deref()?.strip_prefix(PREFIX)?);
    (on_host(owner) != on_host(run_dir)).then_some(owner)
}

fn on_host(path: &Path) -> &Path {
    let relative = path.strip_prefix(HOST_IN_PLUGIN);
    relative
        .or_else(|_outside| path.strip_prefix("/"))
        .unwrap_or(path)
}
