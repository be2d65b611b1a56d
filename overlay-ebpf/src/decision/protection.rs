//! Whether packets between nodes are encrypted.

/// How packets are sent between nodes.
#[repr(u8)]
#[derive(Clone, Copy, Debug, Eq, zerocopy::FromZeros, PartialEq)]
pub enum Protection {
    /// In cleartext.
    Plain = 0,
    /// In ESP, by the kernel's xfrm.
    Encrypted = 1,
}

impl Protection {
    /// `Encrypted` if this is, or if the flag is set.
    #[inline(always)]
    #[must_use]
    pub const fn or(self, is_encrypted: bool) -> Self {
        Self::from_flag(self as u8 | is_encrypted as u8 != 0)
    }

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
