//! Authentication: the cluster's certificate authority, the certificates of its nodes, and the tokens that let a host
//! join.
//!
//! A node's certificate contains its identifier (CN), its role (OU) and its cluster (O); nothing else is trusted about
//! a peer. During a rotation of the authority both roots are trusted and each has signed the other, so any two nodes
//! can authenticate each other, whichever of the roots they know. This module does no network I/O.

mod authority;
mod bundle;
mod clock;
mod credentials;
mod digest;
mod files;
mod identity;
mod key;
mod pem;
mod renewal;
mod subject;
#[cfg(test)]
pub(crate) mod testing;
pub mod tls;
mod token;
mod validity;

pub(crate) use authority::requested_key;
pub use authority::{Authority, IssueError, LIFETIME, Rotation};
pub use bundle::{BundleError, TrustBundle};
pub use clock::Clock;
pub use credentials::{Credentials, CredentialsError};
pub use digest::{DigestError, RootDigest};
pub use files::{FileError, Files};
pub use identity::{Identity, IdentityError, identity_in_pem, peer_identity};
pub use key::{KeyError, SecretKey};
pub use renewal::{RenewalReason, renewal_reason};
pub use token::{Fingerprint, JoinToken, JoinTokens, TokenError, TokenRefusal};
pub use validity::{ClockError, Validity, renewal_due};
