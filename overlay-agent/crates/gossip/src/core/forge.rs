//! Messages that no honest node sends, for tests.

use std::net::SocketAddr;

use foca::{Header, Member, Message, State};
use overlay_model::{Claim, NodeId};

use super::{
    identity::MemberId,
    topic::{Key, Topic},
    value,
    wire::{
        self, Digest, Head, Kind, Pull, Span, SpanMode, WireContent, WireMember, WireRow, Writer,
    },
};

/// A node as a message names it.
#[derive(Clone, Copy, Debug)]
pub struct Named {
    pub node: NodeId,
    pub address: SocketAddr,
    /// Its epoch and its generation.
    pub run: u64,
}

impl Named {
    /// A node as a frame of members lists it.
    pub fn listed(frame: &[u8], node: NodeId) -> Option<Self> {
        let (Kind::Members, items) = wire::opened(frame).ok()? else {
            return None;
        };
        let members: Vec<WireMember> = wire::items(items).ok()?;
        let member_id = members
            .iter()
            .map(Member::id)
            .find(|member_id| member_id.node == node)?;
        Some(Self {
            node,
            address: member_id.address,
            run: member_id.generation,
        })
    }

    fn member_id(self) -> MemberId {
        MemberId {
            node: self.node,
            address: self.address,
            generation: self.run,
        }
    }
}

/// What to put into the fields of a message.
#[derive(Clone, Debug)]
pub struct Fields {
    /// The sender, where a message names it.
    pub from: Named,
    /// The receiver, where a message names it. It ignores packets of the membership protocol for another generation.
    pub to: Named,
    /// The node in every other field.
    pub about: Named,
    /// Whether that node is said to be down.
    pub is_down: bool,
    /// The only claim that it is said to have.
    pub claim: Claim,
}

impl Fields {
    /// Well-formed messages of a kind: one, or one for each kind of packet of the membership protocol.
    ///
    /// # Panics
    /// The claim is too long.
    pub fn messages(&self, kind: Kind) -> Vec<Vec<u8>> {
        let writer = Writer::new(kind);
        let (topic, owner, epoch) = (
            Topic::Network(self.claim.vni),
            self.about.node,
            self.about.run,
        );
        let writer = match kind {
            Kind::Membership => return self.packets(),
            Kind::News | Kind::Answer | Kind::Spans => {
                let (_, value) = value::rows(&self.claim).expect("a short claim").remove(0);
                let row = WireRow {
                    key: Key::Address(self.claim.address),
                    seq: 1,
                    content: WireContent::Claimed {
                        index: self.claim.index,
                        value: &value,
                    },
                };
                writer.item(&Span {
                    topic,
                    owner,
                    epoch,
                    base: 1,
                    after: 0,
                    upto: 1,
                    mode: SpanMode::Epidemic,
                    rows: vec![row],
                })
            }
            Kind::Pulls | Kind::Heads => {
                let have = Head { epoch, seq: 1 };
                writer.item(&Pull { topic, owner, have })
            }
            Kind::Probe | Kind::Hello => {
                let digest = |of| Digest { of, sum: 0 };
                writer.item(&digest(None)).item(&digest(Some(topic)))
            }
            Kind::Members => writer.item(&self.member()),
            Kind::Leaving => writer.item(&self.about.run),
            Kind::UserMessage => writer.raw(self.claim.name.as_bytes()),
            Kind::Ping | Kind::Pong | Kind::Turn | Kind::Done => writer,
        };
        vec![writer.finish()]
    }

    /// The packet with which the sender says that it is up.
    pub fn announcement(&self) -> Vec<u8> {
        self.packet(Message::Announce).finish()
    }

    fn packet(&self, message: Message<MemberId>) -> Writer {
        Writer::new(Kind::Membership).item(&Header {
            src: self.from.member_id(),
            src_incarnation: 0,
            dst: self.to.member_id(),
            message,
        })
    }

    fn member(&self) -> Member<MemberId> {
        let state = if self.is_down {
            State::Down
        } else {
            State::Alive
        };
        Member::new(self.about.member_id(), 0, state)
    }

    fn packets(&self) -> Vec<Vec<u8>> {
        let (about, probe_number) = (self.about.member_id(), 0);
        let (target, origin) = (about, about);
        let with_members = [
            Message::Gossip,
            Message::Feed,
            Message::Ping(probe_number),
            Message::Ack(probe_number),
            Message::PingReq {
                target,
                probe_number,
            },
            Message::IndirectPing {
                origin,
                probe_number,
            },
            Message::IndirectAck {
                target,
                probe_number,
            },
            Message::ForwardedAck {
                origin,
                probe_number,
            },
        ];
        let packet = |message| self.packet(message);
        let with_members =
            with_members.map(|message| packet(message).raw(&[0, 1]).item(&self.member()));
        let bare = [Message::Announce, Message::TurnUndead].map(packet);
        let all = with_members.into_iter().chain(bare);
        all.map(Writer::finish).collect()
    }
}
