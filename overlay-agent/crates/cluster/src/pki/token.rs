//! Join tokens: `SWMTKN-1-<root>-<secret>`.
//!
//! The first part tells the host which root to trust before it sends anything; the second proves to the managers that
//! the host may join, and in which role.

use std::{collections::BTreeSet, fmt, str::FromStr};

use overlay_model::{
    Role,
    base36::{self, Wrong},
};
use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};
use subtle::{Choice, ConstantTimeEq as _};
use zeroize::{Zeroize as _, Zeroizing};

use super::{RootDigest, digest::DIGITS as DIGEST_DIGITS};

const MAGIC: &str = "SWMTKN";
const VERSION: &str = "1";
/// Number of digits: enough for 128 bits.
const SECRET_DIGITS: usize = 25;

/// A well-formed token; [`JoinTokens`] decides whether it is accepted.
#[derive(Clone)]
pub struct JoinToken {
    digest: RootDigest,
    /// Big-endian.
    secret: [u8; 16],
}

/// The tokens that a cluster accepts.
#[derive(Clone, Debug)]
pub struct JoinTokens {
    pub worker: JoinToken,
    pub manager: JoinToken,
    /// Of secrets that invited hosts have chosen. Each grants the worker role.
    pub invited: BTreeSet<Fingerprint>,
}

/// Names a random secret without giving it away: its SHA-256, in base 36.
#[derive(Clone, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct Fingerprint(String);

impl Fingerprint {
    pub fn of(secret: &[u8]) -> Self {
        let hash = Zeroizing::new(digest(&SHA256, secret).as_ref().to_vec());
        Self(base36::encode(hash, DIGEST_DIGITS).to_string())
    }
}

impl FromStr for Fingerprint {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        number::<32>("the fingerprint", Some(text), DIGEST_DIGITS).map(|_| Self(text.to_owned()))
    }
}

impl fmt::Display for Fingerprint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

#[derive(Clone, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TokenError {
    #[error(
        "invalid join token: expected the prefix SWMTKN-1-; run `overlay swarm join-token worker` on a manager to \
         get one"
    )]
    NotAToken,
    #[error(
        "unsupported join token version `{version}`: expected 1; use the same version of overlay on all nodes"
    )]
    WrongVersion { version: String },
    #[error(
        "the join token is truncated: {part} has {digits} of {wanted} characters; copy the whole line printed by \
         `overlay swarm join-token`"
    )]
    Truncated {
        part: &'static str,
        digits: usize,
        wanted: usize,
    },
    #[error("the join token is too long: {part} has {digits} characters instead of {wanted}")]
    TooLong {
        part: &'static str,
        digits: usize,
        wanted: usize,
    },
    #[error(
        "invalid join token: character {position} of {part} is `{found}`; expected a digit or lower-case letter"
    )]
    WrongDigit {
        part: &'static str,
        /// Its position in that part, from 1.
        position: usize,
        found: char,
    },
    #[error("invalid join token: {part} is out of range")]
    TooGreat { part: &'static str },
}

/// Why a well-formed token is refused.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub enum TokenRefusal {
    #[error(
        "the join token is for a different certificate authority: it belongs to a different cluster, or the CA has \
         been rotated; run `overlay swarm join-token` on a manager to get the current token"
    )]
    OtherAuthority,
    #[error(
        "the join token is not valid: it has been rotated or is mistyped; run `overlay swarm join-token` on a \
         manager to get the current token"
    )]
    WrongSecret,
}

impl JoinToken {
    /// A token with 128 random bits for the cluster with this root.
    pub fn from_random(digest: RootDigest, bits: u128) -> Self {
        Self {
            digest,
            secret: bits.to_be_bytes(),
        }
    }

    /// The digest of the root that its owner trusts.
    pub fn digest(&self) -> RootDigest {
        self.digest
    }

    /// The same secret with another root, for example after a rotation of the authority.
    #[must_use]
    pub fn with_digest(&self, digest: RootDigest) -> Self {
        Self {
            digest,
            secret: self.secret,
        }
    }

    /// The token as text. Any host that has it can join.
    pub fn reveal(&self) -> Zeroizing<String> {
        let secret = base36::encode(Zeroizing::new(self.secret.to_vec()), SECRET_DIGITS);
        let digest = self.digest;
        Zeroizing::new(format!("{MAGIC}-{VERSION}-{digest}-{}", *secret))
    }

    /// Of its secret.
    pub fn fingerprint(&self) -> Fingerprint {
        Fingerprint::of(&self.secret)
    }

    fn same_secret(&self, other: &Self) -> Choice {
        self.secret.ct_eq(&other.secret)
    }
}

impl JoinTokens {
    /// The role that a token grants. Takes constant time, so it reveals nothing about the secrets.
    ///
    /// # Errors
    /// The token is refused.
    pub fn role_of(&self, presented: &JoinToken) -> Result<Role, TokenRefusal> {
        let worker = presented.same_secret(&self.worker);
        let manager = presented.same_secret(&self.manager);
        let digest = presented.digest;
        if digest != self.worker.digest && digest != self.manager.digest {
            Err(TokenRefusal::OtherAuthority)
        } else if bool::from(manager) {
            Ok(Role::Manager)
        } else if bool::from(worker) || self.invited.contains(&presented.fingerprint()) {
            Ok(Role::Worker)
        } else {
            Err(TokenRefusal::WrongSecret)
        }
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let mut parts = text.trim().splitn(4, '-');
        if parts.next() != Some(MAGIC) {
            return Err(TokenError::NotAToken);
        }
        let version = parts.next().unwrap_or_default();
        if version != VERSION {
            return Err(TokenError::WrongVersion {
                version: version.to_owned(),
            });
        }
        let digest = number::<32>("the digest", parts.next(), DIGEST_DIGITS)?;
        let secret = number::<16>("the secret", parts.next(), SECRET_DIGITS)?;
        Ok(Self {
            digest: RootDigest::from_bytes(*digest),
            secret: *secret,
        })
    }
}

