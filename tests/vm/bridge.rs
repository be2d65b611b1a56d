//! The same traffic on a bridge with a vxlan device and on the agent's network.

use overlay_tests::beside_bridge::Comparison;

use crate::kernel::{has_netkit, load};

#[test]
fn generated_traffic_arrives_as_on_a_bridge() {
    load("bridge");
    let comparison = if has_netkit() {
        Comparison {
            config: "datapath: {interfaces: netkit}\n",
            network: &["--opt", "encrypted"],
            cards: false,
        }
    } else {
        Comparison::default()
    };
    comparison.run(1, 30).expect("no difference");
}
