//! Finds out where processes of the host capture packets, as tcpdump does.
//!
//! Input: time, and changes of our devices, which most captures make promiscuous. Output: commands to the owner. Ends
//! when the owner does.

use std::{sync::Arc, time::Duration};

use overlay_datapath::control::Captures;
use tokio::{
    sync::{Notify, mpsc},
    time::timeout,
};

use crate::{host_network::socket_lists, owner::Command};

/// The kernel does not report new sockets.
const INTERVAL: Duration = Duration::from_secs(1);

/// `ETH_P_ALL`, as the kernel lists it.
const ALL_PROTOCOLS: &str = "0003";

pub(super) async fn watch(device_changed: Arc<Notify>, commands: mpsc::Sender<Command>) {
    let mut known = Captures::default();
    loop {
        let captures = read(&socket_lists::read("packet"));
        if captures != known {
            known = captures.clone();
            if commands.send(Command::Captures(captures)).await.is_err() {
                return;
            }
        }
        drop(timeout(INTERVAL, device_changed.notified()).await);
    }
}

/// A line reads `sk RefCnt Type Proto Iface …`. libpcap makes its device promiscuous before it chooses the protocol.
fn read(list: &str) -> Captures {
    let mut captures = Captures::default();
    for line in list.lines() {
        let mut words = line.split_whitespace().skip(3);
        match (
            words.next(),
            words.next().and_then(|word| word.parse().ok()),
        ) {
            (Some(ALL_PROTOCOLS), Some(0)) => captures.everywhere = true,
            (_, Some(0) | None) => {}
            (_, Some(ifindex)) => drop(captures.devices.insert(ifindex)),
        }
    }
    captures
}
