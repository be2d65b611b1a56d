//! The handshake by which two nodes agree on the keys of one stream.
//!
//! Each side sends a hello with fresh random bits, and the keys are derived from both hellos: a recorded stream cannot
//! be replayed. A node that holds the cluster's secret proves it with the first sealed chunk, an [`Introduction`].
//! Until that has arrived, the other side is unauthenticated.

use overlay_model::NodeId;
use zerocopy::{
    FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned,
    network_endian::{U32, U64, U128},
};

use super::{epoch::Epoch, error::OpenError, header::VERSION};

/// 69 bytes, big-endian, not encrypted.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Hello {
    version: u8,
    generation: U32,
    sender: U128,
    receiver: U128,
    random: [u8; 32],
}

/// Length of a hello on the wire.
pub(crate) const HELLO: usize = size_of::<Hello>();

/// 40 bytes, big-endian, the first sealed chunk of each side.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Introduction {
    epoch: U128,
    counter: U64,
    remembered: U128,
}

impl Hello {
    pub(super) fn new(generation: u32, sender: NodeId, receiver: NodeId, random: [u8; 32]) -> Self {
        Self {
            version: VERSION,
            generation: generation.into(),
            sender: sender.bits().into(),
            receiver: receiver.bits().into(),
            random,
        }
    }

    /// Reads a hello meant for this node.
    pub(super) fn read(bytes: &[u8; HELLO], own: NodeId) -> Result<Self, OpenError> {
        let Ok(hello) = Self::read_from_bytes(bytes) else {
            return Err(OpenError::Garbage);
        };
        if hello.version != VERSION {
            return Err(OpenError::Garbage);
        }
        if hello.receiver.get() != own.bits() {
            return Err(OpenError::Misdirected);
        }
        Ok(hello)
    }

    pub(super) fn generation(&self) -> u32 {
        self.generation.get()
    }

    pub(super) fn sender(&self) -> NodeId {
        NodeId::from_random(self.sender.get())
    }

    pub(super) fn receiver(&self) -> NodeId {
        NodeId::from_random(self.receiver.get())
    }
}

impl Introduction {
    /// Contains the run that this node's datagrams are from, how many it has sent, and which run of the other node it
    /// remembers.
    pub(super) fn new(epoch: Epoch, counter: u64, remembered: Option<Epoch>) -> Self {
        Self {
            epoch: epoch.bits().into(),
            counter: counter.into(),
            remembered: remembered.map_or(0, Epoch::bits).into(),
        }
    }

    /// Reads the other side's decrypted introduction.
    pub(crate) fn read(plain: &[u8]) -> Result<Self, OpenError> {
        Self::read_from_bytes(plain).map_err(|_other_size| OpenError::Garbage)
    }

    pub(super) fn epoch(&self) -> Epoch {
        Epoch::from_bits(self.epoch.get())
    }

    pub(super) fn counter(&self) -> u64 {
        self.counter.get()
    }

    pub(super) fn remembered(&self) -> Epoch {
        Epoch::from_bits(self.remembered.get())
    }
}
