//! Whether packets between nodes are encrypted.

/// How packets are sent between nodes.
#[repr(u8)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Protection {
    /// In cleartext.
    Plain = 0,
    /// In ESP, by the kernel's xfrm.
    Encrypted = 1,
}

impl Protection {
    /// `Encrypted` if the flag is set.
    #[inline(always)]
    pub const fn from_flag(is_encrypted: bool) -> Self {
        if is_encrypted {
            Self::Encrypted
        } else {
            Self::Plain
        }
    }
}
