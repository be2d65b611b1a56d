//! The paths of direct routing, and the setting that repeats other tests with it.

use std::{collections::BTreeSet, path::PathBuf, sync::Mutex, time::Duration};

use anyhow::Result;

use crate::{Host, eventually, interrupt, setting};

/// The reason that `overlay status` gives for a path without a tunnel.
pub const DIRECT: &str = "probes return";

/// Two rounds of probes, after both agents have heard of each other's endpoints.
const PROBING: Duration = Duration::from_millis(2500);

/// Whether `OVERLAY_DIRECT_ROUTING=1` gives the option to every network that can have it.
pub(crate) fn is_everywhere() -> bool {
    setting::number("OVERLAY_DIRECT_ROUTING", 0) != 0
}

/// With that setting, gives the probes their time after a host's first endpoint in a network. Short tests would be over before.
pub(crate) fn settle(host: &Host, network: &str) -> Result<()> {
    static SEEN: Mutex<BTreeSet<(PathBuf, String)>> = Mutex::new(BTreeSet::new());
    let key = (host.run_dir(), network.to_owned());
    if is_everywhere() && SEEN.lock().is_ok_and(|mut seen| seen.insert(key)) {
        interrupt::pause(PROBING)?;
    }
    Ok(())
}

/// The reasons for the paths to a peer, one for each subnet.
pub fn reasons(host: &Host, peer: &str) -> Vec<String> {
    let status = host.status().unwrap_or_default();
    let paths = status["direct_routing"].as_array().into_iter().flatten();
    paths
        .filter(|it| it["node"] == peer)
        .map(|it| it["reason"].to_string())
        .collect()
}

/// Waits until all paths to a peer have this reason.
#[track_caller]
pub fn await_reason(host: &Host, peer: &str, reason: &str) {
    eventually(
        Duration::from_secs(30),
        format!("from {} to {peer}: {reason}", host.name()),
        || {
            let all = reasons(host, peer);
            !all.is_empty() && all.iter().all(|it| it.contains(reason))
        },
    );
}
