//! Follows a packet through an nftables ruleset. A verdict is either certain, whatever the rules that are not understood do, or
//! unknown. Pure.

use std::{collections::HashMap, fmt};

use super::{
    packet::{Packet, Seen},
    rule::{self, Action, Effect, Reach},
};
use crate::host_network::firewall::listing::{Chain, Ruleset, without_counters, words};

/// Maximum depth of jumps, as in the kernel.
pub(super) const MAX_DEPTH: u32 = 16;

/// What becomes of a packet. If any address or port will do, it is the best outcome among them.
#[derive(Clone, Copy, Debug, Eq, Hash, PartialEq)]
pub(crate) enum Verdict<R = Rule> {
    Passes,
    /// It depends on this rule, which is not understood.
    Unknown(R),
    Dropped(R),
}

/// A rule, or the policy of a chain.
#[derive(Clone, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub(crate) struct Rule {
    /// Family and name of the table.
    pub(super) table: String,
    pub(super) chain: String,
    /// The rule's text, or `policy drop`.
    pub(super) text: String,
    /// How many rules precede it; `None` for the policy.
    pub(super) index: Option<usize>,
    /// The hook of the base chain that has led to it.
    pub(super) hook: String,
}

/// The indices of a chain and of a rule in it; `None` for the policy.
type Position = (usize, Option<usize>);

/// A ruleset that is prepared for many packets.
pub(super) struct Rules<'a> {
    chains: &'a [Chain],
    /// The words of each rule of each chain.
    words: Vec<Vec<Vec<&'a str>>>,
    /// The index of each chain, by family, table and name.
    indices: HashMap<[&'a str; 3], usize>,
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        const SHOWN: usize = 200;
        let Self {
            table, chain, text, ..
        } = self;
        let more = if text.chars().count() > SHOWN {
            " …"
        } else {
            ""
        };
        write!(
            f,
            "`{text:.SHOWN$}{more}` in chain {chain} of table {table}"
        )
    }
}

impl Rule {
    /// Whether it takes whatever the rules before it have left, rather than packets that somebody has chosen.
    pub(super) fn is_catch_all(&self) -> bool {
        self.index.is_none() || rule::is_unconditional(&words(&self.text))
    }
}

impl<R> Verdict<R> {
    /// Less is better for the packet.
    fn severity(&self) -> u8 {
        match self {
            Self::Passes => 0,
            Self::Unknown(_) => 1,
            Self::Dropped(_) => 2,
        }
    }

    /// The verdict if the sender can choose between two ways. `self` wins a tie.
    pub(super) fn or(self, other: Self) -> Self {
        if other.severity() < self.severity() {
            other
        } else {
            self
        }
    }

    /// The verdict if the packet must pass both. `self` wins a tie.
    fn and(self, other: Self) -> Self {
        if other.severity() > self.severity() {
            other
        } else {
            self
        }
    }

    /// The verdict if `doubt` decides between the two.
    fn either(self, other: Self, doubt: R) -> Self {
        match (self, other) {
            (Self::Passes, Self::Passes) => Self::Passes,
            (Self::Dropped(rule), Self::Dropped(_)) => Self::Dropped(rule),
            (Self::Unknown(rule), _) | (_, Self::Unknown(rule)) => Self::Unknown(rule),
            _ => Self::Unknown(doubt),
        }
    }
}

impl<'a> Rules<'a> {
    pub(super) fn new(ruleset: &'a Ruleset) -> Self {
        let chains = &ruleset.chains[..];
        let of_chain = |chain: &'a Chain| chain.rules.iter().map(|rule| words(rule)).collect();
        let key = |chain: &'a Chain| [&*chain.family, &*chain.table, &*chain.name];
        Self {
            chains,
            words: chains.iter().map(of_chain).collect(),
            indices: chains.iter().map(key).zip(0..).collect(),
        }
    }

