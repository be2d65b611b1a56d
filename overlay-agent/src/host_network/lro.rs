//! Large receive offload (LRO): a card merges TCP segments in a way that cannot be undone. The kernel switches it off on
//! every host that forwards packets. The programs forward without the kernel, so the agent does the same.

use overlay_kernel::netlink::{Error, Feature, Link, Socket, disable_feature, feature};
use overlay_model::chain;
use tracing::{debug, info};

use super::underlay::host_links;

const FEATURE: &str = "rx-lro";

/// The host's interfaces that have it on.
pub(crate) fn interfaces() -> Result<Vec<Link>, Error> {
    let mut links = host_links(&mut Socket::open()?)?;
    // A host may have thousands of veth pairs.
    links.retain(|link| {
        link.kind.as_deref() != Some("veth")
            && feature(link.ifindex, FEATURE).is_ok_and(|state| state == Feature::On)
    });
    Ok(links)
}

/// Switches it off. `overlay doctor` names the interfaces on which that fails.
pub(crate) fn disable() {
    let disable = || -> Result<(), Error> {
        for link in interfaces()? {
            disable_feature(link.ifindex, FEATURE)?;
            if feature(link.ifindex, FEATURE)? != Feature::On {
                info!(interface = link.name, "disabled large receive offload");
            }
        }
        Ok(())
    };
    if let Err(error) = disable() {
        debug!(
            error = chain(&error),
            "could not disable large receive offload"
        );
    }
}
