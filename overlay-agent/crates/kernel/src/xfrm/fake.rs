//! A kernel in memory that records every key it ever had.

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
};

use nix::libc;

use super::{Error, Kernel, Policy, PolicyAction, PolicyKey, StateId, StateInfo, StateSpec};

#[derive(Debug, Default)]
pub(crate) struct FakeKernel {
    pub(crate) states: BTreeMap<StateId, StateInfo>,
    pub(crate) policies: BTreeMap<PolicyKey, PolicyAction>,
    pub(crate) packets: BTreeMap<StateId, u64>,
    /// All keys of states, each with whether it encrypts.
    pub(crate) used: BTreeSet<(bool, Vec<u8>)>,
    /// How many states were added with a key that had been used before.
    pub(crate) reused: u32,
}

impl Kernel for FakeKernel {
    fn states(&mut self) -> Result<BTreeMap<StateId, StateInfo>, Error> {
        Ok(self.states.clone())
    }

    fn policies(&mut self) -> Result<BTreeMap<PolicyKey, PolicyAction>, Error> {
        Ok(self.policies.clone())
    }

    fn add(&mut self, spec: &StateSpec) -> Result<(), Error> {
        if self.states.contains_key(&spec.id) {
            return Err(Error::Refused {
                operation: "add a state".to_owned(),
                remark: None,
                source: io::Error::from_raw_os_error(libc::EEXIST),
            });
        }
        let key = (spec.mark.is_none(), spec.material.key.to_vec());
        self.reused += u32::from(!self.used.insert(key));
        let row = StateInfo {
            source: spec.source,
            mark: spec.mark,
            udp: spec.udp,
        };
        self.states.insert(spec.id, row);
        Ok(())
    }

    fn packets(&mut self) -> Result<BTreeMap<StateId, u64>, Error> {
        Ok(self.packets.clone())
    }

    fn update(&mut self, spec: &StateSpec) -> Result<(), Error> {
        let row = self.states.get_mut(&spec.id).expect("the state exists");
        assert_eq!(row.udp.is_some(), spec.udp.is_some());
        (row.mark, row.udp) = (spec.mark, spec.udp);
        Ok(())
    }

    fn remove(&mut self, id: StateId) -> Result<(), Error> {
        self.states.remove(&id);
        Ok(())
    }

    fn set_policy(&mut self, (key, action): Policy) -> Result<(), Error> {
        self.policies.insert(key, action);
        Ok(())
    }

    fn remove_policy(&mut self, key: PolicyKey) -> Result<(), Error> {
        self.policies.remove(&key);
        Ok(())
    }
}
