//! Whether containers' interfaces count what they receive. Before Linux 6.7 and 6.1.120, they miss the packets of
//! `bpf_redirect_peer`.

use overlay_api::types::Check;
use overlay_datapath::bpf::Meters;
use overlay_kernel::netlink::{Namespace, Socket};

use super::warn;
use crate::shared::Shared;

/// Bytes from which a difference is not one of headers.
const ENOUGH: u64 = 1 << 20;

/// Looks at the container that has received the most. Other checks report maps and interfaces that are missing.
pub(super) fn received(shared: &Shared) -> Option<Check> {
    let endpoints = shared.directory().list();
    let interfaces = endpoints.iter().map(|it| it.host_ifindex);
    let readings = Meters::open(&shared.pins)
        .ok()?
        .read(interfaces, &[])
        .ok()?;
    let delivered = readings.endpoints.iter().map(|it| it.received.bytes);
    let (delivered, endpoint) = delivered.zip(&endpoints).max_by_key(|(bytes, _)| *bytes)?;
    let namespace = Namespace::find(&endpoint.netns, endpoint.namespace).ok()??;
    let links = Socket::open_in(&namespace).ok()?.links().ok()?;
    let mut ends = links.iter().filter(|link| link.peer_namespace_id.is_some());
    let end = ends.find(|link| link.peer_ifindex == Some(endpoint.host_ifindex))?;
    compare(&endpoint.name, delivered, end.statistics.received_bytes)
}

fn compare(container: &str, delivered: u64, counted: u64) -> Option<Check> {
    (delivered >= ENOUGH && counted < delivered / 10).then(|| {
        let detail = format!(
            "containers' interfaces do not count what they receive, so `docker stats` and cAdvisor show too little: \
             {container} has received {delivered} bytes and counts {counted}"
        );
        let remedy = "upgrade to Linux 6.1.120, 6.7 or newer, or read the counters of `overlay top`";
        warn("kernel", detail, remedy)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_interface_that_misses_most_of_much_traffic_is_reported() {
        assert!(compare("web", 2_000_000, 1_900_000).is_none());
        assert!(compare("web", 2000, 42).is_none());

        let detail = compare("web", 2_000_000, 42).unwrap().detail;
        assert!(
            detail.contains("web has received 2000000 bytes and counts 42"),
            "{detail}"
        );
    }
}
