//! The NICs below the host's interfaces, and their offloads.

use std::{fs, path::Path};

use overlay_kernel::netlink::{Feature, Socket, feature};

/// Their table of tunnel ports has one entry for VXLAN.
pub(crate) const WITH_ONE_PORT: [&str; 5] = ["be2net", "bnxt_en", "enic", "fm10k", "mlx4_core"];

const OF_VMXNET3: [u16; 2] = [DOCKERS_PORT, 8472];
const DOCKERS_PORT: u16 = 4789;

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

    /// Whether it only offloads tunnels at other ports than this one.
    pub(crate) fn refuses(&self, port: u16) -> bool {
        self.driver == "vmxnet3" && !OF_VMXNET3.contains(&port)
    }

    /// Whether it segments TCP, but perhaps not inside the packets that the programs encapsulate for this port.
    fn lacks_offload(&self, port: u16) -> bool {
        let may_prefer_docker =
            WITH_ONE_PORT.contains(&self.driver.as_str()) && port != DOCKERS_PORT;
        self.splits_tcp
            && (!self.splits_tunnels
                || self.only_offloads_device()
                || self.refuses(port)
                || may_prefer_docker)
    }
}

/// The same for an interface with these NICs. One that has none, such as a veth device, is judged by its own features.
pub(super) fn lack_offload(ifindex: u32, nics: &[Nic], port: u16) -> bool {
    let is_plain = || segmentation(ifindex) == Some([true, false]);
    nics.iter().any(|it| it.lacks_offload(port)) || nics.is_empty() && is_plain()
}

/// Whether an interface segments TCP, and tunnels.
fn segmentation(ifindex: u32) -> Option<[bool; 2]> {
    let has = |name| Some(feature(ifindex, name).ok()? == Feature::On);
    Some([has("tx-tcp-segmentation")?, has("tx-udp_tnl-segmentation")?])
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
    let [splits_tcp, splits_tunnels] = segmentation(link.ifindex)?;
    Some(Nic {
        name: name.to_owned(),
        driver: driver.file_name()?.to_str()?.to_owned(),
        splits_tcp,
        splits_tunnels,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_nic_gets_lanes_if_it_segments_tcp_but_not_this_tunnel() {
        for (driver, [splits_tcp, splits_tunnels], port, expected) in [
            ("gve", [true, false], 4788, true),
            ("virtio_net", [true, true], 4789, true),
            ("vmxnet3", [true, true], 4788, true),
            ("vmxnet3", [true, true], 8472, false),
            ("bnxt_en", [true, true], 4788, true),
            ("bnxt_en", [true, true], 4789, false),
            ("mlx5_core", [true, true], 4788, false),
            ("ena", [false, false], 4788, false),
        ] {
            let nic = Nic {
                name: "eth0".to_owned(),
                driver: driver.to_owned(),
                splits_tcp,
                splits_tunnels,
            };
            assert_eq!(nic.lacks_offload(port), expected, "{nic:?} at {port}");
        }
    }
}
