//! The multicast groups that an interface has joined, by the kernel's lists in its namespace.

use std::{
    collections::BTreeSet,
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
};

use overlay_kernel::netlink::{Error, Namespace, Socket};
use overlay_model::{
    Attachment,
    switch::{ALL_HOSTS, UNCHECKED},
};

use super::socket_lists::read;

/// The groups of an endpoint's interface, and of devices on top of it, such as a bridge. `None` if it is not in the
/// endpoint's namespace.
pub(crate) fn of_endpoint(endpoint: &Attachment) -> Result<Option<BTreeSet<IpAddr>>, Error> {
    let Some(namespace) = Namespace::find(&endpoint.netns, endpoint.namespace)? else {
        return Ok(None);
    };
    namespace.run(|| {
        let links = Socket::open()?.links()?;
        let is_its_end =
            |peer, mac| peer == Some(endpoint.host_ifindex) && mac == Some(endpoint.mac);
        let own = links
            .iter()
            .find(|link| is_its_end(link.peer_ifindex, link.mac));
        let own = own.or_else(|| links.iter().find(|link| link.name == endpoint.interface));
        let Some(own) = own else {
            return Ok(None);
        };
        let upper = links.iter().filter(|link| {
            endpoint.is_unchecked
                && matches!(link.kind.as_deref(), Some("bridge" | "macvlan" | "ipvlan"))
        });
        let devices: Vec<u32> = upper.chain([own]).map(|link| link.ifindex).collect();
        Ok(Some(joined(&read("igmp"), &read("igmp6"), &devices)))
    })?
}

fn joined(igmp: &str, igmp6: &str, devices: &[u32]) -> BTreeSet<IpAddr> {
    let all = ipv4(igmp).chain(ipv6(igmp6));
    all.filter(|(ifindex, group)| devices.contains(ifindex) && is_chosen(*group))
        .map(|(_, group)| group)
        .collect()
}

/// A line for each device, and below it an indented one for each group, as a number in the machine's byte order.
fn ipv4(list: &str) -> impl Iterator<Item = (u32, IpAddr)> {
    let mut device = None;
    list.lines().filter_map(move |line| {
        let first = line.split_whitespace().next()?;
        if !line.starts_with('\t') {
            device = first.parse().ok();
            return None;
        }
        let group = u32::from_str_radix(first, 16).ok()?;
        Some((device?, Ipv4Addr::from(group.to_ne_bytes()).into()))
    })
}

/// Each line has the index and the name of a device, and a group.
fn ipv6(list: &str) -> impl Iterator<Item = (u32, IpAddr)> {
    list.lines().filter_map(|line| {
        let mut words = line.split_whitespace();
        let device = words.next()?.parse().ok()?;
        let group = u128::from_str_radix(words.nth(1)?, 16).ok()?;
        Some((device, Ipv6Addr::from(group).into()))
    })
}

/// Not the groups of every host, which get broadcasts, nor those of neighbour discovery or of one interface.
fn is_chosen(group: IpAddr) -> bool {
    let is_local = |v6: Ipv6Addr| {
        matches!(
            v6.segments(),
            [0xff02, 0, 0, 0, 0, 1, 0xff00..=0xffff, _] | [0xff01, ..]
        )
    };
    !ALL_HOSTS.contains(&group)
        && group != UNCHECKED
        && !matches!(group, IpAddr::V6(v6) if is_local(v6))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_groups_of_the_devices_count() {
        let number = |group: [u8; 4]| format!("{:08X}", u32::from_ne_bytes(group));
        let group = |group| format!("\t\t\t\t{}     1 0:00000000\t\t0\n", number(group));
        let igmp = format!(
            "Idx\tDevice    : Count Querier\tGroup    Users Timer\tReporter\n\
             1\tlo        :     1      V3\n{}7\teth0      :     2      V3\n{}{}",
            group([239, 1, 1, 1]),
            group([239, 9, 9, 9]),
            group([224, 0, 0, 1]),
        );
        let igmp6 = "1    lo              ff050000000000000000000000000003     1 0000000C 0\n\
                     7    eth0            ff0200000000000000000000000000fb     1 00000004 0\n\
                     7    eth0            ff0200000000000000000001ff010005     1 00000004 0\n\
                     7    eth0            ff020000000000000000000000000001     1 0000000C 0\n\
                     7    eth0            ff010000000000000000000000000001     1 00000008 0\n";

        let expected = ["239.9.9.9", "ff02::fb"].map(|group| group.parse().unwrap());
        assert_eq!(joined(&igmp, igmp6, &[7]), expected.into());
    }
}
