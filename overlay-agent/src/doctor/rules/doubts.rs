//! The rules on which a verdict depends although they are not understood, and how to ask the kernel instead.

use std::collections::BTreeMap;

use overlay_api::types::Check;

use super::{
    NAME,
    evaluate::{Rule, Verdict},
    packet::{Packet, Path},
};
use crate::{
    doctor::{some_of, warn},
    host_network::firewall::nft_command,
};

#[derive(Default)]
pub(super) struct Doubts(BTreeMap<Rule, Doubt>);

struct Doubt {
    /// The kinds of traffic that the rule may stop.
    traffic: Vec<String>,
    /// The command that has the kernel trace the first kind.
    tracing: String,
}

impl Doubts {
    /// The rule that drops a packet for certain, if any. Notes an unknown verdict. `traffic` is a noun in the plural.
    pub(super) fn dropping(
        &mut self,
        verdict: Verdict,
        traffic: &str,
        packet: &Packet<'_>,
    ) -> Option<Rule> {
        match verdict {
            Verdict::Passes => None,
            Verdict::Dropped(rule) => Some(rule),
            Verdict::Unknown(rule) => {
                let doubt = self.0.entry(rule).or_insert_with(|| Doubt {
                    traffic: Vec::new(),
                    tracing: tracing(packet),
                });
                if !doubt.traffic.iter().any(|known| known == traffic) {
                    doubt.traffic.push(traffic.to_owned());
                }
                None
            }
        }
    }

    /// A warning for each rule. None of them has a rule to paste, because nothing is known to be wrong.
    pub(super) fn checks(self) -> impl Iterator<Item = Check> {
        self.0.into_iter().map(|(rule, Doubt { traffic, tracing })| {
            warn(
                NAME,
                format!("cannot tell what {rule} does to {}", some_of(&traffic)),
                format!(
                    "if that traffic fails, let the kernel name the rule: mark the packets with `{tracing}`, watch \
                     `nft monitor trace` while you try again, and clean up with `nft delete table inet trace`"
                ),
            )
        })
    }
}

fn tracing(packet: &Packet<'_>) -> String {
    let (hook, mut selector) = match packet.path {
        Path::In(None) => ("prerouting", String::new()),
        Path::In(Some(from)) | Path::Forward(from, _) => {
            ("prerouting", format!("iifname \"{from}\" "))
        }
        Path::Out(to) => ("output", format!("oifname \"{to}\" ")),
    };
    let port = packet.original.map_or(packet.port, |(_, port)| port);
    if let (Some(port), false) = (port, packet.is_established) {
        selector = format!("{selector}{} dport {port} ", packet.protocol);
    }
    nft_command(&format!(
        "table inet trace {{ chain mark_packets {{ type filter hook {hook} priority -400; {selector}meta nftrace set 1; }}; }}"
    ))
}
