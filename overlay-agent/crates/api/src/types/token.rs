//! Secrets that users enter, not yet checked. `Debug` omits them, and there is no `Display`.

use std::{convert::Infallible, fmt, str::FromStr};

use serde::{Deserialize, Serialize};
use zeroize::Zeroize as _;

macro_rules! secret {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Eq, PartialEq, Serialize, Deserialize)]
        #[cfg_attr(test, derive(schemars::JsonSchema))]
        #[serde(transparent)]
        pub struct $name(String);

        impl $name {
            pub fn new(text: String) -> Self {
                Self(text)
            }

            /// The text, for whoever checks it or was asked to show it.
            pub fn reveal(&self) -> &str {
                &self.0
            }
        }

        impl FromStr for $name {
            type Err = Infallible;

            fn from_str(text: &str) -> Result<Self, Infallible> {
                Ok(Self(text.to_owned()))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}(…)", stringify!($name))
            }
        }

        impl Drop for $name {
            fn drop(&mut self) {
                self.0.zeroize();
            }
        }
    };
}

secret! {
    /// A join token, `SWMTKN-1-…`.
    JoinToken
}

secret! {
    /// An unlock key, `SWMKEY-1-…`.
    UnlockKey
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_not_shown_by_accident() {
        let token = JoinToken::new("SWMTKN-1-secret".to_owned());

        assert_eq!(format!("{token:?}"), "JoinToken(…)");
        assert_eq!(token.reveal(), "SWMTKN-1-secret");
    }
}
