//! The xfrm policies of other programs, such as an IKE daemon, and what they do with VXLAN. Pure.
//!
//! A policy that may select a packet counts as one that does: the kernel's vxlan device is right in either case, only
//! slower.

use std::net::IpAddr;

use ipnet::IpNet;
use overlay_model::{EncryptionMark, HostPolicy};

pub(super) const PROTOCOL_UDP: u8 = 17;

/// A policy for packets to or from the host itself.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) struct Rule {
    pub(super) is_outbound: bool,
    pub(super) source: IpNet,
    pub(super) destination: IpNet,
    /// The IP protocol, or 0 for all.
    pub(super) protocol: u8,
    /// The destination port, and its mask.
    pub(super) port: (u16, u16),
    /// The mark that a packet needs; the firewall may set it.
    pub(super) mark: u32,
    /// Whether it selects packets by more than addresses, the protocol and the destination port.
    pub(super) is_partial: bool,
    /// The smallest one wins.
    pub(super) priority: u32,
    pub(super) effect: Effect,
}

/// What a policy does with a packet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Effect {
    /// It passes as it is.
    Pass,
    /// It is transformed, and grows by at most this many bytes.
    Protect(u32),
    /// It is dropped.
    Block,
}

/// The policies of the host, except those for encrypted networks.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub struct HostPolicies {
    pub(super) rules: Vec<Rule>,
    /// Whether outbound packets that no policy selects are dropped (`ip xfrm policy setdefault`).
    pub(super) blocks_outbound: bool,
    /// The same for inbound packets.
    pub(super) blocks_inbound: bool,
}

/// What the host's policies do with the VXLAN packets between this node and another one.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct Treatment {
    /// Those to the other node.
    pub outbound: HostPolicy,
    /// Those from it.
    pub inbound: HostPolicy,
    /// The most bytes by which an outbound packet grows.
    pub overhead: u32,
}

impl HostPolicies {
    /// Leaves out the policies for packets of encrypted networks, which may also be those of an IKE daemon.
    pub(super) fn without(mut self, ours: EncryptionMark) -> Self {
        let is_other = |rule: &Rule| rule.mark & EncryptionMark::MASK != ours.outbound();
        self.rules.retain(is_other);
        self
    }

    /// Whether any policy demands protection, of whichever packets.
    pub fn protect_anything(&self) -> bool {
        let mut rules = self.rules.iter();
        rules.any(|rule| matches!(rule.effect, Effect::Protect(_)))
    }

    /// What happens to UDP packets for `port` between two addresses.
    pub fn treatment(&self, local: IpAddr, peer: IpAddr, port: u16) -> Treatment {
        let (outbound, overhead) = self.judge(true, (local, peer), port);
        let (inbound, _) = self.judge(false, (peer, local), port);
        Treatment {
            outbound,
            inbound,
            overhead,
        }
    }

    fn judge(
        &self,
        is_outbound: bool,
        (from, to): (IpAddr, IpAddr),
        port: u16,
    ) -> (HostPolicy, u32) {
        let selecting = self.rules.iter().filter(|rule| {
            rule.is_outbound == is_outbound
                && rule.source.contains(&from)
                && rule.destination.contains(&to)
                && [0, PROTOCOL_UDP].contains(&rule.protocol)
                && (rule.port.0 ^ port) & rule.port.1 == 0
        });
        // No packet gets past the first policy that selects all of them.
        let whole = selecting.clone().filter(|rule| !rule.is_partial);
        let last = whole.map(|rule| rule.priority).min();
        let reached = selecting.filter(|rule| last.is_none_or(|last| rule.priority <= last));
        let blocks = if is_outbound {
            self.blocks_outbound
        } else {
            self.blocks_inbound
        };
        let default = if blocks { Effect::Block } else { Effect::Pass };
        let mut effects =
            (reached.clone().map(|rule| rule.effect)).chain(last.is_none().then_some(default));
        let policy = if effects.clone().all(|effect| effect == Effect::Pass) {
            HostPolicy::None
        } else if effects.all(|effect| effect == Effect::Block) {
            HostPolicy::Blocks
        } else {
            HostPolicy::Selects
        };
        // Policies with a mark are mostly those of a VPN's device, and must not cost every network a part of its MTU.
        let unmarked = reached.filter(|rule| rule.mark == 0);
        let overheads = unmarked.map(|rule| match rule.effect {
            Effect::Protect(bytes) => bytes,
            Effect::Pass | Effect::Block => 0,
        });
        (policy, overheads.max().unwrap_or(0))
    }
}

