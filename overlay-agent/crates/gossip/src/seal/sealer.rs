//! Seals datagrams of this node.

use overlay_model::NodeId;
use ring::aead::{Aad, LessSafeKey};
use zerocopy::IntoBytes;

use super::{
    epoch::Epoch,
    generations::{Generations, nonce},
    header::Header,
};

/// Why a message could not be sealed.
#[derive(Clone, Copy, Debug, Eq, PartialEq, thiserror::Error)]
pub(crate) enum SealError {
    /// The ring is empty, or its primary generation is missing.
    #[error("no encryption key: the cluster's key ring has not been received yet")]
    NoKey,
    /// The message is longer than a datagram or a chunk can carry.
    #[error("message too long ({bytes} bytes, maximum {limit})")]
    TooLong { bytes: usize, limit: usize },
    #[error("BUG: the message counter is exhausted")]
    Exhausted,
}

/// Seals with one key for each generation and run. The counter rises over all of them.
pub(super) struct Sealer {
    own: NodeId,
    epoch: Epoch,
    key: Option<(u32, LessSafeKey)>,
    counter: u64,
}

impl Sealer {
    pub(super) fn new(own: NodeId, epoch: Epoch, generations: &Generations) -> Self {
        let mut sealer = Self {
            own,
            epoch,
            key: None,
            counter: 0,
        };
        sealer.derive(generations);
        sealer
    }

    /// Switches to the primary generation. The counter continues, so an old generation may return.
    pub(super) fn derive(&mut self, generations: &Generations) {
        let generation = generations.primary();
        self.key = generations
            .datagram_key(generation, self.own, self.epoch)
            .map(|key| (generation, key));
    }

    pub(super) fn epoch(&self) -> Epoch {
        self.epoch
    }

    /// The counter of the last message.
    pub(super) fn counter(&self) -> u64 {
        self.counter
    }

    /// Makes this run later than another run of the same node that a member remembers.
    pub(super) fn supersede(&mut self, other: Epoch, generations: &Generations) {
        if other > self.epoch {
            self.epoch = self.epoch.above(other);
            self.derive(generations);
        }
    }

    pub(super) fn seal(&mut self, to: NodeId, plain: &[u8]) -> Result<Vec<u8>, SealError> {
        let limit = super::PAYLOAD;
        if plain.len() > limit {
            return Err(SealError::TooLong {
                bytes: plain.len(),
                limit,
            });
        }
        let (generation, key) = self.key.as_ref().ok_or(SealError::NoKey)?;
        self.counter = self.counter.checked_add(1).ok_or(SealError::Exhausted)?;
        let header = Header::new(*generation, self.own, self.epoch, self.counter);
        let mut datagram = Vec::with_capacity(super::OVERHEAD + plain.len());
        datagram.extend_from_slice(header.as_bytes());
        datagram.extend_from_slice(plain);
        let tag = key
            .seal_in_place_separate_tag(
                nonce(self.counter),
                Aad::from(header.authenticated(to)),
                &mut datagram[size_of::<Header>()..],
            )
            .map_err(|_unspecified| SealError::Exhausted)?;
        datagram.extend_from_slice(tag.as_ref());
        Ok(datagram)
    }
}
