//! The order in which managers are tried.

use std::{
    collections::{BTreeSet, VecDeque},
    net::SocketAddr,
};

/// One round: every manager once, redirected leaders earlier.
#[derive(Debug)]
pub(super) struct Round {
    waiting: VecDeque<SocketAddr>,
    asked: BTreeSet<SocketAddr>,
}

impl Round {
    /// The preferred manager first, then the `known` ones, then `others` where a manager may be. Both groups start at
    /// a random one.
    pub(super) fn new(
        known: &[SocketAddr],
        others: &[SocketAddr],
        preferred: Option<SocketAddr>,
        random: u32,
    ) -> Self {
        let mut waiting = VecDeque::new();
        for group in [known, others] {
            let (last, first) = group.split_at(random as usize % group.len().max(1));
            waiting.extend(first.iter().chain(last));
        }
        let mut round = Self {
            waiting,
            asked: BTreeSet::new(),
        };
        if let Some(preferred) = preferred.filter(|preferred| round.waiting.contains(preferred)) {
            round.try_next(preferred);
        }
        round
    }

    pub(super) fn next(&mut self) -> Option<SocketAddr> {
        let next = self.waiting.pop_front()?;
        self.asked.insert(next);
        Some(next)
    }

    /// Tries this manager next, unless it was already tried in this round: two managers that redirect to each other
    /// must not cause a loop.
    pub(super) fn try_next(&mut self, leader: SocketAddr) {
        if !self.asked.contains(&leader) {
            self.waiting.retain(|manager| *manager != leader);
            self.waiting.push_front(leader);
        }
    }

    /// Tries this manager after all others.
    pub(super) fn try_last(&mut self, manager: SocketAddr) {
        if let Some(position) = self.waiting.iter().position(|waiting| *waiting == manager) {
            self.waiting.remove(position);
            self.waiting.push_back(manager);
        }
    }

    pub(super) fn has_next(&self) -> bool {
        !self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn manager(number: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, number], 2377))
    }

    fn order(round: &mut Round) -> Vec<u8> {
        let numbers = std::iter::from_fn(|| round.next()).map(|manager| match manager {
            SocketAddr::V4(address) => address.ip().octets()[3],
            SocketAddr::V6(_) => 0,
        });
        numbers.collect()
    }

    #[test]
    fn the_preferred_one_comes_first_and_the_others_after_it() {
        let known = [1, 2, 3, 4].map(manager);

        assert_eq!(order(&mut Round::new(&known, &[], None, 0)), [1, 2, 3, 4]);
        assert_eq!(order(&mut Round::new(&known, &[], None, 6)), [3, 4, 1, 2]);
        let preferred = Some(manager(4));
        assert_eq!(
            order(&mut Round::new(&known, &[], preferred, 1)),
            [4, 2, 3, 1]
        );
        let gone = Some(manager(9));
        assert_eq!(order(&mut Round::new(&known, &[], gone, 0)), [1, 2, 3, 4]);
        assert_eq!(order(&mut Round::new(&[], &[], gone, 7)), [0; 0]);
    }

    #[test]
    fn former_addresses_come_after_the_current_ones() {
        let (known, former) = ([1, 2].map(manager), [7, 8, 9].map(manager));

        assert_eq!(
            order(&mut Round::new(&known, &former, None, 5)),
            [2, 1, 9, 7, 8]
        );
    }

    #[test]
    fn a_hint_is_followed_once() {
        let known = [1, 2, 3].map(manager);
        let mut round = Round::new(&known, &[], None, 0);
        round.next();

        round.try_next(manager(7));
        assert_eq!(round.next(), Some(manager(7)));
        round.try_next(manager(3));
        round.try_next(manager(1));
        round.try_next(manager(7));

        assert_eq!(order(&mut round), [3, 2]);
        assert!(!round.has_next());
    }

    #[test]
    fn a_lost_manager_comes_last() {
        let known = [1, 2, 3].map(manager);
        let mut round = Round::new(&known, &[], Some(manager(1)), 0);

        round.try_last(manager(1));
        round.try_last(manager(9));

        assert_eq!(order(&mut round), [2, 3, 1]);
    }
}
