//! Why a received message could not be opened, and a counter for each reason.

use serde::{Deserialize, Serialize};

macro_rules! open_errors {
    ($($(#[$doc:meta])* $variant:ident $field:ident $text:literal,)+) => {
        /// Why a datagram or a piece of a stream was refused.
        #[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
        pub(crate) enum OpenError {
            $($(#[$doc])* #[error($text)] $variant,)+
        }

        /// How much was refused, by reason.
        #[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
        pub struct OpenErrorCounts {
            $($(#[$doc])* pub $field: u64,)+
        }

        impl OpenErrorCounts {
            pub(crate) fn count(&mut self, error: OpenError) {
                match error {
                    $(OpenError::$variant => self.$field += 1,)+
                }
            }

            pub fn named(&self) -> impl Iterator<Item = (&'static str, u64)> + use<> {
                [$((stringify!($field), self.$field)),+].into_iter()
            }

            pub fn total(&self) -> u64 {
                self.named().map(|(_reason, times)| times).sum()
            }
        }
    };
}

open_errors! {
    /// Too short, or of another version of the format.
    Garbage garbage "unrecognised message format",
    /// Longer than any message that a node sends.
    TooBig too_big "message too long",
    /// Sent under this node's own identifier.
    Reflected reflected "message has this node's own ID as its sender",
    /// A stream that was opened to another node.
    Misdirected misdirected "message is addressed to another node",
    /// From a node that is not a member.
    UnknownSender unknown_sender "sender is not a member of the cluster",
    /// Sealed under a generation of the secret that is not accepted.
    UnknownKey unknown_key "message is encrypted with an unknown key",
    /// From an earlier run of its sender.
    OldEpoch old_epoch "message is from a previous run of its sender",
    /// Seen before, or too old to know.
    Replay replay "replayed message",
    /// Not sealed with the secret, or changed in transit.
    BadTag bad_tag "message authentication failed",
}