/// These ask a real kernel, in a namespace, which takes root.
#[cfg(test)]
mod tests {
    use std::process::Command;

    use HostPolicy::{Blocks, None as Passes, Selects};

    use super::*;
    use crate::{netlink::Namespace, xfrm::XfrmSocket};

    const V4: [&str; 2] = ["192.0.2.1", "192.0.2.2"];

    /// The treatment after these commands of `ip xfrm policy`.
    fn after([local, peer]: [&str; 2], commands: &[&str]) -> (HostPolicy, HostPolicy, u32) {
        let namespace = Namespace::create().unwrap();
        let read = || {
            for command in commands {
                let mut ip = Command::new("ip");
                let status = ip
                    .args(["xfrm", "policy"])
                    .args(command.split(' '))
                    .status();
                assert!(status.unwrap().success(), "{command}");
            }
            XfrmSocket::open()?.host_policies(EncryptionMark::default())
        };
        let policies = namespace.run(read).unwrap().unwrap();
        let treatment = policies.treatment(local.parse().unwrap(), peer.parse().unwrap(), 4789);
        (treatment.outbound, treatment.inbound, treatment.overhead)
    }

    #[test]
    #[ignore = "needs root"]
    fn every_selector_that_may_cover_vxlan_counts() {
        for (policy, expected) in [
            (
                "add src 192.0.2.1 dst 192.0.2.2 proto udp dport 4789 dir out tmpl proto esp",
                (Selects, Passes, 84),
            ),
            (
                "add src 192.0.2.0/24 dst 192.0.2.0/24 dir in tmpl proto esp",
                (Passes, Selects, 0),
            ),
            (
                "add src 0.0.0.0/0 dst 0.0.0.0/0 dir out tmpl src 192.0.2.1 dst 192.0.2.9 proto esp mode tunnel",
                (Selects, Passes, 124),
            ),
            (
                "add dst 192.0.2.2 dir out mark 7 tmpl proto esp",
                (Selects, Passes, 0),
            ),
            (
                "add dst 192.0.2.2 proto udp sport 40000 dir out action block",
                (Selects, Passes, 0),
            ),
            ("add src 192.0.2.2 dir in action block", (Passes, Blocks, 0)),
            ("setdefault out block", (Blocks, Passes, 0)),
            ("setdefault in block", (Passes, Blocks, 0)),
        ] {
            assert_eq!(after(V4, &[policy]), expected, "{policy}");
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn policies_for_other_packets_do_not_count() {
        let others = [
            "add dst 192.0.2.3 dir out tmpl proto esp",
            "add src 192.0.2.1 dst 192.0.2.2 dir in tmpl proto esp",
            "add dst 192.0.2.2 proto tcp dir out tmpl proto esp",
            "add dst 192.0.2.2 proto udp dport 4790 dir out tmpl proto esp",
            "add src 0.0.0.0/0 dst 0.0.0.0/0 dir fwd action block",
            "add src ::/0 dst ::/0 dir out action block",
            "add dst 192.0.2.2 dir out if_id 5 tmpl proto esp",
            "add dst 192.0.2.2 dir out mark 0xe5000000 mask 0xff000000 tmpl proto esp",
            "add dst 192.0.2.2 dir out",
            "setdefault fwd block",
        ];

        assert_eq!(after(V4, &others), (Passes, Passes, 0));
    }

    #[test]
    #[ignore = "needs root"]
    fn an_exception_counts_if_it_comes_first_and_covers_all_packets() {
        let all = "add dst 192.0.2.0/24 dir out priority 10 tmpl proto esp";
        for (policies, expected) in [
            ([all, "add dst 192.0.2.2 dir out priority 9"], Passes),
            ([all, "add dst 192.0.2.2 dir out priority 11"], Selects),
            (
                [all, "add dst 192.0.2.2 proto udp sport 500 dir out"],
                Selects,
            ),
            ([all, "add dst 192.0.2.2 dir out mark 7"], Selects),
            (
                ["setdefault out block", "add dst 192.0.2.2 dir out"],
                Passes,
            ),
            (["setdefault out block", all], Selects),
        ] {
            assert_eq!(after(V4, &policies).0, expected, "{policies:?}");
        }
    }

    #[test]
    #[ignore = "needs root"]
    fn ipv6_has_policies_of_its_own() {
        let policies = [
            "add src 2001:db8::/64 dst 2001:db8::/64 dir out tmpl proto esp",
            "add src 0.0.0.0/0 dst 0.0.0.0/0 dir in action block",
        ];

        assert_eq!(
            after(["2001:db8::1", "2001:db8::2"], &policies),
            (Selects, Passes, 84)
        );
    }
}
