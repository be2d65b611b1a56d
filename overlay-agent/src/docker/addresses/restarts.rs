//! Lets a container that restarts have its address again. Docker does not say for which container it asks, so the next
//! one gets the address that was given back last. Pure.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

use ipnet::IpNet;
use tokio::time::Instant;

/// How long a free address waits for the container that had it last.
const RETURN_TIME: Duration = Duration::from_mins(1);

/// The addresses that wait for their containers.
#[derive(Debug, Default)]
pub(super) struct Restarts {
    /// The last address of each subnet that Docker gave back, and when.
    last: BTreeMap<IpNet, (IpAddr, Instant)>,
    /// Addresses in use that Docker has asked for by name (`--ip`).
    fixed: BTreeSet<IpAddr>,
}

impl Restarts {
    /// This address must not go to the next container: its own one will ask for it again, or has ended long ago.
    pub(super) fn fix(&mut self, address: IpAddr) {
        self.last.retain(|_, (last, _)| *last != address);
        self.fixed.insert(address);
    }

    /// Whether [`Self::fix`] was called since the address was last given back.
    pub(super) fn is_fixed(&self, address: IpAddr) -> bool {
        self.fixed.contains(&address)
    }

    /// Docker has given an address back.
    pub(super) fn release(&mut self, subnet: IpNet, address: IpAddr, now: Instant) {
        if !self.fixed.remove(&address) {
            self.last.insert(subnet, (address, now));
        }
    }

    /// A new network has this subnet. What an earlier one gave back, such as its gateway, may be outside its range.
    pub(super) fn forget(&mut self, subnet: IpNet) {
        self.last.remove(&subnet);
    }

    /// The address for the next container, if one waits.
    pub(super) fn take(&mut self, subnet: IpNet, now: Instant) -> Option<IpAddr> {
        let (address, since) = self.last.remove(&subnet)?;
        (now.duration_since(since) < RETURN_TIME).then_some(address)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_address_that_the_driver_chose_waits_and_only_for_a_while() {
        let subnet: IpNet = "10.9.1.0/24".parse().unwrap();
        let [chosen, fixed] = [2, 77].map(|last| IpAddr::from([10, 9, 1, last]));
        let (mut restarts, now) = (Restarts::default(), Instant::now());
        restarts.fix(fixed);

        restarts.release(subnet, chosen, now);
        restarts.release(subnet, fixed, now);
        assert_eq!(restarts.take(subnet, now), Some(chosen));
        assert_eq!(restarts.take(subnet, now), None);

        restarts.release(subnet, chosen, now);
        assert_eq!(restarts.take(subnet, now + RETURN_TIME), None);

        restarts.release(subnet, chosen, now);
        restarts.forget(subnet);
        assert_eq!(restarts.take(subnet, now), None);

        restarts.release(subnet, chosen, now);
        restarts.fix(chosen);
        assert_eq!(restarts.take(subnet, now), None);
    }
}
