//! Event counters of the manager port.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicU64, Ordering},
};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A counted event.
        #[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
        pub enum Counter {
            $($(#[$doc])* $name,)*
        }

        impl Counter {
            pub const ALL: &[Self] = &[$(Self::$name,)*];

            /// Its name for statistics.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$name => $text,)*
                }
            }
        }
    };
}

counters! {
    Accepted = "accepted",
    /// A connection was closed at once because there are too many.
    OverLimit = "over_limit",
    /// A handshake failed: garbage, or a certificate of another authority.
    HandshakeFailed = "handshake_failed",
    /// A time limit expired: for a handshake, a header, a body, or an unauthenticated connection.
    TooSlow = "too_slow",
    /// A connection broke, or its client did not read the response.
    Broken = "broken",
    /// The request is not HTTP, or its contents are invalid.
    Malformed = "malformed",
    TooLarge = "too_large",
    /// A token was wrong, rotated or mistyped.
    TokenRefused = "token_refused",
    /// A client without a valid certificate called a route that needs one.
    IdentityRefused = "identity_refused",
    /// A removed node sent a request.
    RemovedNode = "removed_node",
    /// A node's role does not allow the request.
    RoleRefused = "role_refused",
    /// A host became a node.
    Joined = "joined",
    Renewed = "renewed",
}

/// A number for every [`Counter`].
#[derive(Debug)]
pub struct Counters([AtomicU64; Counter::ALL.len()]);

impl Default for Counters {
    fn default() -> Self {
        Self(std::array::from_fn(|_index| AtomicU64::new(0)))
    }
}

impl Counters {
    pub fn get(&self, counter: Counter) -> u64 {
        self.0[counter as usize].load(Ordering::Relaxed)
    }

    /// All values by name.
    pub fn all(&self) -> BTreeMap<&'static str, u64> {
        Counter::ALL
            .iter()
            .map(|counter| (counter.name(), self.get(*counter)))
            .collect()
    }

    pub(super) fn count(&self, counter: Counter) {
        self.0[counter as usize].fetch_add(1, Ordering::Relaxed);
    }
}
