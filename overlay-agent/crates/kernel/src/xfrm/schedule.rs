//! Derives the keys between two nodes, one for each direction, from the cluster's key ring.

use std::{collections::BTreeSet, fmt};

use overlay_model::{KeyRing, NodeId};
use ring::hkdf::{HKDF_SHA256, KeyType, Prk, Salt};
use serde::{Deserialize, Serialize};
use zeroize::Zeroizing;

/// AES-256 key, followed by the salt of its nonces (RFC 4106).
const KEY_LENGTH: usize = 32 + 4;

/// SPIs up to here are reserved (RFC 4303).
const MIN_SPI: u32 = 0x100;

/// Identifies a sender's choice of a key. No epoch is used twice: the number rises, and if the last number was lost
/// the random part still differs.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct Epoch {
    /// Greater than that of every earlier epoch of the same direction that either side remembers.
    pub number: u64,
    pub random: u64,
}

/// Identifies a key of one direction between two nodes.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct KeyId {
    /// The epoch that the sender chose.
    pub epoch: Epoch,
    /// The generation in the key ring.
    pub generation: u32,
}

/// The key and the SPI of a state.
#[derive(Clone, Eq, PartialEq)]
pub struct KeyMaterial {
    /// AES key and salt.
    pub key: Zeroizing<[u8; KEY_LENGTH]>,
    /// The SPI in the state's packets.
    pub spi: u32,
}

impl fmt::Debug for KeyMaterial {
    /// Without the key.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Material")
            .field("spi", &self.spi)
            .finish_non_exhaustive()
    }
}

/// Derives keys from every accepted generation.
pub struct Schedule {
    /// Length and name of the cluster: an input of every derivation.
    cluster: Vec<u8>,
    ring: KeyRing,
}

impl fmt::Debug for Schedule {
    /// Without secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Schedule")
            .field("primary", &self.ring.primary)
            .finish_non_exhaustive()
    }
}

impl Schedule {
    pub fn new(cluster: &str, ring: KeyRing) -> Self {
        let mut named = (cluster.len() as u64).to_be_bytes().to_vec();
        named.extend_from_slice(cluster.as_bytes());
        Self {
            cluster: named,
            ring,
        }
    }

    pub fn set_ring(&mut self, ring: KeyRing) {
        self.ring = ring;
    }

    /// The generation for sending, if there is one.
    pub fn primary(&self) -> Option<u32> {
        let primary = self.ring.primary;
        self.ring.key(primary).map(|key| key.number)
    }

    pub fn accepted(&self) -> BTreeSet<u32> {
        self.ring.keys.iter().map(|key| key.number).collect()
    }

    /// Derives the key with which `sender` encrypts for `receiver`. `None` unless its generation is accepted.
    pub fn material(&self, sender: NodeId, receiver: NodeId, key_id: KeyId) -> Option<KeyMaterial> {
        let secret = self.ring.key(key_id.generation)?;
        let secret = Salt::new(HKDF_SHA256, b"overlay encryption").extract(&secret.secret);
        let derive = |label: &'static [u8]| self.derive(&secret, label, sender, receiver, key_id);
        let mut key = Zeroizing::new([0; KEY_LENGTH]);
        derive(b"key")(&mut key[..])?;
        let mut spi = [0; 4];
        derive(b"spi")(&mut spi)?;
        let spi = u32::from_be_bytes(spi);
        Some(KeyMaterial {
            key,
            spi: if spi < MIN_SPI { spi + MIN_SPI } else { spi },
        })
    }

    fn derive<'a>(
        &'a self,
        secret: &'a Prk,
        label: &'static [u8],
        sender: NodeId,
        receiver: NodeId,
        key_id: KeyId,
    ) -> impl FnOnce(&mut [u8]) -> Option<()> + 'a {
        move |out| {
            let info: [&[u8]; 7] = [
                &self.cluster,
                label,
                &sender.bits().to_be_bytes(),
                &receiver.bits().to_be_bytes(),
                &key_id.generation.to_be_bytes(),
                &key_id.epoch.number.to_be_bytes(),
                &key_id.epoch.random.to_be_bytes(),
            ];
            let expanded = secret.expand(&info, Length(out.len())).ok()?;
            expanded.fill(out).ok()
        }
    }
}

/// Number of bytes to derive.
struct Length(usize);

impl KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

#[cfg(test)]
mod tests {
    use overlay_model::RingKey;

    use super::*;

    fn ring(first: u8) -> KeyRing {
        let key = |number: u32| RingKey {
            number,
            secret: [first + u8::try_from(number).unwrap(); 32],
        };
        KeyRing {
            primary: 2,
            keys: vec![key(1), key(2), key(3)],
        }
    }

    fn key_id(generation: u32, number: u64, random: u64) -> KeyId {
        KeyId {
            epoch: Epoch { number, random },
            generation,
        }
    }

    #[test]
    fn both_sides_derive_the_same_and_nothing_else_has_the_same_key() {
        let node = NodeId::from_random;
        let mut all = Vec::new();
        for (cluster, secret) in [("one", 0), ("two", 0), ("one", 100)] {
            let here = Schedule::new(cluster, ring(secret));
            let there = Schedule::new(cluster, ring(secret));
            for (sender, receiver) in [(1, 2), (2, 1), (1, 3)] {
                for key_id in [
                    key_id(1, 1, 1),
                    key_id(2, 1, 1),
                    key_id(2, 2, 1),
                    key_id(2, 1, 2),
                ] {
                    let material = here.material(node(sender), node(receiver), key_id);
                    let material = material.expect("an accepted generation");
                    assert_eq!(
                        there.material(node(sender), node(receiver), key_id),
                        Some(material.clone())
                    );
                    assert!(material.spi >= MIN_SPI);
                    all.push(material);
                }
            }
        }

        let keys: BTreeSet<_> = all.iter().map(|one| *one.key).collect();
        let spis: BTreeSet<_> = all.iter().map(|one| one.spi).collect();
        assert_eq!(keys.len(), all.len());
        assert_eq!(spis.len(), all.len());
    }

    #[test]
    fn a_generation_that_is_gone_has_no_keys_any_more() {
        let mut schedule = Schedule::new("one", ring(0));
        let node = NodeId::from_random;
        let old = key_id(1, 1, 1);
        assert!(schedule.material(node(1), node(2), old).is_some());

        let mut later = ring(0);
        later.keys.remove(0);
        schedule.set_ring(later);

        assert!(schedule.material(node(1), node(2), old).is_none());
        assert_eq!(schedule.accepted(), [2, 3].into());
        assert_eq!(schedule.primary(), Some(2));
        schedule.set_ring(KeyRing::default());
        assert_eq!(schedule.primary(), None);
    }

    #[test]
    fn nothing_shows_a_key() {
        let schedule = Schedule::new("one", ring(0));
        let node = NodeId::from_random;
        let material = schedule.material(node(1), node(2), key_id(1, 1, 1));

        let shown = format!("{schedule:?} {material:?}");

        assert!(!shown.contains('['), "{shown}");
    }
}
