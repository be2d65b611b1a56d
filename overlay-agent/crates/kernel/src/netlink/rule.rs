//! Policy routing: rules that select a routing table.

use std::{
    mem,
    net::{IpAddr, Ipv4Addr},
    ops::RangeInclusive,
};

use ipnet::IpNet;
use netlink_packet_core::Parseable as _;
use netlink_packet_route::{
    AddressFamily, IpProtocol, RouteNetlinkMessage,
    route::RouteHeader,
    rule::{RuleAction, RuleAttribute, RuleFlags, RuleMessage, RulePortRange},
};

use super::{
    Error, Socket,
    message::{family, host_prefix},
    socket::CREATE,
};

/// The last priority before the kernel's rule for the main table.
const BEFORE_MAIN: u32 = 32_765;

/// The first priority after the kernel's own rules.
const AFTER_MAIN: u32 = 32_768;

impl Socket {
    /// The priority and the source of each rule that has one, in both families.
    pub fn source_rules(&mut self) -> Result<Vec<(u32, IpNet)>, Error> {
        let all = RouteNetlinkMessage::GetRule(RuleMessage::default());
        self.dump(&all, |payload| {
            let rule = RuleMessage::parse(payload)?;
            let (mut priority, mut source) = (0, None);
            for attribute in &rule.attributes {
                if let RuleAttribute::Priority(number) = attribute {
                    priority = *number;
                } else if let RuleAttribute::Source(address) = attribute {
                    source = IpNet::new(*address, rule.header.src_len).ok();
                }
            }
            Ok(source.map(|source| (priority, source)))
        })
        .map_err(|failure| failure.during("list", "routing rules"))
    }

    /// The priorities of the rules for packets that arrive at `interface`, unless an otherwise equal rule names `other`.
    pub fn rules_only_for(&mut self, interface: &str, other: &str) -> Result<Vec<u32>, Error> {
        let all = RouteNetlinkMessage::GetRule(RuleMessage::default());
        let rules = self.dump(&all, |payload| {
            let (mut rule, mut priority, mut input) = (RuleMessage::parse(payload)?, 0, None);
            for attribute in mem::take(&mut rule.attributes) {
                if let RuleAttribute::Priority(number) = attribute {
                    priority = number;
                } else if let RuleAttribute::Iifname(name) = attribute {
                    input = Some(name);
                } else if !matches!(attribute, RuleAttribute::Protocol(_)) {
                    rule.attributes.push(attribute);
                }
            }
            rule.header.flags.remove(RuleFlags::IifDetached);
            Ok(input.map(|input| (input, priority, rule)))
        });
        let rules = rules.map_err(|failure| failure.during("list", "routing rules"))?;
        let is_repeated =
            |rule: &RuleMessage| rules.iter().any(|it| it.0 == other && it.2 == *rule);
        let single = rules
            .iter()
            .filter(|it| it.0 == interface && !is_repeated(&it.2));
        Ok(single.map(|it| it.1).collect())
    }

    /// Adds a rule: packets from `source` to `destination` look up their route in `table` first.
    pub fn add_source_rule(
        &mut self,
        source: IpAddr,
        destination: IpNet,
        table: u32,
        priority: u32,
    ) -> Result<(), Error> {
        let mut rule = to_table(family(source), table);
        rule.header.src_len = host_prefix(source);
        rule.header.dst_len = destination.prefix_len();
        rule.attributes.extend([
            RuleAttribute::Source(source),
            RuleAttribute::Destination(destination.addr()),
            RuleAttribute::Priority(priority),
        ]);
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
        self.ensure_rule(rule, format!("a routing rule for {destination}"))
    }

    /// Adds a rule in the address family of `like`: routes of the main table apply unless their interface is in the default
    /// group. It is no error if there is such a rule.
    pub fn add_group_rule(
        &mut self,
        like: IpAddr,
        priority: u32,
        with_default_route: bool,
    ) -> Result<(), Error> {
        let mut rule = to_destination(like, 0, priority);
        rule.attributes.push(RuleAttribute::SuppressIfGroup(0));
        if !with_default_route {
            rule.attributes.push(RuleAttribute::SuppressPrefixLen(0));
        }
        self.ensure_rule(rule, "a routing rule for the main table".to_owned())
    }

