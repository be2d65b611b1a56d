//! The messages of a key exchange. Each one has the sender's whole state, so that the next one makes up for a lost
//! one.

use serde::{Deserialize, Serialize};

use super::schedule::KeyId;

/// Version of the message format.
const VERSION: u8 = 1;

/// Maximum length of a message, bytes.
const MAX_LENGTH: usize = 600;

/// Orders the messages of one node, also across restarts.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Ord, PartialOrd, Serialize, Deserialize)]
pub struct SequenceNumber {
    /// The run of the agent.
    pub run: u64,
    /// The number of the message in this run.
    pub count: u64,
}

/// The state of one side of a key exchange.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub struct KeyMessage {
    /// Greater in later messages; a message that was overtaken by a later one is ignored.
    pub stamp: SequenceNumber,
    /// Whether the sender needs encryption to the receiver for a network of its own.
    pub wants: bool,
    /// The key with which the sender encrypts from now on.
    pub current: Option<KeyId>,
    /// The key with which the sender wants to encrypt, once the receiver has a state for it.
    pub offered: Option<KeyId>,
    /// The receiver's keys for which the sender has a state.
    pub standing: Vec<KeyId>,
    /// The greatest epoch of the receiver for which the sender ever had a state.
    pub highest: u64,
}

impl KeyMessage {
    pub fn encoded(&self) -> Vec<u8> {
        let encoded = postcard::to_extend(self, vec![VERSION]);
        encoded.unwrap_or_default()
    }

    /// Decodes a message; `None` if the bytes are none.
    pub fn decoded(bytes: &[u8]) -> Option<Self> {
        let [VERSION, rest @ ..] = bytes else {
            return None;
        };
        if bytes.len() > MAX_LENGTH {
            return None;
        }
        let (message, rest) = postcard::take_from_bytes::<Self>(rest).ok()?;
        rest.is_empty().then_some(message)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::xfrm::Epoch;

    #[test]
    fn bytes_are_a_message_or_nothing() {
        let key_id = |number: u64| KeyId {
            epoch: Epoch {
                number: u64::MAX - number,
                random: u64::MAX,
            },
            generation: u32::MAX,
        };
        let message = KeyMessage {
            stamp: SequenceNumber {
                run: u64::MAX,
                count: u64::MAX,
            },
            wants: true,
            current: Some(key_id(1)),
            offered: Some(key_id(2)),
            standing: (0..8).map(key_id).collect(),
            highest: u64::MAX,
        };

        let bytes = message.encoded();

        assert!(bytes.len() <= MAX_LENGTH, "{}", bytes.len());
        assert_eq!(KeyMessage::decoded(&bytes), Some(message));
        for length in 0..bytes.len() {
            assert_eq!(KeyMessage::decoded(&bytes[..length]), None);
        }
        assert_eq!(
            KeyMessage::decoded(&[bytes.as_slice(), &[0]].concat()),
            None
        );
        assert_eq!(KeyMessage::decoded(&[0; 601]), None);
    }
}
