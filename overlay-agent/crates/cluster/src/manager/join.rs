//! How a host becomes a node, and how a node gets other addresses.

use std::{
    collections::BTreeSet,
    mem,
    net::{IpAddr, SocketAddr},
};

use overlay_model::{Member, NodeId, Role};

use super::{Manager, undecided};
use crate::{
    service::{ErrorKind, Host, ServiceError, removed},
    state::{Change, Join, State},
};

/// The command by which a host becomes a node.
pub(crate) fn join_of(node: NodeId, role: Role, host: Host) -> Join {
    Join {
        node,
        hostname: host.hostname,
        role,
        data_path: host.data_path,
        gossip: host.gossip,
        control: host.control,
        down: BTreeSet::new(),
        availability: host.availability,
        is_move: false,
    }
}

/// Refuses a host that expects address translation where there is none, or another one: nobody would take its packets.
pub(super) fn refuse_untranslated(host: &Host, seen: IpAddr) -> Result<(), ServiceError> {
    let data_path = host.data_path;
    if !host.is_translated || data_path == seen {
        return Ok(());
    }
    let error = format!(
        "this host does not have the address {data_path}, and the manager sees it at {seen}"
    );
    let help = format!(
        "if address translation leads from {seen} to this host, join with --advertise-addr {seen}; otherwise give one \
         of its own addresses"
    );
    Err(ServiceError::new(ErrorKind::Conflict, error).with_help(help))
}

impl Manager {
    /// A node that joins, or returns with another host name or other addresses. `from` replaces addresses that it does
    /// not know itself.
    pub(super) fn join_change(
        &self,
        node: NodeId,
        role: Role,
        mut host: Host,
        from: SocketAddr,
    ) -> Join {
        for address in [&mut host.gossip, &mut host.control] {
            if address.ip().is_unspecified() {
                address.set_ip(from.ip());
            }
        }
        if host.data_path.is_unspecified() {
            host.data_path = from.ip();
        }
        Join {
            down: self.down(),
            ..join_of(node, role, host)
        }
    }

    /// Notes another name or other addresses of a node. Another node may still be listed at its data-path address, as
    /// when DHCP deals addresses anew. If that node is down, it gets a placeholder: it stays in the swarm, and reports its
    /// new address when it is back. Otherwise the move is refused, and the mover gets the placeholder, because the other
    /// node may wait for its old address. Both try again.
    pub(super) async fn move_node(
        &self,
        node: NodeId,
        host: Host,
        from: SocketAddr,
    ) -> Result<(), ServiceError> {
        let members = |state: &State| -> Vec<Member> {
            let present = state.nodes().filter(|record| record.is_present());
            present.map(|record| record.member.clone()).collect()
        };
        let members = self.consensus.read(members).await;
        let members = members.map_err(|error| undecided(&error))?;
        let own = members.iter().find(|member| member.id == node);
        let own = own.ok_or_else(removed)?;
        let mut join = self.join_change(node, own.role, host, from);
        join.is_move = true;
        // With these, the state machine would end the membership of the node that had the address.
        let down = mem::take(&mut join.down);
        let is_there = |other: &&Member| other.id != node && other.data_path == join.data_path;
        let other = members.iter().find(is_there);
        let displaced = other.map(|other| if down.contains(&other.id) { other } else { own });
        let displaced = displaced.and_then(|member| to_placeholder(member, &members));
        for join in displaced.into_iter().chain([join]) {
            self.decide(Change::Join(Box::new(join))).await?;
        }
        Ok(())
    }
}

/// Gives a node a data-path address that no host has: a reserved one (240.0.0.0/4), or one for discarded packets
/// (`100::/64`, RFC 6666). `None` if it has one already.
fn to_placeholder(member: &Member, all: &[Member]) -> Option<Join> {
    let taken: BTreeSet<IpAddr> = all.iter().map(|other| other.data_path).collect();
    let mut placeholders =
        (1..=u16::MAX)
            .take(all.len())
            .map(|number: u16| match member.data_path {
                IpAddr::V4(_) => IpAddr::from((240 << 24 | u32::from(number)).to_be_bytes()),
                IpAddr::V6(_) => IpAddr::from([0x100, 0, 0, 0, 0, 0, 0, number]),
            });
    if placeholders
        .clone()
        .any(|address| address == member.data_path)
    {
        return None;
    }
    Some(Join {
        node: member.id,
        hostname: member.hostname.clone(),
        role: member.role,
        data_path: placeholders.find(|address| !taken.contains(address))?,
        gossip: member.gossip,
        control: member.control,
        down: BTreeSet::new(),
        availability: member.availability,
        is_move: true,
    })
}

#[cfg(test)]
mod tests {
    use overlay_model::Availability;

    use super::*;

    #[test]
    fn only_the_address_that_a_manager_sees_can_be_a_translated_one() {
        let outer = SocketAddr::from(([192, 0, 2, 2], 2377));
        let mut host = Host {
            hostname: "b".to_owned(),
            data_path: outer.ip(),
            gossip: outer,
            control: outer,
            availability: Availability::Active,
            is_translated: true,
        };
        let other = IpAddr::from([192, 0, 2, 3]);

        assert!(refuse_untranslated(&host, outer.ip()).is_ok());
        let refused = refuse_untranslated(&host, other).unwrap_err();
        assert!(refused.to_string().contains("sees it at 192.0.2.3"));
        host.is_translated = false;
        assert!(refuse_untranslated(&host, other).is_ok());
    }
}
