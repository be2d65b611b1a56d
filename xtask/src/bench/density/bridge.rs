//! The kernel's bridge, whose port numbers have ten bits.

use anyhow::{Context, Result, ensure};
use overlay_tests::Session;
use serde_json::Value;

/// One more than a bridge accepts.
const PORTS: u32 = 1024;

pub(super) fn show(session: &Session) -> Result<()> {
    eprintln!("adding {PORTS} ports to a Linux bridge …");
    let (accepted, rejection) = capacity(session)?;
    let rejection = rejection.map(|error| format!("; port {} was rejected: {error}", accepted + 1));
    println!(
        "the Linux bridge accepted {accepted} ports{}",
        rejection.unwrap_or_default()
    );
    Ok(())
}

/// Adds ports to a bridge until it refuses one. Returns how many it has accepted, and the kernel's error.
pub(crate) fn capacity(session: &Session) -> Result<(u32, Option<String>)> {
    let namespace = session.namespace("bridge")?;
    let mut pairs = vec!["link add br0 type bridge".to_owned()];
    pairs.extend((1..=PORTS).map(|port| format!("link add a{port} type veth peer name b{port}")));
    namespace.ip(&pairs)?;
    let joins: Vec<String> = (1..=PORTS)
        .map(|port| format!("link set a{port} master br0"))
        .collect();
    let rejection = namespace.ip(&joins).err();
    let members = namespace.exec("ip", &["-json", "link", "show", "master", "br0"])?;
    let members: Vec<Value> =
        serde_json::from_str(&members).context("could not parse the bridge's port list")?;
    let accepted = u32::try_from(members.len()).context("too many bridge ports")?;
    ensure!(
        (accepted < PORTS) == rejection.is_some(),
        "unexpected result with {accepted} bridge ports: {rejection:?}"
    );
    let error = rejection.map(|rejection| {
        let root = format!("{:#}", rejection.root_cause());
        let answer = root.lines().find_map(|line| line.split_once("answers: "));
        answer.map_or(root.as_str(), |(_, error)| error).to_owned()
    });
    Ok((accepted, error))
}