    /// The kernel runs every base chain on the packet's path, and one drop is final.
    pub(super) fn verdict(&self, packet: &Packet<'_>) -> Verdict {
        let verdicts = self.chains.iter().zip(0..).filter_map(|(chain, index)| {
            let mut run = Run {
                rules: self,
                packet: packet.at(chain)?,
                known: HashMap::new(),
            };
            let policy = if chain.drops {
                Verdict::Dropped((index, None))
            } else {
                Verdict::Passes
            };
            Some(match run.chain(index, policy, 0) {
                Verdict::Passes => Verdict::Passes,
                Verdict::Unknown(position) => Verdict::Unknown(self.rule(position, chain)),
                Verdict::Dropped(position) => Verdict::Dropped(self.rule(position, chain)),
            })
        });
        verdicts.fold(Verdict::Passes, Verdict::and)
    }

    /// The best verdict among several packets.
    pub(super) fn best<'p>(&self, packets: impl IntoIterator<Item = Packet<'p>>) -> Verdict {
        let mut best: Option<Verdict> = None;
        for packet in packets {
            best = match (best, self.verdict(&packet)) {
                (_, Verdict::Passes) => return Verdict::Passes,
                (Some(best), verdict) => Some(best.or(verdict)),
                (None, verdict) => Some(verdict),
            };
        }
        best.unwrap_or(Verdict::Passes)
    }

    fn rule(&self, (chain, index): Position, base: &Chain) -> Rule {
        let chain = &self.chains[chain];
        Rule {
            table: format!("{} {}", chain.family, chain.table),
            chain: chain.name.clone(),
            text: without_counters(index.map_or("policy drop", |index| &chain.rules[index])),
            index,
            hook: base.hook.clone().unwrap_or_default(),
        }
    }
}

/// These programs only drop packets for their own containers and services, and select them by maps.
fn is_of_engine(chain: &Chain) -> bool {
    ["docker-bridges", "kube-proxy"].contains(&chain.table.as_str())
        || chain.name.starts_with("KUBE-")
}

/// One packet in one base chain.
struct Run<'a> {
    rules: &'a Rules<'a>,
    packet: Seen<'a>,
    /// The results of [`Self::chain`]. Many rules may jump to the same chain.
    known: HashMap<(usize, Verdict<Position>), Verdict<Position>>,
}

impl Run<'_> {
    /// The verdict for a packet that enters a chain. `end` is the verdict if it returns.
    fn chain(&mut self, index: usize, end: Verdict<Position>, depth: u32) -> Verdict<Position> {
        let rules = self.rules;
        let chain = &rules.chains[index];
        if is_of_engine(chain) {
            return if chain.hook.is_some() {
                Verdict::Passes
            } else {
                end
            };
        }
        if let Some(known) = self.known.get(&(index, end)) {
            return *known;
        }
        let is_of_iptables = chain.family != "inet" && chain.table == "filter";
        let mut effects: Vec<(usize, Effect<'_>)> = Vec::new();
        for (number, words) in rules.words[index].iter().enumerate() {
            let found = rule::effects(words, &self.packet, is_of_iptables);
            let is_last = found
                .iter()
                .any(|it| it.reach == Reach::default() && !matches!(it.action, Action::Jump(_)));
            effects.extend(found.into_iter().map(|effect| (number, effect)));
            if is_last {
                break;
            }
        }
        // From the last rule to the first, so that `rest` is the verdict for a packet that this rule lets go on.
        let verdict =
            effects
                .into_iter()
                .rev()
                .fold(end, |rest, (number, Effect { action, reach })| {
                    let here = (index, Some(number));
                    let mut call =
                        |name, end| match rules.indices.get(&[&*chain.family, &*chain.table, name])
                        {
                            Some(called) if depth < MAX_DEPTH => {
                                self.chain(*called, end, depth + 1)
                            }
                            Some(_) | None => Verdict::Unknown(here),
                        };
                    let taken = match action {
                        Action::Accept => Verdict::Passes,
                        Action::Drop => Verdict::Dropped(here),
                        Action::Return => end,
                        Action::Jump(name) => call(name, rest),
                        Action::Goto(name) => call(name, end),
                        Action::Unknown => Verdict::Unknown(here),
                    };
                    let taken = if reach.is_uncertain {
                        rest.either(taken, here)
                    } else {
                        taken
                    };
                    if reach.is_partial {
                        rest.or(taken)
                    } else {
                        taken
                    }
                });
        self.known.insert((index, end), verdict);
        verdict
    }
}
