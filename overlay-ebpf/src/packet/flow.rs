//! A packet's addresses, and the hashes that choose its backend and its source port.

use overlay_common::{
    address::Address,
    flow::FlowKey,
    reason::Reason,
    service::{client_hash, mixed},
};

use crate::{
    arrival::admission::ETHERNET,
    packet::{
        frame::{Bytes, Frame},
        header::{Ipv4, Ipv6},
    },
};

/// Source and destination of a frame.
#[inline(always)]
pub fn addresses<B: Bytes>(frame: &Frame<B>, is_v4: bool) -> Result<(Address, Address), Reason> {
    if is_v4 {
        let ip = frame.header::<Ipv4>(ETHERNET)?;
        Ok((
            Address::from_v4(ip.source),
            Address::from_v4(ip.destination),
        ))
    } else {
        let ip = frame.header::<Ipv6>(ETHERNET)?;
        Ok((
            Address::from_v6(ip.source),
            Address::from_v6(ip.destination),
        ))
    }
}

/// The hash that chooses a slot of a ring. The packet's own hash would not do: the kernel changes it when a
/// connection retransmits.
#[inline(always)]
pub fn hash(key: &FlowKey) -> u32 {
    let [source, destination] = [key.source_port, key.destination_port];
    let ports = u32::from_ne_bytes([source[0], source[1], destination[0], destination[1]]);
    let last = u64::from(key.scope) << 32 | u64::from(ports);
    let mut hash = mixed(0x9e37_79b9_7f4a_7c15, key.source.words[0]);
    hash = mixed(hash, key.source.words[1]);
    hash = mixed(hash, key.destination.words[0]);
    hash = mixed(hash, key.destination.words[1]);
    hash = mixed(hash, last);
    (hash >> 32) as u32
}

/// The hash that chooses the backend of a new flow.
#[inline(always)]
pub fn choice(key: &FlowKey, is_by_client: bool) -> u32 {
    if is_by_client {
        client_hash(&key.source)
    } else {
        hash(key)
    }
}

/// A port in place of a client's own: unprivileged, and below those that Linux chooses by default.
#[inline(always)]
pub fn spare_port(random: u32) -> [u8; 2] {
    const FIRST: u32 = 1024;
    const END: u32 = 32_768;
    ((FIRST + random % (END - FIRST)) as u16).to_be_bytes()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn client(port: u16) -> FlowKey {
        FlowKey {
            source: Address::from_v4([10, 0, 0, 2]),
            destination: Address::from_v4([10, 0, 0, 9]),
            scope: FlowKey::scope(7, 6),
            source_port: port.to_be_bytes(),
            destination_port: 80_u16.to_be_bytes(),
        }
    }

    #[test]
    fn one_clients_connections_are_spread_evenly() {
        let mut slots = [0_u32; 5];
        for port in 32768..42768 {
            slots[hash(&client(port)) as usize % 5] += 1;
        }

        for count in slots {
            assert!((1900..=2100).contains(&count), "{slots:?}");
        }
    }

    #[test]
    fn every_part_of_the_key_counts() {
        let key = client(1000);
        let others = [
            client(1001),
            FlowKey {
                source: Address::from_v6([1; 16]),
                ..key
            },
            FlowKey {
                destination: Address::from_v4([10, 0, 0, 8]),
                ..key
            },
            FlowKey {
                scope: FlowKey::scope(8, 6),
                ..key
            },
            FlowKey {
                scope: FlowKey::scope(7, 17),
                ..key
            },
            FlowKey {
                destination_port: [0, 81],
                ..key
            },
        ];

        for other in others {
            assert_ne!(hash(&other), hash(&key), "{other:?}");
        }
    }
}
