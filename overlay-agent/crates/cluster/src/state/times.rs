//! Intervals and lifetimes that the user can set.

use serde::{Deserialize, Serialize};

use super::ChangeRefusal;

/// Minimum lifetime: nodes renew their certificates in its second half, and clocks differ.
const MIN_CERTIFICATE_LIFETIME: u64 = 3_600;

/// A key must reach every node before it is used.
const MIN_KEY_INTERVAL: u64 = 60;

/// The chosen values, in seconds; the managers use defaults for the others.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub struct Times {
    /// Lifetime of new node certificates.
    pub certificates: Option<u64>,
    /// Interval between rotations of the gossip keys.
    pub keys: Option<u64>,
}

impl Times {
    /// Sets the given values; the others stay as they are.
    pub(super) fn change(&mut self, requested: Self) -> Result<(), ChangeRefusal> {
        let chosen = [
            (
                "certificate lifetime",
                requested.certificates,
                MIN_CERTIFICATE_LIFETIME,
            ),
            ("key rotation interval", requested.keys, MIN_KEY_INTERVAL),
        ];
        for (what, seconds, least) in chosen {
            if let Some(seconds) = seconds.filter(|seconds| *seconds < least) {
                return Err(ChangeRefusal::TooShort {
                    what: what.to_owned(),
                    seconds,
                    least,
                });
            }
        }
        *self = Self {
            certificates: requested.certificates.or(self.certificates),
            keys: requested.keys.or(self.keys),
        };
        Ok(())
    }
}
