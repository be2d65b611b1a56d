//! Published ports on every kind of device and by every protocol, also those that not every kernel has.

use overlay_tests::{
    reach::{self, Kernel},
    service::BY_PACKETS,
};

use crate::kernel;

fn check(lines: &str) {
    for module in ["8021q", "sctp", "tun", "wireguard"] {
        kernel::load(module);
    }
    reach::check(Kernel::Complete, lines).expect("answers");
}

#[test]
fn published_ports_answer_wherever_a_plain_server_would() {
    check("");
}

#[test]
fn published_ports_answer_wherever_a_plain_server_would_packet_by_packet() {
    check(BY_PACKETS);
}
