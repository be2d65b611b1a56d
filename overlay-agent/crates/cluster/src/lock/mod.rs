//! Autolock: a manager encrypts its secrets on disk, and needs the swarm's unlock key after a restart.
//!
//! Each manager has a random *data key*, which encrypts its certificate's key, its view, and the entries and the snapshot
//! of its log. `lock.json` holds the data key, encrypted with the *unlock key*. So a new unlock key changes one file.

mod cipher;
pub mod envelope;
mod text;
mod vault;

pub use text::{KeyTextError, format_key, parse_key};
pub use vault::{Vault, VaultError};

/// An unlock key or a data key: 256 random bits.
pub type Key = crate::state::Secret<[u8; 32]>;
