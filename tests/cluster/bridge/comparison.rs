//! The same traffic on a bridge with a vxlan device and on the agent's network.

use overlay_tests::beside_bridge::Comparison;

#[test]
fn generated_traffic_arrives_as_on_a_bridge() {
    Comparison::default().run(2, 40).expect("no difference");
}

#[test]
fn generated_traffic_arrives_as_on_a_bridge_through_the_vxlan_device() {
    let comparison = Comparison {
        config: "datapath: {encap: device}\n",
        ..Comparison::default()
    };
    comparison.run(1, 40).expect("no difference");
}

#[test]
fn generated_traffic_arrives_as_on_a_bridge_under_rules_that_allow_it() {
    let comparison = Comparison {
        network: &["--opt", "allow-from=any"],
        ..Comparison::default()
    };
    comparison.run(3, 40).expect("no difference");
}
