//! Connections on an encrypted network while agents are replaced. `cargo xtask test upgrade` runs this on Debian's kernel
//! in a virtual machine, as not every kernel has ESP.

use std::time::Duration;

use overlay_tests::service::BY_PACKETS;

use crate::load::{Trial, keeps_connections};

/// On an emulated machine with one CPU. Without pauses, the load would take most of that from the starting agents.
const EMULATED: Trial = Trial {
    network: &["--opt", "encrypted"],
    open: 1000,
    new: 100,
    timeout: Duration::from_mins(1),
    pause: Duration::from_millis(2),
};

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release, and a kernel with ESP"]
fn connections_outlive_their_agents_and_other_limits() {
    keeps_connections(EMULATED, "");
}

#[test]
#[ignore = "`cargo xtask test upgrade` has the programs of the earlier release, and a kernel with ESP"]
fn connections_outlive_their_agents_and_other_limits_packet_by_packet() {
    keeps_connections(EMULATED, BY_PACKETS);
}
