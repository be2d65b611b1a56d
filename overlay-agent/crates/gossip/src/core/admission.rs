//! Drops members that the managers do not know from packets of the membership protocol.

use std::borrow::Cow;

use foca::{Header, Message};
use overlay_model::NodeId;

use super::{
    Refused,
    identity::MemberId,
    wire::{self, WireMember},
};

/// The packet without the members that `is_known` rejects, and how many those were. A packet whose header names another
/// node than its sender, or a member that `is_known` rejects, is refused.
pub(super) fn admitted(
    packet: &[u8],
    from: NodeId,
    is_known: impl Fn(&MemberId) -> bool,
) -> Result<(Cow<'_, [u8]>, usize), Refused> {
    let (header, rest): (Header<MemberId>, _) =
        postcard::take_from_bytes(packet).map_err(|_not_ours| Refused::Malformed)?;
    if header.src.node != from || !is_known(&header.src) || header.message == Message::Broadcast {
        return Err(Refused::Malformed);
    }
    let header_size = packet.len() - rest.len();
    let (Some(count), Some(items)) = (rest.first_chunk::<2>(), rest.get(2..)) else {
        return Ok((Cow::Borrowed(packet), 0));
    };
    let members: Vec<WireMember> = wire::items(items)?;
    if members.len() != usize::from(u16::from_be_bytes(*count)) {
        return Err(Refused::Malformed);
    }
    let total = members.len();
    let members: Vec<WireMember> = members
        .into_iter()
        .filter(|member| is_known(member.id()))
        .collect();
    if members.len() == total {
        return Ok((Cow::Borrowed(packet), 0));
    }
    let mut admitted = packet[..header_size].to_vec();
    let count = u16::try_from(members.len()).map_err(|_too_many| Refused::Malformed)?;
    admitted.extend(count.to_be_bytes());
    admitted.extend(members.iter().flat_map(wire::encoded));
    Ok((Cow::Owned(admitted), total - members.len()))
}
