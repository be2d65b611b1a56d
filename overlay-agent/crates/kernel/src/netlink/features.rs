//! Features of a device: those that `ethtool -k` shows, and those of XDP (`include/uapi/linux/ethtool_netlink.h`, `netdev.h`,
//! `genetlink.h`).

use netlink_packet_core::{DecodeError, parse_u16, parse_u64};
use netlink_sys::protocols::NETLINK_GENERIC;

use super::{
    Error, Socket,
    error::Failure,
    message::{Encoded, attribute, attributes, find, nested, text},
};

/// The generic netlink controller, which knows the numbers of all families: its number, command and attributes.
const CONTROLLER: u16 = 0x10;
const GET_FAMILY: u8 = 3;
const FAMILY_ID: u16 = 1;
const FAMILY_NAME: u16 = 2;

/// Of all these families.
const VERSION: u8 = 1;

/// `ETHTOOL_MSG_FEATURES_GET` and `_SET`, and the attributes of request and answer.
const GET_FEATURES: u8 = 11;
const SET_FEATURES: u8 = 12;
const HEADER: u16 = 1;
const DEVICE_INDEX: u16 = 1;
const CHANGEABLE: u16 = 2;
const WANTED: u16 = 3;
const ACTIVE: u16 = 4;

/// Attributes of a bit set, of its list of bits, and of each bit.
const IS_LIST: u16 = 1;
const MEMBERS: u16 = 3;
const MEMBER: u16 = 1;
const NAME: u16 = 2;
const IS_SET: u16 = 3;

/// `NETDEV_CMD_DEV_GET`, its attributes, and `NETDEV_XDP_ACT_NDO_XMIT`.
const GET_DEVICE: u8 = 1;
const IFINDEX: u16 = 1;
const XDP_FEATURES: u16 = 3;
const SENDS_XDP_FRAMES: u64 = 4;

/// Length of `struct genlmsghdr`.
const GENERIC_HEADER: usize = 4;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Feature {
    /// The device does not have the feature.
    Absent,
    /// The device has the feature, switched off.
    Off,
    On,
}

/// Looks up a feature of a device, by its name in `ethtool -k`, in the calling thread's network namespace.
pub fn feature(ifindex: u32, name: &str) -> Result<Feature, Error> {
    let look = || -> Result<Feature, Failure> {
        let mut socket = Socket::open_for(NETLINK_GENERIC)?;
        let question = request(&mut socket, GET_FEATURES, ifindex, &[])?;
        let found = socket.find(question, 0, |answer| decode(answer, name))?;
        Ok(found.unwrap_or(Feature::Absent))
    };
    look()
        .map_err(|failure| failure.during("query the features of", format!("interface {ifindex}")))
}

/// Asks a device to switch a feature off. It may stay on if its driver needs it.
pub fn disable_feature(ifindex: u32, name: &str) -> Result<(), Error> {
    let change = || -> Result<(), Failure> {
        let mut socket = Socket::open_for(NETLINK_GENERIC)?;
        let member = nested(
            MEMBER,
            &[attribute(NAME, &[name.as_bytes(), &[0]].concat())],
        );
        let wanted = nested(WANTED, &[nested(MEMBERS, &[member])]);
        let message = request(&mut socket, SET_FEATURES, ifindex, &wanted)?;
        socket.change(message, 0)
    };
    change().map_err(|failure| failure.during("disable", format!("{name} on interface {ifindex}")))
}

/// Whether a device sends the frames that an XDP program redirects to it. Fails before Linux 6.3.
pub fn takes_xdp_frames(ifindex: u32) -> Result<bool, Error> {
    let look = || -> Result<bool, Failure> {
        let mut socket = Socket::open_for(NETLINK_GENERIC)?;
        let question = Encoded {
            kind: find_family(&mut socket, b"netdev\0")?,
            header: [GET_DEVICE, VERSION, 0, 0],
            attributes: attribute(IFINDEX, &ifindex.to_ne_bytes()),
        };
        let features = socket.find(question, 0, |answer| {
            find(answer, GENERIC_HEADER, XDP_FEATURES)?.map_or(Ok(0), parse_u64)
        })?;
        Ok(features.is_some_and(|features| features & SENDS_XDP_FRAMES != 0))
    };
    look()
        .map_err(|failure| failure.during("query the features of", format!("interface {ifindex}")))
}

fn request(
    socket: &mut Socket,
    command: u8,
    ifindex: u32,
    more: &[u8],
) -> Result<Encoded, Failure> {
    let device = nested(HEADER, &[attribute(DEVICE_INDEX, &ifindex.to_ne_bytes())]);
    Ok(Encoded {
        kind: find_family(socket, b"ethtool\0")?,
        header: [command, VERSION, 0, 0],
        attributes: [&device, more].concat(),
    })
}

fn find_family(socket: &mut Socket, name: &[u8]) -> Result<u16, Failure> {
    let question = Encoded {
        kind: CONTROLLER,
        header: [GET_FAMILY, VERSION, 0, 0],
        attributes: attribute(FAMILY_NAME, name),
    };
    let family = socket.find(question, 0, family)?;
    Ok(family.ok_or(DecodeError::from("generic netlink family not found"))?)
}

fn family(answer: &[u8]) -> Result<u16, DecodeError> {
    let number = find(answer, GENERIC_HEADER, FAMILY_ID)?;
    parse_u16(number.ok_or("missing netlink family ID")?)
}

fn decode(answer: &[u8], name: &str) -> Result<Feature, DecodeError> {
    let has = |set: u16| -> Result<bool, DecodeError> {
        let set = find(answer, GENERIC_HEADER, set)?;
        set.map_or(Ok(false), |set| contains(set, name))
    };
    Ok(if has(ACTIVE)? {
        Feature::On
    } else if has(CHANGEABLE)? {
        Feature::Off
    } else {
        Feature::Absent
    })
}

/// Whether a bit set contains a feature. A set that is a list names only the bits that are set; any other set marks
/// them.
fn contains(set: &[u8], name: &str) -> Result<bool, DecodeError> {
    let is_list = find(set, 0, IS_LIST)?.is_some();
    for member in attributes(find(set, 0, MEMBERS)?.unwrap_or_default(), 0) {
        let (_, member) = member?;
        let is_named = find(member, 0, NAME)?.is_some_and(|value| text(value) == name);
        if is_named {
            return Ok(is_list || find(member, 0, IS_SET)?.is_some());
        }
    }
    Ok(false)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::netlink::testing::pair;

    #[test]
    #[ignore = "needs root"]
    fn a_veth_says_what_it_does_what_it_could_and_what_it_cannot() {
        let [left, _right] = pair();
        let of = |name: &'static str| {
            let ifindex = left.link.ifindex;
            left.namespace.run(move || feature(ifindex, name)).unwrap()
        };

        assert_eq!(of("tx-scatter-gather").unwrap(), Feature::On);
        assert_eq!(of("rx-gro-list").unwrap(), Feature::Off);
        assert_eq!(of("esp-hw-offload").unwrap(), Feature::Absent);
    }

    #[test]
    fn a_device_that_is_gone_is_an_error() {
        assert!(
            feature(u32::MAX >> 1, "esp-hw-offload")
                .unwrap_err()
                .is_not_found()
        );
    }
}
