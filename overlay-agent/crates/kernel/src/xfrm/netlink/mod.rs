//! The kernel's xfrm over netlink. Ours are the states and policies with our `reqid` and priorities, also those of
//! earlier runs.
//!
//! States carry keys: the buffers that held them are wiped after use.

mod messages;

use std::{collections::BTreeMap, io};

use netlink_packet_core::{DecodeError, NetlinkMessage};
use netlink_packet_xfrm::{
    UserPolicyId, UserSaId, XfrmAttrs, XfrmMessage, constants,
    policy::{DefaultMessage, DelGetMessage as PolicyId},
    state::{DelGetMessage as StateName, GetDumpMessage, ModifyMessage as StateMessage},
};
use netlink_sys::protocols::NETLINK_XFRM;
use nix::libc;
use overlay_model::EncryptionMark;
use zeroize::Zeroize as _;

pub(super) use self::messages::decode_mapping;
use self::messages::{
    decode_packets, decode_policy, decode_rejected, decode_rule, decode_state, mark, policy,
    selector, state,
};
use super::{
    Error, HostPolicies, Kernel, Policy, PolicyAction, PolicyKey, StateId, StateInfo, StateSpec,
};
use crate::netlink::{Failure, Socket};

pub(super) const HEADER_LENGTH: usize = 16;

/// A socket to the xfrm of the namespace in which it was opened.
#[derive(Debug)]
pub struct XfrmSocket {
    socket: Socket,
}

impl XfrmSocket {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open() -> Result<Self, Error> {
        let socket =
            Socket::open_for(NETLINK_XFRM).map_err(failed("open an xfrm netlink socket"))?;
        Ok(Self { socket })
    }

    /// The policies of other programs, except those for packets with our mark.
    pub fn host_policies(&mut self, ours: EncryptionMark) -> Result<HostPolicies, Error> {
        let mut read = || -> Result<_, Failure> {
            let rules = self
                .socket
                .dump(&XfrmMessage::GetPolicy(PolicyId::default()), decode_rule)?;
            let [inbound, _forwarded, outbound] = self.defaults()?;
            Ok(HostPolicies {
                rules,
                blocks_outbound: outbound == constants::XFRM_USERPOLICY_BLOCK,
                blocks_inbound: inbound == constants::XFRM_USERPOLICY_BLOCK,
            })
        };
        let policies = read().map_err(failed("list xfrm policies"))?;
        Ok(policies.without(ours))
    }

    /// What happens to packets that no policy selects (`struct xfrm_userpolicy_default`).
    fn defaults(&mut self) -> Result<[u8; 3], Failure> {
        let accept = [constants::XFRM_USERPOLICY_ACCEPT; 3];
        let request = XfrmMessage::GetPolicyDefault(DefaultMessage::default());
        let decode = |payload: &[u8]| {
            let defaults = payload.first_chunk::<3>().copied();
            defaults.ok_or(DecodeError::from("truncated default policies"))
        };
        match self.socket.find(request, 0, decode) {
            // Before Linux 5.15 there are none.
            Err(Failure::Refused { source, .. }) if source.raw_os_error() == Some(libc::EINVAL) => {
                Ok(accept)
            }
            found => Ok(found?.unwrap_or(accept)),
        }
    }

    fn each_state<T>(
        &mut self,
        decode: impl Fn(&[u8]) -> Result<Option<(StateId, T)>, DecodeError>,
    ) -> Result<BTreeMap<StateId, T>, Error> {
        let only_esp = GetDumpMessage {
            nlas: vec![XfrmAttrs::Proto(constants::IPPROTO_ESP)],
        };
        let rows = self.socket.dump(&XfrmMessage::GetDumpSa(only_esp), decode);
        // No other answer has keys: an acknowledgement quotes only the header of its request.
        self.socket.wipe();
        let rows = rows.map_err(failed("list xfrm states"))?;
        Ok(rows.into_iter().collect())
    }

    fn change(&mut self, message: XfrmMessage, operation: String) -> Result<(), Error> {
        let mut message = NetlinkMessage::from(message);
        let changed = self.socket.submit(&mut message, 0);
        wipe(message);
        changed.map_err(failed(operation))
    }
}

