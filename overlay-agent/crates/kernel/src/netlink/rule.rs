//! Policy routing: rules that select a routing table.

use std::net::IpAddr;

use netlink_packet_route::{
    AddressFamily, RouteNetlinkMessage,
    route::RouteHeader,
    rule::{RuleAction, RuleAttribute, RuleMessage},
};

use super::{
    Error, Socket,
    message::{family, host_prefix},
    socket::CREATE,
};

impl Socket {
    /// Adds a rule: packets from `source` look up their route in `table` first.
    pub fn add_source_rule(&mut self, source: IpAddr, table: u32) -> Result<(), Error> {
        let mut rule = to_table(family(source), table);
        rule.header.src_len = host_prefix(source);
        rule.attributes.push(RuleAttribute::Source(source));
        self.change(RouteNetlinkMessage::NewRule(rule), CREATE)
            .map_err(|failure| failure.during("add", format!("a routing rule for {source}")))
    }

    /// Adds a rule: packets to a prefix look up their route in the main table, before rules of a larger priority number.
    /// It is no error if there is such a rule.
    pub fn add_destination_rule(
        &mut self,
        destination: IpAddr,
        prefix_length: u8,
        priority: u32,
    ) -> Result<(), Error> {
        let rule = to_destination(destination, prefix_length, priority);
        let added = self
            .change(RouteNetlinkMessage::NewRule(rule), CREATE)
            .map_err(|failure| failure.during("add", format!("a routing rule for {destination}")));
        match added {
            Err(error) if !error.is_exists() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Deletes all rules of that kind with this priority, in the address family of `like`.
    pub fn delete_destination_rules(&mut self, like: IpAddr, priority: u32) -> Result<(), Error> {
        // Without a prefix, the kernel deletes any rule to the table with this priority.
        self.delete_all(
            &to_destination(like, 0, priority),
            "destination routing rules",
        )
    }

    /// Deletes all rules for a table, in the address family of `like`.
    pub fn delete_rules(&mut self, like: IpAddr, table: u32) -> Result<(), Error> {
        self.delete_all(
            &to_table(family(like), table),
            format!("routing rules for table {table}"),
        )
    }

    fn delete_all(&mut self, like: &RuleMessage, what: impl Into<String>) -> Result<(), Error> {
        let what = what.into();
        loop {
            let deleted = self
                .change(RouteNetlinkMessage::DelRule(like.clone()), 0)
                .map_err(|failure| failure.during("delete", what.clone()));
            match deleted {
                Ok(()) => {}
                Err(error) if error.is_not_found() => return Ok(()),
                Err(error) => return Err(error),
            }
        }
    }
}

fn to_destination(destination: IpAddr, prefix_length: u8, priority: u32) -> RuleMessage {
    let mut rule = to_table(family(destination), RouteHeader::RT_TABLE_MAIN.into());
    rule.attributes.push(RuleAttribute::Priority(priority));
    if prefix_length > 0 {
        rule.header.dst_len = prefix_length;
        rule.attributes
            .push(RuleAttribute::Destination(destination));
    }
    rule
}

fn to_table(family: AddressFamily, table: u32) -> RuleMessage {
    let mut rule = RuleMessage::default();
    rule.header.family = family;
    rule.header.action = RuleAction::ToTable;
    rule.attributes.push(RuleAttribute::Table(table));
    rule
}
