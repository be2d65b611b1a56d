//! The NICs below the host's interfaces, and their offloads.

use std::{fs, path::Path};

use overlay_kernel::netlink::{Feature, Socket, feature};

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Nic {
    pub(crate) name: String,
    pub(crate) driver: String,
    /// Whether it has TSO.
    pub(crate) splits_tcp: bool,
    pub(crate) splits_tunnels: bool,
}

impl Nic {
    /// Whether it segments the packets of the kernel's vxlan device, but not those that the programs encapsulate.
    pub(super) fn only_offloads_device(&self) -> bool {
        self.splits_tunnels && self.driver == "virtio_net"
    }
}

/// The interface itself, or the NICs of a bond, a VLAN or a bridge.
pub(crate) fn below(name: &str) -> Vec<Nic> {
    let directory = Path::new("/sys/class/net").join(name);
    let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
    let lower =
        entries.filter_map(|it| Some(below(it.file_name().to_str()?.strip_prefix("lower_")?)));
    lower.flatten().chain(read(name, &directory)).collect()
}

fn read(name: &str, directory: &Path) -> Option<Nic> {
    let driver = fs::read_link(directory.join("device/driver")).ok()?;
    let link = Socket::open().ok()?.link_by_name(name).ok()?;
    // After `nsenter --net`, /sys still shows the interfaces of another namespace.
    if fs::read_to_string(directory.join("address"))
        .ok()?
        .trim()
        .parse()
        .ok()
        != link.mac
    {
        return None;
    }
    let has = |name| Some(feature(link.ifindex, name).ok()? == Feature::On);
    Some(Nic {
        name: name.to_owned(),
        driver: driver.file_name()?.to_str()?.to_owned(),
        splits_tcp: has("tx-tcp-segmentation")?,
        splits_tunnels: has("tx-udp_tnl-segmentation")?,
    })
}