impl Drop for JoinToken {
    fn drop(&mut self) {
        self.secret.zeroize();
    }
}

impl fmt::Debug for JoinToken {
    /// Does not print the secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken")
            .field("digest", &self.digest)
            .finish_non_exhaustive()
    }
}

fn number<const BYTES: usize>(
    part: &'static str,
    text: Option<&str>,
    wanted: usize,
) -> Result<Zeroizing<[u8; BYTES]>, TokenError> {
    base36::decode(text.unwrap_or_default(), wanted).map_err(|wrong| match wrong {
        Wrong::Short(digits) => TokenError::Truncated {
            part,
            digits,
            wanted,
        },
        Wrong::Long(digits) => TokenError::TooLong {
            part,
            digits,
            wanted,
        },
        Wrong::Digit { position, found } => TokenError::WrongDigit {
            part,
            position,
            found,
        },
        Wrong::TooGreat => TokenError::TooGreat { part },
    })
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn root(byte: u8) -> RootDigest {
        RootDigest::from_bytes([byte; 32])
    }

    fn tokens() -> JoinTokens {
        JoinTokens {
            worker: JoinToken::from_random(root(7), 1),
            manager: JoinToken::from_random(root(7), 2),
            invited: BTreeSet::new(),
        }
    }

    #[test]
    fn a_token_looks_like_dockers() {
        let text = JoinToken::from_random(root(0xff), u128::MAX).reveal();

        let parts: Vec<_> = text.split('-').map(str::len).collect();
        assert!(text.starts_with("SWMTKN-1-"), "{}", *text);
        assert_eq!(parts, [6, 1, 50, 25]);
    }

    #[test]
    fn the_secret_decides_the_role() {
        let role = |digest, bits| tokens().role_of(&JoinToken::from_random(root(digest), bits));

        assert_eq!(role(7, 1), Ok(Role::Worker));
        assert_eq!(role(7, 2), Ok(Role::Manager));
        assert_eq!(role(7, 3), Err(TokenRefusal::WrongSecret));
        assert_eq!(role(8, 1), Err(TokenRefusal::OtherAuthority));
    }

    #[test]
    fn every_truncation_says_what_is_missing() {
        let text = JoinToken::from_random(root(7), 9).reveal();
        let digest_begins = "SWMTKN-1-".len();
        let secret_begins = digest_begins + DIGEST_DIGITS + 1;
        for length in 0..text.len() {
            let error = text[..length].parse::<JoinToken>().unwrap_err();
            match length {
                0..=5 => assert_eq!(error, TokenError::NotAToken),
                6..=7 => assert!(matches!(error, TokenError::WrongVersion { .. }), "{error}"),
                _ if length < secret_begins - 1 => assert_eq!(
                    error,
                    TokenError::Truncated {
                        part: "the digest",
                        digits: length.saturating_sub(digest_begins),
                        wanted: 50,
                    }
                ),
                _ => assert_eq!(
                    error,
                    TokenError::Truncated {
                        part: "the secret",
                        digits: length.saturating_sub(secret_begins),
                        wanted: 25,
                    }
                ),
            }
        }
    }

    #[test]
    fn mistakes_are_named() {
        let text = JoinToken::from_random(root(7), 9).reveal();
        let error = |text: &str| text.parse::<JoinToken>().unwrap_err().to_string();

        assert!(error(&text.replace("-1-", "-2-")).contains("version `2`"));
        assert!(error(&format!("{}0", *text)).contains("too long"));
        assert!(error(&text.to_lowercase()).contains("expected the prefix SWMTKN-1-"));
        let mistyped = format!("{}A", &text[..text.len() - 1]);
        assert!(error(&mistyped).contains("character 25 of the secret is `A`"));
        let great = format!("SWMTKN-1-{}-{}", "z".repeat(50), "0".repeat(25));
        assert!(error(&great).contains("the digest is out of range"));
    }

    #[test]
    fn debug_hides_the_secret() {
        let tokens = JoinTokens {
            worker: JoinToken::from_random(root(7), u128::MAX),
            manager: JoinToken::from_random(root(7), u128::MAX),
            ..tokens()
        };

        let shown = format!("{tokens:?}");

        assert!(!shown.contains("255") && !shown.contains("f5lx"), "{shown}");
        assert!(shown.contains(&root(7).to_string()));
    }

    proptest! {
        #[test]
        fn what_is_written_is_read_again(digest: [u8; 32], secret: u128) {
            let token = JoinToken::from_random(RootDigest::from_bytes(digest), secret);

            let read: JoinToken = token.reveal().parse().unwrap();

            prop_assert_eq!(read.digest(), token.digest());
            prop_assert!(bool::from(read.same_secret(&token)));
        }

        #[test]
        fn any_text_is_read_or_refused(text in "(SWMTKN-)?(1-)?[a-z0-9A-Zé-]{0,90}") {
            let _read = text.parse::<JoinToken>();
        }
    }
}
