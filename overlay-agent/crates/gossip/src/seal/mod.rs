//! Encryption and authentication of the gossip: without the cluster's secret no one can read it or take part.
//!
//! Every sender has its own key for each generation of the secret and each of its runs: HKDF-SHA256 over the secret,
//! the cluster, the sender and its [`Epoch`]. AES-256-GCM uses a counter as nonce, so no pair of key and nonce repeats.
//! Datagrams are bound to sender and receiver, streams to fresh random bits of both. There is no I/O, clock or
//! randomness in this module.
//!
//! A datagram, big-endian:
//!
//! | bytes | |
//! |---|---|
//! | 1 | version of the format, 1 |
//! | 4 | generation of the secret |
//! | 16 | sender |
//! | 16 | epoch of the sender |
//! | 8 | counter, from 1 |
//! | up to 1339 | message, encrypted |
//! | 16 | tag; covers all of the above and the receiver, who is not named in it |
//!
//! A stream: each side sends a hello of 69 bytes (version, generation, sender, receiver, 32 random
//! bytes), then chunks of at most 64 KiB after a length of 4 bytes; the first chunk is its
//! [`Introduction`].
//!
//! All members share the secret. It keeps other hosts out; it does not prevent a member from impersonating another.

mod epoch;
mod error;
mod generations;
mod handshake;
mod header;
mod opener;
mod sealer;
mod stream;
#[cfg(test)]
mod tests;
mod window;

use std::collections::HashSet;

use overlay_model::{KeyRing, NodeId};

pub use self::error::OpenErrorCounts;
pub(crate) use self::{
    epoch::Epoch,
    error::OpenError,
    handshake::{HELLO, Hello, Introduction},
    sealer::SealError,
    stream::{CHUNK, ChunkHead, StreamKeys},
};
use self::{generations::Generations, opener::Opener, sealer::Sealer};

const TAG: usize = 16;

/// Bytes that sealing adds to a datagram.
pub(crate) const OVERHEAD: usize = header::HEADER + TAG;

/// The longest sealed datagram in bytes: an Ethernet packet with space for two more headers.
pub(crate) const DATAGRAM: usize = 1400;

/// The longest message in a datagram, in bytes.
pub(crate) const PAYLOAD: usize = DATAGRAM - OVERHEAD;

/// Seals what this node sends, and opens what members of its cluster send to it.
pub(crate) struct Seal {
    own: NodeId,
    generations: Generations,
    sealer: Sealer,
    opener: Opener,
}

impl Seal {
    /// For one run of a node. There are no members until they are set.
    pub(crate) fn new(cluster: &str, own: NodeId, epoch: Epoch, ring: &KeyRing) -> Self {
        let generations = Generations::new(cluster, ring);
        Self {
            own,
            sealer: Sealer::new(own, epoch, &generations),
            opener: Opener::new(own),
            generations,
        }
    }

    /// Seals with the primary generation of this ring from now on, and accepts exactly its generations.
    pub(crate) fn set_ring(&mut self, ring: &KeyRing) {
        let retires = self.generations.has_other_than(ring);
        self.generations.replace(ring);
        self.sealer.derive(&self.generations);
        if retires {
            self.opener.forget(&self.generations);
        }
    }

    /// Accepts exactly these senders.
    pub(crate) fn set_members(&mut self, members: &HashSet<NodeId>) {
        self.opener.set_members(members);
    }

    /// Seals a datagram for one receiver.
    pub(crate) fn seal(&mut self, to: NodeId, plain: &[u8]) -> Result<Vec<u8>, SealError> {
        self.sealer.seal(to, plain)
    }

    /// Opens a datagram in place, and returns its sender.
    pub(crate) fn open<'d>(
        &mut self,
        datagram: &'d mut [u8],
    ) -> Result<(NodeId, &'d [u8]), OpenError> {
        self.opener.open(datagram, &self.generations)
    }

    /// The first message of a stream to another node.
    pub(crate) fn hello(&self, to: NodeId, random: [u8; 32]) -> Result<Hello, SealError> {
        let generation = self.generations.primary();
        if !self.generations.accepts(generation) {
            return Err(SealError::NoKey);
        }
        Ok(Hello::new(generation, self.own, to, random))
    }

    /// Answers a member's hello with this node's own: in the same generation if that is accepted here, otherwise in the
    /// primary one.
    pub(crate) fn answer(
        &self,
        bytes: &[u8; HELLO],
        random: [u8; 32],
    ) -> Result<(NodeId, Hello, StreamKeys), OpenError> {
        let hello = Hello::read(bytes, self.own)?;
        let peer = hello.sender();
        self.opener.check_sender(peer)?;
        let generation = if self.generations.accepts(hello.generation()) {
            hello.generation()
        } else {
            self.generations.primary()
        };
        let answer = Hello::new(generation, self.own, peer, random);
        let [theirs, ours] = self.stream_keys(&hello, &answer)?;
        Ok((peer, answer, StreamKeys::new(ours, theirs)))
    }

    /// Handles the answer to this node's hello.
    pub(crate) fn accept_answer(
        &self,
        hello: &Hello,
        bytes: &[u8; HELLO],
    ) -> Result<StreamKeys, OpenError> {
        let answer = Hello::read(bytes, self.own)?;
        if answer.sender() != hello.receiver() {
            return Err(OpenError::Misdirected);
        }
        self.opener.check_sender(answer.sender())?;
        let [ours, theirs] = self.stream_keys(hello, &answer)?;
        Ok(StreamKeys::new(ours, theirs))
    }

    /// The first chunk to seal on a stream.
    pub(crate) fn introduction(&self, peer: NodeId) -> Introduction {
        Introduction::new(
            self.sealer.epoch(),
            self.sealer.counter(),
            self.opener.latest(peer),
        )
    }

    /// Handles the first chunk of a member's stream. The member may remember a later run of this node, whose clock was
    /// ahead then. This run then gets an epoch above that one; otherwise the member would refuse this node's datagrams
    /// until the clock has caught up.
    pub(crate) fn accept_introduction(
        &mut self,
        peer: NodeId,
        introduction: Introduction,
    ) -> Result<(), OpenError> {
        self.opener.check_sender(peer)?;
        self.opener
            .note_run(peer, introduction.epoch(), introduction.counter());
        self.sealer
            .supersede(introduction.remembered(), &self.generations);
        Ok(())
    }

    fn stream_keys(
        &self,
        first: &Hello,
        second: &Hello,
    ) -> Result<[ring::aead::LessSafeKey; 2], OpenError> {
        use zerocopy::IntoBytes;
        self.generations
            .stream_keys(second.generation(), [first.as_bytes(), second.as_bytes()])
            .ok_or(OpenError::UnknownKey)
    }
}
