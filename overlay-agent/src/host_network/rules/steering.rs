//! The text of the chains that share Docker's front address, that of its ingress sandbox. Pure.
//!
//! A label tells our connections from Docker's, and keeps each with its driver when a port changes sides. Only while the kernel
//! routes a packet of ours does it have the agent's own front address, whose route leads to the gateway. All rules of others see Docker's.

use std::net::IpAddr;

use overlay_datapath::bpf::marks::REASSEMBLE;
use overlay_kernel::netlink::CONNTRACK_LABEL;

use super::chains::{Chain, FIRST, LAST, hook};

pub(super) fn is_ours() -> String {
    format!("ct label {CONNTRACK_LABEL}")
}

pub(super) fn make_ours() -> String {
    format!("ct label set {CONNTRACK_LABEL}")
}

/// The action for a reply from the agent's own front address that has found no connection, because the rules get Docker's address
/// before the programs do. The programs send it in again with that address.
pub(super) fn answer_again(dockers: IpAddr, own: IpAddr) -> String {
    format!("ip saddr set {dockers} meta mark set {REASSEMBLE:#x} dup to {own} drop")
}

pub(super) fn chains(dockers: IpAddr, own: IpAddr, gateway: &str) -> [Chain; 5] {
    let is_ours = is_ours();
    let steering = vec![
        // Docker has rules for the same ports, which come first.
        "ct state new ct status dnat jump claimed".to_owned(),
        format!("{is_ours} ip daddr set {own}"),
    ];
    let steer = || format!("ip daddr {dockers} goto steering");
    // A SYN-ACK, FIN or reset cannot begin a connection, so the NAT chain `containers` never sees it.
    let again = format!(
        "ip saddr {own} ct state invalid iifname {gateway} {}",
        answer_again(dockers, own)
    );
    let (received, sent) = (vec![steer(), again], vec![steer()]);
    let show = || vec![format!("ip daddr {own} {is_ours} ip daddr set {dockers}")];
    [
        ("steering", None, steering),
        ("steer", Some(hook("filter", "prerouting", LAST)), received),
        ("steer_own", Some(hook("route", "output", LAST)), sent),
        ("show", Some(hook("filter", "forward", FIRST - 1)), show()),
        // The kernel routes anew at the end of `steer_own`. At a later hook, this chain would also cost forwarded packets.
        ("show_own", Some(hook("filter", "output", LAST + 1)), show()),
    ]
}
