//! Settings of the encryption between nodes.

use overlay_model::EncryptionMark;
use serde::Deserialize;

use super::{
    problem::{Problem, ValueError},
    typed,
};

const MARK: &str = "encryption.mark";
const KEYS: &str = "encryption.keys";
const FORCE_UDP: &str = "encryption.force_udp";

#[derive(Clone, Copy, Debug, Default, Eq, PartialEq)]
pub struct EncryptionSettings {
    /// Our part of packet marks.
    pub mark: EncryptionMark,
    /// What program adds the kernel's xfrm states and policies.
    pub keys: Keys,
    /// Whether ESP to and from this node travels in UDP, even without address translation.
    pub force_udp: bool,
}

/// The program that adds the kernel's xfrm states and policies.
#[derive(Clone, Copy, Debug, Default, Eq, PartialEq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Keys {
    /// The agent, with the managers' keys.
    #[default]
    Managed,
    /// Another program of this host. Packets without a policy of its making are dropped.
    External,
}

pub(super) fn check(typed: &typed::Encryption) -> Result<EncryptionSettings, ValueError> {
    let mark = match typed.mark {
        None => EncryptionMark::default(),
        Some(number) => mark(number).ok_or_else(|| Problem::NotAMark { number }.at_key(MARK))?,
    };
    let (keys, force_udp) = (typed.keys, typed.force_udp);
    if force_udp && keys == Keys::External {
        return Err(Problem::OtherMode { mode: "swarm" }.at_key(FORCE_UDP));
    }
    Ok(EncryptionSettings {
        mark,
        keys,
        force_udp,
    })
}

/// Rejects encrypted networks in a static cluster with managed keys, as only managers have keys, and external keys in a
/// swarm.
pub(super) fn check_keys(cluster: &typed::Cluster, keys: Keys) -> Result<(), ValueError> {
    match (cluster.mode, keys) {
        (typed::Mode::Swarm, Keys::Managed) | (typed::Mode::Static, Keys::External) => Ok(()),
        (typed::Mode::Swarm, Keys::External) => {
            Err(Problem::OtherMode { mode: "static" }.at_key(KEYS))
        }
        (typed::Mode::Static, Keys::Managed) => {
            let mut networks = cluster.networks.iter().flatten().enumerate();
            match networks.find(|(_, network)| network.encrypted) {
                Some((index, _)) => {
                    Err(Problem::NoKeys.at_key(format!("cluster.networks[{index}].encrypted")))
                }
                None => Ok(()),
            }
        }
    }
}

fn mark(number: u64) -> Option<EncryptionMark> {
    EncryptionMark::new(u32::try_from(number).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checked(mark: Option<u64>) -> Result<u32, String> {
        let settings = check(&typed::Encryption {
            mark,
            ..typed::Encryption::default()
        });
        let settings = settings.map_err(|error| error.problem.to_string())?;
        Ok(settings.mark.outbound())
    }

    fn keys_of(mode: typed::Mode, encrypted: bool, keys: Keys) -> Result<(), String> {
        let network = typed::Network {
            name: "blue".to_owned(),
            vni: 4096,
            subnets: Vec::new(),
            gateway: Vec::new(),
            mtu: None,
            internal: false,
            direct_routing: None,
            encrypted,
        };
        let cluster = typed::Cluster {
            mode,
            networks: Some(vec![network]),
            ..typed::Cluster::default()
        };
        check_keys(&cluster, keys).map_err(|error| error.problem.to_string())
    }

    #[test]
    fn keys_come_from_managers_or_from_another_program() {
        use typed::Mode::{Static, Swarm};

        assert_eq!(keys_of(Swarm, false, Keys::Managed), Ok(()));
        assert_eq!(keys_of(Static, false, Keys::Managed), Ok(()));
        assert_eq!(keys_of(Static, true, Keys::External), Ok(()));
        let refused = keys_of(Static, true, Keys::Managed).unwrap_err();
        assert!(refused.contains("encryption.keys: external"), "{refused}");
        let refused = keys_of(Swarm, false, Keys::External).unwrap_err();
        assert!(refused.contains("static"), "{refused}");
    }

    #[test]
    fn a_mark_is_one_byte_at_the_top() {
        assert_eq!(checked(None), Ok(0xe500_0000));
        assert_eq!(checked(Some(0x0700_0000)), Ok(0x0700_0000));
        for number in [0, 1, 0xe500_0001, 0x01_0000_0000] {
            let refused = checked(Some(number)).unwrap_err();

            assert!(refused.contains("0xe5000000"), "{refused}");
        }
    }
}
