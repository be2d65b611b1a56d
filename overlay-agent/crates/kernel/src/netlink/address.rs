//! Addresses of interfaces.

use std::net::IpAddr;

use netlink_packet_core::{DecodeError, parse_u32};
use netlink_packet_route::{
    RouteNetlinkMessage,
    address::{
        AddressAttribute, AddressFlags, AddressHeader, AddressHeaderFlags, AddressMessage,
        AddressScope,
    },
};

use super::{
    Error, Socket,
    message::{attributes, family, ip},
    socket::CREATE,
};

const HEADER_LENGTH: usize = 8;
const IFA_ADDRESS: u16 = 1;
const IFA_LOCAL: u16 = 2;
const IFA_FLAGS: u16 = 8;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct InterfaceAddress {
    pub ifindex: u32,
    pub address: IpAddr,
    /// Length of the on-link prefix, bits.
    pub prefix_length: u8,
    /// Whether duplicate address detection is still running, so that it cannot be used yet.
    pub is_tentative: bool,
    /// Whether duplicate address detection found another host with it, so that it is never used.
    pub is_duplicate: bool,
    /// Whether it has no lifetime and stays until it is deleted.
    pub is_permanent: bool,
    /// Whether its scope is `host`.
    pub is_hidden: bool,
}

impl InterfaceAddress {
    fn decode(payload: &[u8]) -> Result<Option<Self>, DecodeError> {
        let header = AddressHeader::parse(payload)?;
        let mut flags = u32::from(header.flags.bits());
        let mut remote = None;
        let mut local = None;
        for attribute in attributes(payload, HEADER_LENGTH) {
            let (kind, value) = attribute?;
            match kind {
                IFA_ADDRESS => remote = ip(value).ok(),
                IFA_LOCAL => local = ip(value).ok(),
                IFA_FLAGS => flags = parse_u32(value)?,
                _ => {}
            }
        }
        let flags = AddressFlags::from_bits_retain(flags);
        // On a point-to-point interface the first one is the peer's.
        Ok(local.or(remote).map(|address| Self {
            ifindex: header.index,
            address,
            prefix_length: header.prefix_len,
            is_tentative: flags.contains(AddressFlags::Tentative),
            is_duplicate: flags.contains(AddressFlags::Dadfailed),
            is_permanent: flags.contains(AddressFlags::Permanent),
            is_hidden: header.scope == AddressScope::Host,
        }))
    }
}

impl Socket {
    /// Adds an address and with it the route to its prefix. Duplicate address detection is skipped for IPv6: the
    /// address can be bound and sent from at once, and receives as soon as
    /// [`wait_until_local`](Socket::wait_until_local) returns.
    pub fn add_address(
        &mut self,
        ifindex: u32,
        address: IpAddr,
        prefix_length: u8,
    ) -> Result<(), Error> {
        let mut message = request(ifindex, address, prefix_length);
        if address.is_ipv6() {
            message.header.flags = AddressHeaderFlags::Nodad;
        }
        self.change(RouteNetlinkMessage::NewAddress(message), CREATE)
            .map_err(|failure| {
                let interface = self.describe(ifindex);
                failure.during(
                    "add",
                    format!("address {address}/{prefix_length} to {interface}"),
                )
            })
    }

    /// Adds an IPv4 address with the scope `host`. The kernel lists it before all others, and never chooses it as a source.
    pub fn add_hidden_address(&mut self, ifindex: u32, address: IpAddr) -> Result<(), Error> {
        let mut message = request(ifindex, address, 32);
        message.header.scope = AddressScope::Host;
        self.change(RouteNetlinkMessage::NewAddress(message), CREATE)
            .map_err(|failure| {
                failure.during(
                    "add",
                    format!("address {address} to {}", self.describe(ifindex)),
                )
            })
    }

    pub fn delete_address(&mut self, entry: &InterfaceAddress) -> Result<(), Error> {
        let (ifindex, address) = (entry.ifindex, entry.address);
        let message = request(ifindex, address, entry.prefix_length);
        self.change(RouteNetlinkMessage::DelAddress(message), 0)
            .map_err(|failure| {
                failure.during(
                    "delete",
                    format!("address {address} of {}", self.describe(ifindex)),
                )
            })
    }