    /// Adds rules: UDP packets from these source ports, in the address family of `like`, look up their route in `table`
    /// unless the main table has one that is no default route. Packets to `regardless` use `table` even then. It is no error if
    /// there are such rules.
    pub fn add_udp_port_rules(
        &mut self,
        like: IpAddr,
        ports: &[RangeInclusive<u16>],
        regardless: Option<IpNet>,
        table: u32,
    ) -> Result<(), Error> {
        // Rules of one priority stay in the order in which they were added.
        let mut specific = to_destination(like, 0, BEFORE_MAIN);
        specific
            .attributes
            .push(RuleAttribute::SuppressPrefixLen(0));
        self.ensure_rule(specific, "a routing rule for the main table".to_owned())?;
        for range in port_ranges(ports) {
            let rule = |priority| from_udp_ports(like, range, table, priority);
            let what = format!("a routing rule for port {}/udp", range.start);
            self.ensure_rule(rule(BEFORE_MAIN), what.clone())?;
            if let Some(subnet) = regardless {
                let mut rule = rule(BEFORE_MAIN - 1);
                rule.header.dst_len = subnet.prefix_len();
                rule.attributes
                    .push(RuleAttribute::Destination(subnet.network()));
                self.ensure_rule(rule, what)?;
            }
        }
        Ok(())
    }

    /// Adds rules: UDP packets from these source ports that have no IPv4 source address yet look up their route in `table`. It is no
    /// error if there are such rules.
    pub fn add_unbound_udp_rules(
        &mut self,
        ports: &[RangeInclusive<u16>],
        table: u32,
        priority: u32,
    ) -> Result<(), Error> {
        let source = Ipv4Addr::UNSPECIFIED.into();
        port_ranges(ports).try_for_each(|range| {
            let mut rule = from_udp_ports(source, range, table, priority);
            rule.header.src_len = host_prefix(source);
            rule.attributes.push(RuleAttribute::Source(source));
            self.ensure_rule(rule, format!("a routing rule for port {}/udp", range.start))
        })
    }

    /// Deletes the rules for UDP ports that lead to a table.
    pub fn delete_udp_port_rules(&mut self, like: IpAddr, table: u32) -> Result<(), Error> {
        let mut rule = to_table(family(like), table);
        rule.attributes
            .push(RuleAttribute::IpProtocol(IpProtocol::Udp));
        self.delete_all(&rule, "routing rules for UDP ports")
    }

    /// Adds a rule in the address family of `like`: sockets that are bound to an interface look up their route in `table` if the
    /// main table has none through that interface. It is no error if there is such a rule.
    pub fn add_interface_rule(
        &mut self,
        like: IpAddr,
        interface: &str,
        table: u32,
    ) -> Result<(), Error> {
        let mut rule = to_table(family(like), table);
        rule.attributes.extend([
            RuleAttribute::Priority(AFTER_MAIN),
            RuleAttribute::Oifname(interface.to_owned()),
        ]);
        self.ensure_rule(rule, format!("a routing rule for {interface}"))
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

    fn ensure_rule(&mut self, rule: RuleMessage, what: String) -> Result<(), Error> {
        let added = self
            .change(RouteNetlinkMessage::NewRule(rule), CREATE)
            .map_err(|failure| failure.during("add", what));
        match added {
            Err(error) if !error.is_exists() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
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

/// The kernel takes no rule for the last port.
fn port_ranges(ports: &[RangeInclusive<u16>]) -> impl Iterator<Item = RulePortRange> {
    let ranges = ports.iter().map(|range| RulePortRange {
        start: *range.start(),
        end: (*range.end()).min(u16::MAX - 1),
    });
    ranges.filter(|range| range.start <= range.end)
}

fn from_udp_ports(like: IpAddr, ports: RulePortRange, table: u32, priority: u32) -> RuleMessage {
    let mut rule = to_table(family(like), table);
    rule.attributes.extend([
        RuleAttribute::Priority(priority),
        RuleAttribute::IpProtocol(IpProtocol::Udp),
        RuleAttribute::SourcePortRange(ports),
    ]);
    rule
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
