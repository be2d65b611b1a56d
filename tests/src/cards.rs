//! The two pairs of connected network cards of a guest of `cargo xtask vm`. They exist once their drivers are loaded.

use std::{fs, process::Command};

use anyhow::{Context as _, Result};

use crate::{Namespace, link, process};

const DEVICES: &str = "/sys/class/net";

/// Their Ethernet addresses.
const PAIRS: [[&str; 2]; 2] = [
    ["52:54:00:00:00:01", "52:54:00:00:00:02"],
    ["52:54:00:00:00:03", "52:54:00:00:00:04"],
];

/// Moves an unused pair into these namespaces, under these names.
pub(crate) fn join(ends: [(&Namespace, &str); 2]) -> Result<()> {
    let [first, second] = PAIRS;
    let pair = if find(first[0]).is_ok() {
        first
    } else {
        second
    };
    for (address, (namespace, name)) in pair.into_iter().zip(ends) {
        take(address, namespace, name)?;
    }
    Ok(())
}

/// Detaches a card from its driver, as the removal of the module does, and gives it to the driver again.
pub(crate) fn reload(namespace: &Namespace, name: &str) -> Result<()> {
    let address = link::find(namespace, name)?.mac;
    let about = namespace.exec("ethtool", &["--driver", name])?;
    let slot = about.lines().find_map(|it| it.strip_prefix("bus-info: "));
    let slot = slot.with_context(|| format!("{name} is no card: {about}"))?;
    fs::write(format!("/sys/bus/pci/devices/{slot}/driver/unbind"), slot)?;
    fs::write("/sys/bus/pci/drivers_probe", slot)?;
    take(&address, namespace, name)
}

fn take(address: &str, namespace: &Namespace, name: &str) -> Result<()> {
    let mut ip = Command::new("ip");
    ip.args(["link", "set", "dev", &find(address)?]);
    process::run(ip.args(["netns", namespace.name(), "name", name]))?;
    // The default, `fq_codel`, lets a datagram overtake the fragments of another.
    let queue = ["qdisc", "replace", "dev", name, "root", "pfifo"];
    namespace.exec("tc", &queue).map(drop)
}

fn find(address: &str) -> Result<String> {
    let devices = fs::read_dir(DEVICES).with_context(|| format!("listing {DEVICES}"))?;
    let mut cards = devices.flatten().filter(|device| {
        let has = fs::read_to_string(device.path().join("address"));
        has.is_ok_and(|has| has.trim_end() == address)
    });
    let card = cards.next().with_context(|| {
        format!("no network card has {address}: this is for guests of `cargo xtask vm`")
    })?;
    Ok(card.file_name().to_string_lossy().into_owned())
}
