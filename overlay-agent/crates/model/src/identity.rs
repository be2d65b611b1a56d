//! Identifiers of cluster objects: 25 digits in base 36, as Docker's.

use std::{fmt, str::FromStr};

use serde::{Deserialize, Serialize};

use super::base36;

/// Digits of an identifier: enough for 128 bits in base 36.
const DIGITS: usize = 25;

/// Digits whose value fits 64 bits.
const PART: usize = 12;

/// Number of values that so many digits can have.
const PART_RANGE: u128 = 36_u128.pow(12);

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
#[error("invalid ID `{text}`: expected 25 digits and lower-case letters")]
pub struct IdError {
    pub text: String,
}

macro_rules! identifier {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd, Hash, Serialize, Deserialize)]
        #[cfg_attr(feature = "schema", derive(schemars::JsonSchema), schemars(example = &"d05k8m2p9q1r4s6t7u0v2w4x6"))]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(u128);

        impl $name {
            /// The identifier of 128 random bits.
            pub const fn from_random(bits: u128) -> Self {
                Self(bits)
            }

            /// The 128 bits.
            pub fn bits(self) -> u128 {
                self.0
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(&digits(self.0))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}({self})", stringify!($name))
            }
        }

        impl FromStr for $name {
            type Err = IdError;

            fn from_str(text: &str) -> Result<Self, IdError> {
                parse(text).map(Self)
            }
        }

        crate::as_text!($name);
    };
}

identifier! {
    /// A cluster: one `swarm init` and all that joined.
    ClusterId
}

identifier! {
    /// A node, for as long as it is in the cluster.
    NodeId
}

identifier! {
    /// A network of a cluster.
    NetworkId
}

identifier! {
    /// A service of a cluster.
    ServiceId
}

impl ServiceId {
    /// No service has it. In a node's tables, it stands for the addresses of tasks that have ended.
    pub const RELEASED: Self = Self(u128::MAX);
}

identifier! {
    /// A request to the managers. A repeated request keeps its identifier, whichever manager answers it.
    RequestId
}

/// Fast, as a view has tens of thousands of identifiers: unlike a token they are no secrets, so nothing is wiped.
fn digits(bits: u128) -> String {
    let mut text = [0; DIGITS];
    let mut rest = bits;
    for part in text.rchunks_mut(PART) {
        let mut number = (rest % PART_RANGE) as u64;
        rest /= PART_RANGE;
        for digit in part.iter_mut().rev() {
            *digit = base36::DIGITS[(number % 36) as usize];
            number /= 36;
        }
    }
    text.into_iter().map(char::from).collect()
}

fn parse(text: &str) -> Result<u128, IdError> {
    let number = base36::decode(text, DIGITS).map_err(|_wrong| IdError {
        text: text.to_owned(),
    })?;
    Ok(u128::from_be_bytes(*number))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_written_is_read_again() {
        for bits in [
            0,
            1,
            35,
            36,
            PART_RANGE - 1,
            PART_RANGE,
            PART_RANGE * PART_RANGE,
            u128::MAX,
        ] {
            let id = NodeId::from_random(bits);

            assert_eq!(id.to_string().len(), DIGITS);
            assert_eq!(id.to_string().parse(), Ok(id));
        }
    }

    #[test]
    fn what_is_no_identifier_is_refused() {
        for text in ["", "0", &"z".repeat(25), &"A".repeat(25), &"0".repeat(26)] {
            assert!(text.parse::<NetworkId>().is_err(), "{text}");
        }
    }
}
