//! Admits joining hosts, and records address changes of nodes.

use std::{
    collections::BTreeSet,
    net::{IpAddr, SocketAddr},
};

use overlay_model::{Member, Node, NodeId, RequestId, Role};

use super::{Manager, identifiers, undecided};
use crate::{
    server::{ErrorKind, Host, ServerError, removed},
    state::{Change, Join, NodeRecord, State},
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
pub(super) fn refuse_untranslated(host: &Host, seen: IpAddr) -> Result<(), ServerError> {
    let data_path = host.data_path;
    if !host.is_translated || data_path == seen {
        return Ok(());
    }
    let error = format!(
        "this host does not have the address {data_path}, and the manager sees it as {seen}"
    );
    let help = format!(
        "if NAT forwards {seen} to this host, join with --advertise-addr {seen}; otherwise use one of the host's own \
         addresses"
    );
    Err(ServerError::new(ErrorKind::Conflict, error).with_help(help))
}

/// `from` replaces the addresses that a host does not know itself.
fn completed(mut host: Host, from: SocketAddr) -> Host {
    for address in [&mut host.gossip, &mut host.control] {
        if address.ip().is_unspecified() {
            address.set_ip(from.ip());
        }
    }
    if host.data_path.is_unspecified() {
        host.data_path = from.ip();
    }
    host
}

impl Manager {
    /// Adds a node, unless an earlier attempt of this join has. Returns the role for its certificate.
    pub(super) async fn admit(
        &self,
        node: NodeId,
        request: RequestId,
        role: Role,
        host: Host,
        from: SocketAddr,
    ) -> Result<Role, ServerError> {
        let records = self.records().await?;
        if let Some(known) = records.iter().find(|record| record.member.id == node) {
            let role = role.min(known.member.role);
            return known.is_present().then_some(role).ok_or_else(removed);
        }
        let members = present(records);
        let join = join_of(node, role, completed(host, from));
        let former = holder(&members, &join).filter(|holder| self.has_lost_address(holder, from));
        self.displace(former, &members).await?;
        let id = identifiers::of_command(node, request);
        self.propose(id, Change::Join(Box::new(join))).await?;
        Ok(role)
    }

    /// Notes another name or other addresses of a node. Another node may still be listed at its data-path address, as
    /// when DHCP reassigns addresses. Unless that node has lost the address, the move is refused, and the mover gets
    /// the placeholder, because the other node may wait for its old address. Both try again.
    pub(super) async fn move_node(
        &self,
        node: NodeId,
        host: Host,
        from: SocketAddr,
    ) -> Result<(), ServerError> {
        let members = present(self.records().await?);
        let own = members
            .iter()
            .find(|member| member.id == node)
            .ok_or_else(removed)?;
        let join = Join {
            is_move: true,
            ..join_of(node, own.role, completed(host, from))
        };
        let displaced = holder(&members, &join).map(|holder| {
            if self.has_lost_address(holder, from) {
                holder
            } else {
                own
            }
        });
        self.displace(displaced, &members).await?;
        self.decide(Change::Join(Box::new(join))).await?;
        Ok(())
    }

    async fn records(&self) -> Result<Vec<NodeRecord>, ServerError> {
        let all = |state: &State| state.nodes().cloned().collect();
        self.consensus
            .read(all)
            .await
            .map_err(|error| undecided(&error))
    }

    /// Whether a node is down, and another host connects from its address. Merely naming the address proves nothing.
    fn has_lost_address(&self, holder: &Member, from: SocketAddr) -> bool {
        let addresses = [holder.data_path, holder.control.ip()];
        addresses.contains(&from.ip().to_canonical()) && self.down().contains(&holder.id)
    }

    /// Gives a node a placeholder. It keeps its role and its leases, and reports its new address when it is back.
    async fn displace(&self, member: Option<&Member>, all: &[Member]) -> Result<(), ServerError> {
        if let Some(join) = member.and_then(|member| to_placeholder(member, all)) {
            self.decide(Change::Join(Box::new(join))).await?;
        }
        Ok(())
    }
}

fn present(records: Vec<NodeRecord>) -> Vec<Member> {
    records
        .into_iter()
        .filter(NodeRecord::is_present)
        .map(|record| record.member)
        .collect()
}

/// The other node that is listed at the data-path address of `join`.
fn holder<'a>(members: &'a [Member], join: &Join) -> Option<&'a Member> {
    members
        .iter()
        .filter(|other| other.id != join.node)
        .find(|other| other.data_path == join.data_path)
}

/// Gives a node a [placeholder](Node::placeholders). `None` if it has one already.
fn to_placeholder(member: &Member, all: &[Member]) -> Option<Join> {
    if Node::is_placeholder(member.data_path, all.len()) {
        return None;
    }
    let taken: BTreeSet<IpAddr> = all.iter().map(|other| other.data_path).collect();
    let mut placeholders = Node::placeholders(member.data_path, all.len());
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
        assert!(refused.to_string().contains("sees it as 192.0.2.3"));
        host.is_translated = false;
        assert!(refuse_untranslated(&host, other).is_ok());
    }
}
