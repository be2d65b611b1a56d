//! What the probes between two nodes show. Pure.

use std::collections::BTreeSet;

use overlay_kernel::xfrm::ESP_PORT;
use overlay_model::Member;

use super::probes::Sent;
use crate::problems::{Blocked, Problem};

/// The probes of one direction.
#[derive(Debug, Default)]
pub(super) struct Tally {
    sent: Sent,
    pub(super) arrived: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
enum Loss {
    All,
    /// `fits` is the largest MTU that has passed, or 0.
    Large {
        mtu: u32,
        fits: u32,
    },
}

/// A place in the numbers of a transfer.
#[derive(Clone, Copy)]
enum Step {
    Syn,
    Data,
}

impl Tally {
    pub(super) fn add(&mut self, sent: Sent) {
        self.sent.datagrams.extend(sent.datagrams);
        self.sent.transfers.extend(sent.transfers);
        self.sent.card = sent.card;
    }

    pub(super) fn missing(&self) -> Vec<u64> {
        let datagrams = self.sent.datagrams.iter().map(|it| it.number);
        let numbers = datagrams.chain(self.sent.transfers.iter().flat_map(|it| it.numbers));
        numbers
            .filter(|number| !self.arrived.contains(number))
            .collect()
    }

    pub(super) fn is_whole(&self) -> bool {
        [false, true].into_iter().all(|is_encrypted| {
            self.loss(is_encrypted).is_none() && !self.lacks(is_encrypted, Step::Data)
        })
    }

    /// Whether there are transfers, and this step of none has arrived.
    fn lacks(&self, is_encrypted: bool, step: Step) -> bool {
        let transfers = self.sent.transfers.iter();
        let mut alike = transfers.filter(|it| it.is_encrypted == is_encrypted);
        alike.clone().next().is_some()
            && !alike.any(|it| self.arrived.contains(&it.numbers[step as usize]))
    }

    fn loss(&self, is_encrypted: bool) -> Option<Loss> {
        let alike = self
            .sent
            .datagrams
            .iter()
            .filter(|it| it.is_encrypted == is_encrypted);
        // The sender may have learnt of a smaller MTU meanwhile. Each round begins with a small probe and a full one.
        let mtu = alike.clone().rev().take_while(|it| it.mtu != 0).last()?.mtu;
        let arrived = alike.filter(|it| self.arrived.contains(&it.number));
        match arrived.map(|it| it.mtu).max() {
            None => Some(Loss::All),
            Some(fits) => (fits < mtu).then_some(Loss::Large { mtu, fits }),
        }
    }
}

/// The path between this node and another.
pub(super) struct Path<'a> {
    pub(super) nodes: [&'a Member; 2],
    /// What each of them has sent.
    pub(super) tallies: [Tally; 2],
    pub(super) port: u16,
    pub(super) is_esp_in_udp: bool,
}

impl Path<'_> {
    pub(super) fn problems(&self) -> Vec<Problem> {
        let mut problems = Vec::new();
        for is_encrypted in [false, true] {
            let losses = self
                .tallies
                .each_ref()
                .map(|tally| tally.loss(is_encrypted));
            if losses == [Some(Loss::All); 2] {
                problems.push(self.blocked(is_encrypted, None));
                continue;
            }
            if losses == [None; 2] {
                problems.extend(self.spoilers(is_encrypted).map(|it| self.spoilt(it)));
            }
            for (sender, loss) in losses.into_iter().enumerate() {
                problems.extend(loss.map(|loss| match loss {
                    Loss::All => self.blocked(is_encrypted, Some(sender)),
                    Loss::Large { mtu, fits } => self.narrow(sender, mtu, fits),
                }));
            }
        }
        problems.dedup();
        problems
    }

    /// The senders whose TCP does not arrive. Without a handshake in both directions, no data can.
    fn spoilers(&self, is_encrypted: bool) -> impl Iterator<Item = usize> {
        let lack = |step| {
            self.tallies
                .each_ref()
                .map(|it| it.lacks(is_encrypted, step))
        };
        let syns = lack(Step::Syn);
        let lacking = if syns == [false; 2] {
            lack(Step::Data)
        } else {
            syns
        };
        (0..2).filter(move |sender| lacking[*sender])
    }

    fn spoilt(&self, sender: usize) -> Problem {
        let ((from, to), card) = (self.ends(sender), &self.tallies[sender].sent.card);
        let (one, other) = (&from.hostname, &to.hostname);
        Problem::new(
            format!(
                "TCP from containers on {one} does not reach {other}, although other packets do; the network card {card} \
                 of {one} probably writes wrong checksums into VXLAN"
            ),
            format!(
                "on {one}, run `ethtool -K {card} tx off`, and add that to the host's network configuration"
            ),
        ).blocking(Blocked::Tcp)
    }

