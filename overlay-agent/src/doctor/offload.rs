//! Network cards that leave the splitting of tunnel packets to the processor.

use std::{collections::BTreeSet, fs, path::Path};

use overlay_api::types::Check;
use overlay_kernel::netlink::{Feature, feature};

use super::{ok, warn};
use crate::{plumbing::interface_name, shared::Shared};

/// `examples/iperf3.sh` looks for it.
const NAME: &str = "tunnel offload";

/// Their table of tunnel ports has one entry for VXLAN.
const WITH_ONE_PORT: [&str; 5] = ["be2net", "bnxt_en", "enic", "fm10k", "mlx4_core"];

const OF_VMXNET3: [u16; 2] = [4789, 8472];

#[derive(Debug, Eq, Ord, PartialEq, PartialOrd)]
struct Card {
    name: String,
    driver: String,
    splits_tunnels: bool,
}

pub(super) fn cards(shared: &Shared) -> Vec<Check> {
    let routes = &shared.summary().underlay_routes;
    let devices: BTreeSet<u32> = routes.values().map(|route| route.ifindex).collect();
    let cards: BTreeSet<Card> = devices
        .into_iter()
        .flat_map(|it| below(&interface_name(it)))
        .collect();
    let settings = &shared.settings;
    let check = |card| judge(card, settings.port, settings.docker.is_for_swarm);
    cards.iter().filter_map(check).collect()
}

/// The device itself, or the cards of a bond, a VLAN or a bridge.
fn below(name: &str) -> Vec<Card> {
    let directory = Path::new("/sys/class/net").join(name);
    let card = || {
        let driver = fs::read_link(directory.join("device/driver")).ok()?;
        let ifindex = nix::net::if_::if_nametoindex(name).ok()?;
        Some(Card {
            name: name.to_owned(),
            driver: driver.file_name()?.to_str()?.to_owned(),
            splits_tunnels: feature(ifindex, "tx-udp_tnl-segmentation").ok()? == Feature::On,
        })
    };
    let entries = fs::read_dir(&directory).into_iter().flatten().flatten();
    let lower =
        entries.filter_map(|it| Some(below(it.file_name().to_str()?.strip_prefix("lower_")?)));
    lower.flatten().chain(card()).collect()
}

fn judge(card: &Card, port: u16, is_beside_docker: bool) -> Option<Check> {
    const COST: &str = "a stream may only have half the speed of Docker's driver";
    let Card { name, driver, .. } = card;
    if !card.splits_tunnels {
        let detail = format!(
            "{name} ({driver}) has none, so the processor splits the packets of any overlay network"
        );
        Some(ok(NAME, detail))
    } else if driver == "vmxnet3" && !OF_VMXNET3.contains(&port) {
        Some(warn(
            NAME,
            format!(
                "{name} ({driver}) offloads VXLAN at port 4789, but this cluster uses {port}: {COST}"
            ),
            "this only affects performance; to free port 4789, create Docker Swarm with `docker swarm init --data-path-port 4788`",
        ))
    } else if WITH_ONE_PORT.contains(&driver.as_str()) && is_beside_docker {
        Some(warn(
            NAME,
            format!(
                "{name} ({driver}) offloads VXLAN at one port, which Docker may have taken: {COST}"
            ),
            format!(
                "this only affects performance; if `ethtool --show-tunnels {name}` lacks port {port}, keep services with large \
                 transfers on Docker's driver"
            ),
        ))
    } else {
        None
    }
}

#[cfg(test)]
mod tests {
    use overlay_api::types::CheckVerdict::{Ok, Warn};

    use super::*;

    #[test]
    fn only_a_card_that_may_favour_dockers_port_warns() {
        for (driver, splits_tunnels, port, is_beside_docker, expected) in [
            ("vmxnet3", true, 4788, true, Some(Warn)),
            ("vmxnet3", true, 4789, true, None),
            ("vmxnet3", false, 4788, true, Some(Ok)),
            ("bnxt_en", true, 4789, true, Some(Warn)),
            ("bnxt_en", true, 4789, false, None),
            ("mlx5_core", true, 4788, true, None),
        ] {
            let card = Card {
                name: "eth0".to_owned(),
                driver: driver.to_owned(),
                splits_tunnels,
            };
            let verdict = judge(&card, port, is_beside_docker).map(|check| check.verdict);
            assert_eq!(verdict, expected, "{card:?} at {port}");
        }
    }
}
