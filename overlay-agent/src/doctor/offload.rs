//! Network cards that leave the splitting of tunnel packets to the processor.

use std::collections::BTreeSet;

use overlay_api::types::Check;

use super::{ok, warn};
use crate::{
    host_network::{
        interface_name,
        nics::{Nic, WITH_ONE_PORT, below},
    },
    shared::Shared,
};

/// `examples/iperf3.sh` looks for it.
const NAME: &str = "tunnel offload";

pub(super) fn cards(shared: &Shared) -> Vec<Check> {
    let routes = &shared.summary().underlay_routes;
    let devices: BTreeSet<u32> = routes.values().map(|route| route.ifindex).collect();
    let cards: BTreeSet<Nic> = devices
        .into_iter()
        .flat_map(|it| below(&interface_name(it)))
        .collect();
    let settings = &shared.settings;
    let check = |card: &Nic| judge(card, settings.port, settings.docker.is_for_swarm);
    cards.iter().filter_map(check).collect()
}

fn judge(card: &Nic, port: u16, is_beside_docker: bool) -> Option<Check> {
    const COST: &str = "a stream outside of a lane may only have half the speed of Docker's driver";
    let Nic { name, driver, .. } = card;
    if !card.splits_tunnels {
        let detail = format!(
            "{name} ({driver}) has none, so the processor splits the packets of any tunnel"
        );
        Some(ok(NAME, detail))
    } else if card.refuses(port) {
        Some(warn(
            NAME,
            format!(
                "{name} ({driver}) offloads VXLAN at ports 4789 and 8472, but this cluster uses {port}: {COST}"
            ),
            "this only affects performance; it also offloads port 8472, which works beside Docker Swarm. Before the first `overlay setup` \
             or network, run `overlay-agent enable-plugin`, `overlay swarm init --data-path-port 8472` and `overlay swarm update \
             --follow-docker` on a manager",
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
            ("vmxnet3", true, 8472, true, None),
            ("vmxnet3", false, 4788, true, Some(Ok)),
            ("bnxt_en", true, 4789, true, Some(Warn)),
            ("bnxt_en", true, 4789, false, None),
            ("mlx5_core", true, 4788, true, None),
        ] {
            let card = Nic {
                name: "eth0".to_owned(),
                driver: driver.to_owned(),
                splits_tcp: true,
                splits_tunnels,
            };
            let verdict = judge(&card, port, is_beside_docker).map(|check| check.verdict);
            assert_eq!(verdict, expected, "{card:?} at {port}");
        }
    }
}