    pub fn addresses(&mut self, ifindex: u32) -> Result<Vec<InterfaceAddress>, Error> {
        let mut message = AddressMessage::default();
        message.header.index = ifindex;
        self.dump(&RouteNetlinkMessage::GetAddress(message), |payload| {
            let address = InterfaceAddress::decode(payload)?;
            Ok(address.filter(|address| address.ifindex == ifindex))
        })
        .map_err(|failure| {
            let interface = self.describe(ifindex);
            failure.during("list", format!("the addresses of {interface}"))
        })
    }

    pub fn all_addresses(&mut self) -> Result<Vec<InterfaceAddress>, Error> {
        let message = RouteNetlinkMessage::GetAddress(AddressMessage::default());
        self.dump(&message, InterfaceAddress::decode)
            .map_err(|failure| failure.during("list", "interface addresses"))
    }
}

fn request(ifindex: u32, address: IpAddr, prefix_length: u8) -> AddressMessage {
    let mut message = AddressMessage::default();
    message.header.family = family(address);
    message.header.prefix_len = prefix_length;
    message.header.index = ifindex;
    message.attributes = vec![
        AddressAttribute::Local(address),
        AddressAttribute::Address(address),
    ];
    message
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::netlink::testing::pair;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn an_ipv6_address_can_be_used_at_once() {
        let [mut left, _right] = pair();
        let ifindex = left.link.ifindex;

        left.socket
            .add_address(ifindex, address("fd00:9::1"), 64)
            .unwrap();
        let bound = left
            .namespace
            .run(|| UdpSocket::bind("[fd00:9::1]:0"))
            .unwrap();

        bound.unwrap();
        let addresses = left.socket.addresses(ifindex).unwrap();
        let added = addresses
            .iter()
            .find(|entry| entry.address == address("fd00:9::1"))
            .unwrap();
        assert_eq!(
            *added,
            InterfaceAddress {
                ifindex,
                address: address("fd00:9::1"),
                prefix_length: 64,
                is_tentative: false,
                is_duplicate: false,
                is_permanent: true,
                is_hidden: false,
            }
        );
    }

    #[test]
    #[ignore = "needs root"]
    fn an_added_address_is_listed() {
        let [mut left, _right] = pair();
        let ifindex = left.link.ifindex;
        let added = address("10.9.0.2");

        left.socket.add_address(ifindex, added, 32).unwrap();

        let v4 = |addresses: Vec<InterfaceAddress>| -> Vec<_> {
            let v4 = addresses
                .into_iter()
                .filter(|entry| entry.address.is_ipv4());
            v4.map(|entry| (entry.ifindex, entry.address, entry.prefix_length))
                .collect()
        };
        assert_eq!(
            v4(left.socket.addresses(ifindex).unwrap()),
            [(ifindex, added, 32)]
        );
        assert_eq!(
            v4(left.socket.all_addresses().unwrap()),
            [(ifindex, added, 32)]
        );
        assert!(left.socket.addresses(1).unwrap().is_empty());
    }

    #[test]
    #[ignore = "needs root"]
    fn an_error_names_address_and_interface() {
        let [mut left, _right] = pair();
        let ifindex = left.link.ifindex;
        left.socket
            .add_address(ifindex, address("10.9.0.1"), 24)
            .unwrap();

        let twice = left
            .socket
            .add_address(ifindex, address("10.9.0.1"), 24)
            .unwrap_err();
        let long = left
            .socket
            .add_address(ifindex, address("10.9.0.8"), 33)
            .unwrap_err();
        let gone = left.socket.addresses(4_000_000).unwrap_err();

        assert!(twice.is_exists(), "{twice:?}");
        assert!(
            twice
                .to_string()
                .contains("address 10.9.0.1/24 to interface left"),
            "{twice}"
        );
        assert_eq!(long.errno(), Some(nix::libc::EINVAL));
        assert!(gone.is_not_found(), "{gone:?}");
    }
}