fn failed(operation: impl Into<String>) -> impl FnOnce(Failure) -> Error {
    move |failure| {
        let operation = operation.into();
        let (remark, source) = match failure {
            Failure::Refused { remark, source } => (remark, source),
            Failure::Inconsistent => (None, io::Error::other("interrupted by concurrent changes")),
            Failure::Malformed(source) => return Error::Malformed { operation, source },
        };
        Error::Refused {
            operation,
            remark,
            source,
        }
    }
}

/// Wipes the keys in a message.
fn wipe(message: NetlinkMessage<XfrmMessage>) {
    let netlink_packet_core::NetlinkPayload::InnerMessage(
        XfrmMessage::AddSa(StateMessage { nlas, .. })
        | XfrmMessage::UpdateSa(StateMessage { nlas, .. }),
    ) = message.payload
    else {
        return;
    };
    for attribute in nlas {
        if let XfrmAttrs::EncryptionAlgAead(mut algorithm) = attribute {
            algorithm.alg_key.zeroize();
        }
    }
}

impl XfrmSocket {
    /// The packets that each of our states has rejected.
    pub fn rejected(&mut self) -> Result<BTreeMap<StateId, super::Rejected>, Error> {
        self.each_state(decode_rejected)
    }
}

impl Kernel for XfrmSocket {
    fn states(&mut self) -> Result<BTreeMap<StateId, StateInfo>, Error> {
        self.each_state(decode_state)
    }

    fn packets(&mut self) -> Result<BTreeMap<StateId, u64>, Error> {
        self.each_state(decode_packets)
    }

    fn policies(&mut self) -> Result<BTreeMap<PolicyKey, PolicyAction>, Error> {
        let request = XfrmMessage::GetPolicy(PolicyId::default());
        let rows = self.socket.dump(&request, decode_policy);
        let rows = rows.map_err(failed("list xfrm policies"))?;
        Ok(rows.into_iter().collect())
    }

    fn add(&mut self, spec: &StateSpec) -> Result<(), Error> {
        let operation = format!("add xfrm state {}", describe_state(spec.id));
        self.change(XfrmMessage::AddSa(state(spec)), operation)
    }

    fn update(&mut self, spec: &StateSpec) -> Result<(), Error> {
        let operation = format!("update xfrm state {}", describe_state(spec.id));
        self.change(XfrmMessage::UpdateSa(state(spec)), operation)
    }

    fn remove(&mut self, id: StateId) -> Result<(), Error> {
        let mut user_sa_id = UserSaId {
            spi: id.spi,
            proto: constants::IPPROTO_ESP,
            ..UserSaId::default()
        };
        user_sa_id.destination(&id.destination);
        let nlas = Vec::new();
        let message = XfrmMessage::DeleteSa(StateName { user_sa_id, nlas });
        let operation = format!("remove xfrm state {}", describe_state(id));
        unless_gone(self.change(message, operation))
    }

    fn set_policy(&mut self, (key, action): Policy) -> Result<(), Error> {
        let operation = format!("set the xfrm policy {}", describe_policy(&key));
        self.change(XfrmMessage::UpdatePolicy(policy(key, action)), operation)
    }

    fn remove_policy(&mut self, key: PolicyKey) -> Result<(), Error> {
        let message = PolicyId {
            user_policy_id: UserPolicyId {
                selector: selector(&key),
                index: 0,
                direction: constants::XFRM_POLICY_OUT,
            },
            nlas: vec![mark(&key)],
        };
        let operation = format!("remove the xfrm policy {}", describe_policy(&key));
        unless_gone(self.change(XfrmMessage::DeletePolicy(message), operation))
    }
}

fn unless_gone(done: Result<(), Error>) -> Result<(), Error> {
    match done {
        Err(error) if !error.is_not_found() => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

fn describe_state(id: StateId) -> String {
    format!("{:#010x} to {}", id.spi, id.destination)
}

fn describe_policy(key: &PolicyKey) -> String {
    key.destination.map_or_else(
        || "that blocks unencrypted traffic".to_owned(),
        |node| format!("to {node}"),
    )
}

#[cfg(test)]
mod tests;
