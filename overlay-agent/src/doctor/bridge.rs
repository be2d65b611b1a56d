//! Where the data plane differs from a bridge in a way that somebody on this host has run into.

use std::{collections::BTreeSet, time::Duration};

use overlay_api::{advice::check_log, types::Check};
use overlay_datapath::{
    bpf::AttachMode,
    control::{Expected, Program},
};
use overlay_kernel::netlink::{Direction, Error, Socket};
use overlay_model::{count, switch::MAX_GROUPS};

use super::{chain, some_of, warn};
use crate::{host_network::name_of, shared::Shared};

pub(crate) const SOURCE_CHECK_ADVICE: &str =
    "routers and containers with floating addresses need source-check=off";

/// How long after the last one the packets that the source check has dropped are reported.
const RECENT: Duration = Duration::from_mins(1);

/// Says how many packets the source check has dropped, if it still does.
pub(crate) fn spoofed_packets(shared: &Shared) -> Option<String> {
    let drops = shared.drops.spoofed(&shared.pins)?;
    drops.has_grown_within(RECENT).then(|| {
        format!(
            "dropped {} that containers sent from addresses other than their own, some of them in the last minute",
            count(drops.packets, "packet")
        )
    })
}

pub(super) fn source_check(shared: &Shared) -> Option<Check> {
    let remedy = format!("run `overlay monitor` to see which containers; {SOURCE_CHECK_ADVICE}");
    Some(warn("source check", spoofed_packets(shared)?, remedy))
}

/// Endpoints that may have joined more multicast groups than they get.
pub(super) fn groups(shared: &Shared) -> Option<Check> {
    let directory = shared.directory();
    let full = directory
        .iter()
        .filter(|endpoint| endpoint.groups.len() >= MAX_GROUPS);
    let full: Vec<String> = full.map(|endpoint| endpoint.name.clone()).collect();
    (!full.is_empty()).then(|| {
        warn(
            "multicast",
            format!(
                "at the limit of {MAX_GROUPS} groups per endpoint: {}",
                some_of(&full)
            ),
            "join fewer groups; only the lowest addresses are delivered",
        )
    })
}

/// Queueing disciplines and filters of others that containers' packets do not pass.
pub(super) fn traffic_control(shared: &Shared, expected: Option<&Expected>) -> Option<Check> {
    const NAME: &str = "traffic control";
    match bypassed(shared, expected?) {
        Ok(bypassed) if bypassed.is_empty() => None,
        Ok(bypassed) => Some(warn(
            NAME,
            format!(
                "the eBPF programs deliver containers' packets past {}",
                some_of(&bypassed)
            ),
            "move them to the interface inside the container, or to the egress of the underlay interface",
        )),
        Err(error) => Some(warn(NAME, chain(&error), check_log())),
    }
}

fn bypassed(shared: &Shared, expected: &Expected) -> Result<Vec<String>, Error> {
    let devices = |program| {
        let hooks = expected
            .hooks
            .iter()
            .filter(move |hook| hook.program == program);
        hooks.map(|hook| hook.ifindex).collect::<BTreeSet<u32>>()
    };
    let (ends, underlay) = (
        devices(Program::FromContainer),
        devices(Program::FromUnderlay),
    );
    let own_filters = usize::from(shared.features.attach == AttachMode::Clsact);
    let mut socket = Socket::open()?;
    let mut bypassed = Vec::new();
    for discipline in socket.disciplines()? {
        let ifindex = discipline.ifindex;
        let is_end = ends.contains(&ifindex);
        let what = if !discipline.is_for_filters {
            is_end.then(|| format!("the {} qdisc", discipline.kind))
        } else if (is_end || underlay.contains(&ifindex))
            && socket.count_filters(ifindex, Direction::Ingress)? > own_filters
        {
            Some("the ingress filters".to_owned())
        } else if is_end
            && discipline.kind == "clsact"
            && socket.count_filters(ifindex, Direction::Egress)? > 0
        {
            Some("the egress filters".to_owned())
        } else {
            None
        };
        if let (Some(what), Some(name)) = (what, name_of(ifindex)) {
            bypassed.push(format!("{what} of {name}"));
        }
    }
    Ok(bypassed)
}