    /// Without a `sender`, in both directions.
    fn blocked(&self, is_encrypted: bool, sender: Option<usize>) -> Problem {
        let port = format!("port {}/udp", self.port);
        let (what, remedy) = match (is_encrypted, self.is_esp_in_udp) {
            (false, _) => (format!("VXLAN ({port})"), format!("open {port}")),
            (true, false) => (
                "ESP (IP protocol 50)".to_owned(),
                format!("open {port} on the hosts, and allow IP protocol 50"),
            ),
            (true, true) => (
                format!("ESP in UDP (port {ESP_PORT}/udp)"),
                format!("open {port} on the hosts, and port {ESP_PORT}/udp"),
            ),
        };
        let (from, to) = self.ends(sender.unwrap_or(0));
        let (one, other) = (&from.hostname, &to.hostname);
        let detail = match sender {
            None => format!("{what} is blocked between {one} and {other}"),
            Some(_) => format!("{what} is blocked from {one} to {other}, in this direction only"),
        };
        Problem::new(
            detail,
            format!(
                "{remedy} in all firewalls between {} and {}",
                from.data_path, to.data_path
            ),
        )
        .blocking(if is_encrypted {
            Blocked::Encrypted
        } else {
            Blocked::Unencrypted
        })
    }

    fn narrow(&self, sender: usize, mtu: u32, fits: u32) -> Problem {
        let (from, to) = self.ends(sender);
        let (one, other, address) = (&from.hostname, &to.hostname, to.data_path);
        let detail = format!("the path from {one} to {other} loses packets of {mtu} bytes");
        match fits {
            0 => Problem::new(
                format!("{detail}; only small ones arrive"),
                "raise the MTU of that path",
            ),
            _ => Problem::new(
                format!("{detail}; those of {fits} arrive"),
                format!(
                    "raise the MTU of that path, or on {one} set the MTU of the interface or the route to {address} to {fits}"
                ),
            ),
        }
    }

    fn ends(&self, sender: usize) -> (&Member, &Member) {
        (self.nodes[sender], self.nodes[1 - sender])
    }
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::member;

    use super::{
        super::probes::{Datagram, Transfer},
        *,
    };

    /// Encrypted probes over a path with this MTU.
    fn tally(path: Option<u32>) -> Tally {
        let probe = |mtu: u32| Datagram {
            number: mtu.into(),
            is_encrypted: true,
            mtu,
        };
        let sent = [0, 1500, 0, 1500, 1450, 1400].map(probe);
        let arrived = sent.iter().filter(|it| Some(it.mtu) <= path);
        Tally {
            arrived: arrived.map(|it| it.number).collect(),
            sent: Sent {
                datagrams: sent.into(),
                ..Sent::default()
            },
        }
    }

    #[test]
    fn a_closed_path_a_closed_direction_and_a_narrow_path_are_told_apart() {
        let said = |mtus: [Option<u32>; 2]| {
            let path = Path {
                nodes: [&member(1), &member(2)],
                tallies: mtus.map(tally),
                port: 4789,
                is_esp_in_udp: false,
            };
            path.problems()
                .into_iter()
                .map(|it| it.detail)
                .collect::<Vec<_>>()
        };

        assert_eq!(said([Some(1500), Some(9000)]), [""; 0]);
        assert_eq!(
            said([None, None]),
            ["ESP (IP protocol 50) is blocked between n1 and n2"]
        );
        assert_eq!(
            said([Some(1420), None]),
            [
                "the path from n1 to n2 loses packets of 1500 bytes; those of 1400 arrive",
                "ESP (IP protocol 50) is blocked from n2 to n1, in this direction only"
            ]
        );
    }

    #[test]
    fn the_card_whose_tcp_does_not_arrive_is_named() {
        const SYN: u64 = 1;
        const DATA: u64 = 2;
        let remedies = |arrived: [&[u64]; 2]| {
            let tallies = arrived.map(|arrived| {
                let mut tally = tally(Some(1500));
                tally.arrived.extend(arrived);
                tally.sent.card = "ens1".to_owned();
                tally.sent.transfers.push(Transfer {
                    numbers: [SYN, DATA],
                    is_encrypted: true,
                });
                tally
            });
            let path = Path {
                nodes: [&member(1), &member(2)],
                tallies,
                port: 4789,
                is_esp_in_udp: false,
            };
            let remedies = path.problems().into_iter().map(|it| it.remedy);
            remedies.map(|it| it[..35].to_owned()).collect::<Vec<_>>()
        };
        let [first, second] = [1, 2].map(|it| format!("on n{it}, run `ethtool -K ens1 tx off`"));

        assert_eq!(remedies([&[SYN, DATA]; 2]), [""; 0]);
        assert_eq!(remedies([&[SYN], &[]]), [&*second]);
        assert_eq!(remedies([&[SYN], &[SYN, DATA]]), [&*first]);
        assert_eq!(remedies([&[], &[]]), [first, second]);
    }
}
