//! Decides whether a node needs a new certificate.

use std::fmt;

use overlay_model::Role;

use super::{ClockError, Identity, Validity, renewal_due};

/// Why a node needs a new certificate.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RenewalReason {
    /// By the local clock the certificate is invalid: the node was off for long, or the clock was set. The managers
    /// still accept it for a renewal, and a manager can issue its own.
    Clock(ClockError),
    /// The managers have this role for the node, and the certificate has another.
    Role(Role),
    /// Most of the certificate's lifetime is over.
    Age,
}

/// Why a node needs a new certificate at `now`, seconds since 1970; `None` if it does not.
///
/// `role` is the role that the managers want for the node, if known. It may be older than the certificate: after a
/// renewal that did not change the role, only a newer view causes another one. `random` is as for [`renewal_due`].
pub fn renewal_reason(
    own: &Identity,
    role: Option<Role>,
    now: u64,
    random: u32,
) -> Option<RenewalReason> {
    if let Err(error) = own.check(now) {
        return Some(RenewalReason::Clock(error));
    }
    if let Some(role) = role.filter(|role| *role != own.role) {
        return Some(RenewalReason::Role(role));
    }
    (now >= renewal_due(own.validity, random)).then_some(RenewalReason::Age)
}

impl Validity {
    /// Whether a certificate with this validity may replace one with the validity `old`. It may not if only the old one
    /// is valid at `now`: then the clock of the manager that signed the new one is wrong, and no other node would
    /// accept it.
    pub fn may_replace(self, old: Self, now: u64) -> bool {
        self.check(now).is_ok() || old.check(now).is_err()
    }
}

impl fmt::Display for RenewalReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Clock(error) => error.fmt(f),
            Self::Role(role) => write!(f, "this node's role has changed to {role}"),
            Self::Age => f.write_str("the certificate has passed half of its lifetime"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pki::{
        LIFETIME,
        testing::{DAY, NOW, World},
    };

    fn reason(role: Option<Role>, days: i64) -> Option<RenewalReason> {
        let own = World::new().node_since(Role::Worker, NOW, LIFETIME);
        let now = NOW.saturating_add_signed(days * DAY.cast_signed());
        renewal_reason(&own.identity(), role, now, u32::MAX)
    }

    #[test]
    fn a_certificate_is_renewed_before_its_end_and_after_it() {
        assert_eq!(reason(None, 0), None);
        assert_eq!(reason(Some(Role::Worker), 60), None);
        assert_eq!(reason(None, 75), Some(RenewalReason::Age));
        for days in [91, 400, 20_000] {
            assert!(
                matches!(
                    reason(None, days),
                    Some(RenewalReason::Clock(ClockError::Expired { .. }))
                ),
                "{days}"
            );
        }
    }

    #[test]
    fn a_certificate_from_the_future_is_renewed() {
        for days in [-10, -400, -50_000] {
            assert!(
                matches!(
                    reason(None, days),
                    Some(RenewalReason::Clock(ClockError::NotYetValid { .. }))
                ),
                "{days}"
            );
        }
    }

    #[test]
    fn another_role_is_a_reason() {
        let wanted = RenewalReason::Role(Role::Manager);

        assert_eq!(reason(Some(Role::Manager), 0), Some(wanted));
        assert!(wanted.to_string().contains("changed to manager"));
    }

    #[test]
    fn a_certificate_that_counts_does_not_make_way_for_one_that_does_not() {
        let made = |at| Validity {
            not_before: at,
            not_after: at + 90 * DAY,
        };
        let (good, future) = (made(NOW - DAY), made(NOW + 400 * DAY));

        assert!(!future.may_replace(good, NOW));
        assert!(good.may_replace(future, NOW));
        assert!(good.may_replace(good, NOW));
        assert!(future.may_replace(good, NOW + 401 * DAY));
        // The local clock is wrong: the manager that signed has a better one.
        assert!(good.may_replace(future, 0));
    }
}
