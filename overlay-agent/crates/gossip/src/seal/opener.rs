//! Opens datagrams of other nodes.
//!
//! Cheap checks come first, and nothing is stored for a datagram that is not authentic: forged headers evict nothing
//! and cost at most one key derivation.

use std::collections::{HashMap, HashSet};

use overlay_model::NodeId;
use ring::aead::{Aad, LessSafeKey};
use zerocopy::FromBytes;

use super::{
    epoch::Epoch,
    error::OpenError,
    generations::{Generations, nonce},
    header::{HEADER, Header, VERSION},
    window::Window,
};

/// What is known of the members: one entry for each, with at most one key for each accepted generation.
pub(super) struct Opener {
    own: NodeId,
    members: HashMap<NodeId, Option<Run>>,
}

/// The latest authentic run of a member.
struct Run {
    epoch: Epoch,
    window: Window,
    keys: Vec<(u32, LessSafeKey)>,
}

impl Opener {
    pub(super) fn new(own: NodeId) -> Self {
        Self {
            own,
            members: HashMap::new(),
        }
    }

    /// Sets the members: forgets those that are gone, and adds new ones.
    pub(super) fn set_members(&mut self, members: &HashSet<NodeId>) {
        self.members.retain(|member, _| members.contains(member));
        let mut members: Vec<NodeId> = members.iter().copied().collect();
        members.retain(|member| *member != self.own);
        for member in members {
            self.members.entry(member).or_default();
        }
    }

    /// Forgets the keys of retired generations, and the runs that have used no other. So a run or a counter that was
    /// forged with a retired key does not lock the real node out any longer.
    pub(super) fn forget(&mut self, generations: &Generations) {
        self.members.retain(|_, known| {
            known.take_if(|run| {
                run.keys.retain(|(number, _)| generations.accepts(*number));
                run.keys.is_empty()
            });
            true
        });
    }

    /// Checks that the sender is another node and a member.
    pub(super) fn check_sender(&self, sender: NodeId) -> Result<(), OpenError> {
        if sender == self.own {
            return Err(OpenError::Reflected);
        }
        if self.members.contains_key(&sender) {
            Ok(())
        } else {
            Err(OpenError::UnknownSender)
        }
    }

    /// The latest known run of a member.
    pub(super) fn latest(&self, member: NodeId) -> Option<Epoch> {
        self.members.get(&member)?.as_ref().map(|run| run.epoch)
    }

    /// A member has proved that it is in this run and has sent this number of datagrams. Refuses from now on what was
    /// recorded before this node started to listen.
    pub(super) fn note_run(&mut self, member: NodeId, epoch: Epoch, counter: u64) {
        if let Some(run) = self.members.get_mut(&member)
            && run.as_ref().is_none_or(|run| run.epoch < epoch)
        {
            *run = Some(Run {
                epoch,
                window: Window::above(counter),
                keys: Vec::new(),
            });
        }
    }

    /// Opens a datagram in place.
    pub(super) fn open<'d>(
        &mut self,
        datagram: &'d mut [u8],
        generations: &Generations,
    ) -> Result<(NodeId, &'d [u8]), OpenError> {
        if datagram.len() > super::DATAGRAM {
            return Err(OpenError::TooBig);
        }
        if datagram.len() < super::OVERHEAD {
            return Err(OpenError::Garbage);
        }
        let Ok((header, _)) = Header::read_from_prefix(datagram) else {
            return Err(OpenError::Garbage);
        };
        if header.version != VERSION {
            return Err(OpenError::Garbage);
        }
        let sender = header.sender();
        self.check_sender(sender)?;
        if !generations.accepts(header.generation()) {
            return Err(OpenError::UnknownKey);
        }
        let known = self.members.entry(sender).or_default();
        let sealed = &mut datagram[HEADER..];
        let plain = match known {
            Some(run) if header.epoch() < run.epoch => return Err(OpenError::OldEpoch),
            Some(run) if header.epoch() == run.epoch => {
                run.open(self.own, &header, sealed, generations)?
            }
            Some(_) | None => {
                let mut run = Run::new(header.epoch());
                let plain = run.open(self.own, &header, sealed, generations)?;
                *known = Some(run);
                plain
            }
        };
        Ok((sender, plain))
    }
}

impl Run {
    fn new(epoch: Epoch) -> Self {
        Self {
            epoch,
            window: Window::above(0),
            keys: Vec::new(),
        }
    }

    fn open<'d>(
        &mut self,
        own: NodeId,
        header: &Header,
        sealed: &'d mut [u8],
        generations: &Generations,
    ) -> Result<&'d [u8], OpenError> {
        if !self.window.is_new(header.counter()) {
            return Err(OpenError::Replay);
        }
        let generation = header.generation();
        let cached = self.keys.iter().find(|(number, _)| *number == generation);
        let derived = match cached {
            Some(_) => None,
            None => Some(
                generations
                    .datagram_key(generation, header.sender(), self.epoch)
                    .ok_or(OpenError::UnknownKey)?,
            ),
        };
        let key = cached.map(|(_, key)| key).or(derived.as_ref());
        let plain = key
            .ok_or(OpenError::UnknownKey)?
            .open_in_place(
                nonce(header.counter()),
                Aad::from(header.authenticated(own)),
                sealed,
            )
            .map_err(|_unspecified| OpenError::BadTag)?;
        self.window.take(header.counter());
        self.keys.extend(derived.map(|key| (generation, key)));
        Ok(plain)
    }
}
