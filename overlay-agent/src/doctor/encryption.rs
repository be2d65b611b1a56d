//! Encryption on the underlay.

use std::{collections::BTreeSet, net::IpAddr, path::Path};

use overlay_api::types::{Check, EncryptionStatus, EspLoss, UnreachablePartner};
use overlay_kernel::netlink::{Feature, feature};
use overlay_model::count;

use super::{fail, ok, some_of, warn};
use crate::shared::Shared;

const NAME: &str = "encryption";

/// Name of ESP offload in `ethtool -k`.
const DEVICE_ESP: &str = "esp-hw-offload";

/// First kernel with xfrm states per CPU.
const PER_CPU_STATES: (u32, u32) = (6, 13);

/// Whether packets of encrypted networks are encrypted; no check outside a swarm.
pub(super) fn encryption(shared: &Shared) -> Vec<Check> {
    let Some(status) = shared.encryption() else {
        return Vec::new();
    };
    let error = status.trouble.clone().unwrap_or_default();
    let check = if !status.available && status.networks == 0 {
        ok(
            NAME,
            format!("not available ({error}), but no network requires it"),
        )
    } else if !status.available {
        fail(
            NAME,
            format!(
                "not available: {error}; containers on this node cannot join encrypted networks"
            ),
            "load the kernel modules with `modprobe -a xfrm_user esp4 esp6 gcm`, or use a different kernel",
        )
    } else if !error.is_empty() {
        fail(NAME, error, "fix the cause; the agent retries every second")
    } else if !status.unreachable.is_empty() {
        return losses(&status.unreachable);
    } else if status.converged < status.partners {
        warn(
            NAME,
            format!(
                "the current keys are in use in both directions with {} of {}",
                status.converged,
                count(status.partners, "node")
            ),
            "check `overlay node ls`: nodes that are down cannot get the keys; the others get them within seconds",
        )
    } else {
        let sharing = if shared.features.is_at_least(PER_CPU_STATES) {
            "shared by all CPUs, although this kernel supports per-CPU states"
        } else {
            "shared by all CPUs"
        };
        let in_udp = match status.in_udp {
            0 => String::new(),
            nodes => format!(" ({nodes} by ESP in UDP)"),
        };
        let generation = status
            .generation
            .map_or_else(|| "none".to_owned(), |number| number.to_string());
        ok(
            NAME,
            format!(
                "ESP with AES-GCM; {}, key generation {generation} with {}{in_udp}, {} ({sharing}), {}; {}; {}",
                count(status.networks, "network"),
                count(status.converged, "node"),
                count(status.states, "state"),
                count(status.policies, "policy"),
                devices(shared),
                gro(shared)
            ),
        )
    };
    [check].into_iter().chain(rejected(&status)).collect()
}

fn rejected(status: &EncryptionStatus) -> Option<Check> {
    (status.rejected_recently > 0).then(|| {
        warn(
            NAME,
            format!(
                "ESP has rejected {} between the last two audits, as late, duplicated or damaged",
                count(status.rejected_recently, "packet")
            ),
            "if this goes on, look for long queues on the senders' interfaces with `tc -s qdisc`, and for faulty links; \
             `ip -s xfrm state` shows the sender",
        )
    })
}

/// One check for each cause.
fn losses(partners: &[UnreachablePartner]) -> Vec<Check> {
    let named = |partner: &UnreachablePartner| {
        let direction = match (partner.inbound, partner.outbound) {
            (true, true) => "to and from",
            (true, false) => "from",
            (false, _) => "to",
        };
        format!("{direction} {}", partner.hostname)
    };
    let causes = [
        (
            EspLoss::EspBlocked,
            "ESP does not get through",
            "allow IP protocol 50 in all firewalls between the nodes, or set `encryption.force_udp: true` on one of them \
             and open port 4500/udp",
        ),
        (
            EspLoss::UdpBlocked,
            "ESP in UDP does not get through",
            "open port 4500/udp in all firewalls between the nodes, forward it at NAT devices, and check with \
             `ss -lunp sport 4500` that no other program has it",
        ),
    ];
    let check = |(cause, problem, remedy)| {
        let affected = partners.iter().filter(|partner| partner.cause == cause);
        let affected: Vec<String> = affected.map(named).collect();
        (!affected.is_empty())
            .then(|| fail(NAME, format!("{problem} {}", some_of(&affected)), remedy))
    };
    causes.into_iter().filter_map(check).collect()
}

fn gro(shared: &Shared) -> String {
    let is_v6 = shared.summary().underlay_routes.keys().any(IpAddr::is_ipv6);
    let module = if is_v6 {
        "esp6_offload"
    } else {
        "esp4_offload"
    };
    if Path::new("/sys/module").join(module).exists() {
        format!("module {module} is loaded")
    } else {
        format!("`modprobe {module}` would make TCP faster")
    }
}

/// Whether the devices on the routes to other nodes have ESP offload.
fn devices(shared: &Shared) -> &'static str {
    let underlay_routes = shared.summary().underlay_routes.clone();
    let devices: BTreeSet<u32> = underlay_routes
        .values()
        .map(|route| route.ifindex)
        .collect();
    // A device that is gone offloads nothing.
    let has = |device: &u32| feature(*device, DEVICE_ESP).unwrap_or(Feature::Absent);
    if devices
        .iter()
        .map(has)
        .any(|found| found != Feature::Absent)
    {
        "the underlay device supports ESP offload, which is not used"
    } else {
        "the underlay device does not support ESP offload"
    }
}
