//! The kernel's xfrm over netlink. Ours are the states and policies with our `reqid` and priorities, also those of
//! earlier runs.
//!
//! Answers and requests carry keys: every buffer is wiped after use.

mod messages;

use std::{collections::BTreeMap, io};

use netlink_packet_core::{
    DecodeError, NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NLMSG_DONE, NLMSG_ERROR,
    NetlinkBuffer, NetlinkMessage, NlasIterator, parse_i32,
};
use netlink_packet_xfrm::{
    UserPolicyId, UserSaId, XfrmAttrs, XfrmMessage, constants,
    policy::{DefaultMessage, DelGetMessage as PolicyId},
    state::{DelGetMessage as StateName, GetDumpMessage, ModifyMessage as StateMessage},
};
use netlink_sys::{Socket, SocketAddr, protocols::NETLINK_XFRM};
use nix::{
    libc,
    sys::{
        socket::{setsockopt, sockopt::ReceiveTimeout},
        time::TimeVal,
    },
};
use overlay_model::EncryptionMark;
use zeroize::{Zeroize as _, Zeroizing};

pub(super) use self::messages::decode_mapping;
use self::messages::{
    decode_packets, decode_policy, decode_rejected, decode_rule, decode_state, mark, policy,
    selector, state,
};
use super::{
    Error, HostPolicies, Kernel, Policy, PolicyAction, PolicyKey, StateId, StateInfo, StateSpec,
};

/// Longer than any answer: the kernel cuts dumps into datagrams of at most 32 KiB.
const DATAGRAM_LENGTH: usize = 64 << 10;

const ANSWER_TIMEOUT_SECONDS: i64 = 30;

const DUMP_ATTEMPTS: u32 = 16;

pub(super) const HEADER_LENGTH: usize = 16;

/// A socket to the xfrm of the namespace in which it was opened.
pub struct XfrmSocket {
    socket: Socket,
    sequence: u32,
    buffer: Zeroizing<Vec<u8>>,
}

impl std::fmt::Debug for XfrmSocket {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("XfrmSocket").finish_non_exhaustive()
    }
}

/// A failure before it is known which operation failed.
#[derive(Debug)]
enum Failure {
    Refused(Option<String>, io::Error),
    Malformed(DecodeError),
}

impl From<io::Error> for Failure {
    fn from(source: io::Error) -> Self {
        Self::Refused(None, source)
    }
}

impl From<nix::Error> for Failure {
    fn from(errno: nix::Error) -> Self {
        io::Error::from(errno).into()
    }
}

impl From<DecodeError> for Failure {
    fn from(source: DecodeError) -> Self {
        Self::Malformed(source)
    }
}

impl Failure {
    fn during(self, operation: impl Into<String>) -> Error {
        let operation = operation.into();
        match self {
            Self::Refused(remark, source) => Error::Refused {
                operation,
                remark,
                source,
            },
            Self::Malformed(source) => Error::Malformed { operation, source },
        }
    }
}

impl XfrmSocket {
    /// Opens a socket in the calling thread's network namespace.
    pub fn open() -> Result<Self, Error> {
        let open = || -> Result<_, Failure> {
            let socket = Socket::new(NETLINK_XFRM)?;
            socket.connect(&SocketAddr::new(0, 0))?;
            socket.set_ext_ack(true)?;
            socket.set_cap_ack(true)?;
            let timeout = TimeVal::new(ANSWER_TIMEOUT_SECONDS, 0);
            setsockopt(&socket, ReceiveTimeout, &timeout)?;
            Ok(socket)
        };
        let socket = open().map_err(|failure| failure.during("open an xfrm netlink socket"))?;
        Ok(Self {
            socket,
            sequence: 0,
            buffer: Zeroizing::new(vec![0; DATAGRAM_LENGTH]),
        })
    }

    /// The policies of other programs, except those for packets with our mark.
    pub fn host_policies(&mut self, ours: EncryptionMark) -> Result<HostPolicies, Error> {
        let mut read = || -> Result<_, Failure> {
            let rules = self.dump(&XfrmMessage::GetPolicy(PolicyId::default()), decode_rule)?;
            let [inbound, _forwarded, outbound] = self.defaults()?;
            Ok(HostPolicies {
                rules,
                blocks_outbound: outbound == constants::XFRM_USERPOLICY_BLOCK,
                blocks_inbound: inbound == constants::XFRM_USERPOLICY_BLOCK,
            })
        };
        let policies = read().map_err(|failure| failure.during("list xfrm policies"))?;
        Ok(policies.without(ours))
    }

    /// What happens to packets that no policy selects (`struct xfrm_userpolicy_default`).
    fn defaults(&mut self) -> Result<[u8; 3], Failure> {
        let mut defaults = [constants::XFRM_USERPOLICY_ACCEPT; 3];
        let request = XfrmMessage::GetPolicyDefault(DefaultMessage::default());
        self.send(request, NLM_F_ACK)?;
        let received = self.receive(|payload| {
            let answer = payload.first_chunk();
            defaults = *answer.ok_or(DecodeError::from("truncated default policies"))?;
            Ok(())
        });
        match received {
            // Before Linux 5.15 there are none.
            Err(Failure::Refused(_, error)) if error.raw_os_error() == Some(libc::EINVAL) => {
                Ok(defaults)
            }
            received => received.map(|_is_consistent| defaults),
        }
    }

    fn each_state<T>(
        &mut self,
        decode: impl Fn(&[u8]) -> Result<Option<(StateId, T)>, DecodeError>,
    ) -> Result<BTreeMap<StateId, T>, Error> {
        let only_esp = GetDumpMessage {
            nlas: vec![XfrmAttrs::Proto(constants::IPPROTO_ESP)],
        };
        let rows = self
            .dump(&XfrmMessage::GetDumpSa(only_esp), decode)
            .map_err(|failure| failure.during("list xfrm states"))?;
        Ok(rows.into_iter().collect())
    }

    fn change(&mut self, message: XfrmMessage) -> Result<(), Failure> {
        self.send(message, NLM_F_ACK)?;
        self.receive(|_echo| Ok(())).map(|_is_consistent| ())
    }

    fn dump<T>(
        &mut self,
        message: &XfrmMessage,
        decode: impl Fn(&[u8]) -> Result<Option<T>, DecodeError>,
    ) -> Result<Vec<T>, Failure> {
        let mut rows = Vec::new();
        for _ in 0..DUMP_ATTEMPTS {
            rows.clear();
            self.send(message.clone(), NLM_F_DUMP)?;
            let is_consistent = self.receive(|payload| {
                rows.extend(decode(payload)?);
                Ok(())
            })?;
            if is_consistent {
                return Ok(rows);
            }
        }
        Err(io::Error::other("interrupted by concurrent changes").into())
    }

    fn send(&mut self, message: XfrmMessage, flags: u16) -> Result<(), Failure> {
        self.sequence = self.sequence.wrapping_add(1);
        let mut message = NetlinkMessage::from(message);
        message.header.flags = NLM_F_REQUEST | flags;
        message.header.sequence_number = self.sequence;
        message.finalize();
        let mut bytes = Zeroizing::new(vec![0; message.buffer_len()]);
        message.serialize(&mut bytes);
        wipe(message);
        retry_interrupted(|| self.socket.send(&bytes, 0))?;
        Ok(())
    }

    /// Reads to the end of the answer even if a part of it is bad. Returns whether all parts show the same state.
    fn receive(
        &mut self,
        mut on_answer: impl FnMut(&[u8]) -> Result<(), DecodeError>,
    ) -> Result<bool, Failure> {
        let mut is_consistent = true;
        let mut malformed = None;
        loop {
            let Self { socket, buffer, .. } = self;
            let length = retry_interrupted(|| socket.recv(&mut &mut buffer[..], libc::MSG_TRUNC))?;
            if length > buffer.len() {
                return Err(io::Error::from_raw_os_error(libc::EMSGSIZE).into());
            }
            let mut rest = &buffer[..length];
            while !rest.is_empty() {
                let message = NetlinkBuffer::new_checked(rest)?;
                let end = message.length() as usize;
                let payload = &rest[HEADER_LENGTH..end];
                rest = rest.get(end.next_multiple_of(4)..).unwrap_or_default();
                if message.sequence_number() != self.sequence {
                    continue;
                }
                is_consistent &= message.flags() & NLM_F_DUMP_INTR == 0;
                match message.message_type() {
                    NLMSG_ERROR | NLMSG_DONE => {
                        check(payload, message.message_type() == NLMSG_ERROR)?;
                        self.buffer[..length].zeroize();
                        return malformed
                            .map_or(Ok(is_consistent), |error| Err(Failure::from(error)));
                    }
                    _ => malformed = malformed.or(on_answer(payload).err()),
                }
            }
            self.buffer[..length].zeroize();
        }
    }
}

/// Reads the result of a request. The kernel quotes only the header of a refused request; its own message follows.
fn check(payload: &[u8], has_quote: bool) -> Result<(), Failure> {
    const NLMSGERR_ATTR_MSG: u16 = 1;
    let code = payload
        .get(..4)
        .ok_or(DecodeError::from("acknowledgement has no error code"))?;
    let code = parse_i32(code)?;
    if code == 0 {
        return Ok(());
    }
    let rest = if has_quote { 4 + HEADER_LENGTH } else { 4 };
    let attributes = NlasIterator::new(payload.get(rest..).unwrap_or_default());
    let remark = attributes
        .filter_map(Result::ok)
        .find(|attribute| attribute.kind() == NLMSGERR_ATTR_MSG)
        .map(|attribute| {
            let text = attribute.value();
            String::from_utf8_lossy(text.strip_suffix(&[0]).unwrap_or(text)).into_owned()
        });
    let source = io::Error::from_raw_os_error(code.saturating_neg());
    Err(Failure::Refused(remark, source))
}

fn retry_interrupted<T>(mut call: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match call() {
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            result => return result,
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
        let rows = self
            .dump(&XfrmMessage::GetPolicy(PolicyId::default()), decode_policy)
            .map_err(|failure| failure.during("list xfrm policies"))?;
        Ok(rows.into_iter().collect())
    }

    fn add(&mut self, spec: &StateSpec) -> Result<(), Error> {
        self.change(XfrmMessage::AddSa(state(spec)))
            .map_err(|failure| {
                failure.during(format!("add xfrm state {}", describe_state(spec.id)))
            })
    }

    fn update(&mut self, spec: &StateSpec) -> Result<(), Error> {
        self.change(XfrmMessage::UpdateSa(state(spec)))
            .map_err(|failure| {
                failure.during(format!("update xfrm state {}", describe_state(spec.id)))
            })
    }

    fn remove(&mut self, id: StateId) -> Result<(), Error> {
        let mut user_sa_id = UserSaId {
            spi: id.spi,
            proto: constants::IPPROTO_ESP,
            ..UserSaId::default()
        };
        user_sa_id.destination(&id.destination);
        let nlas = Vec::new();
        let removed = self.change(XfrmMessage::DeleteSa(StateName { user_sa_id, nlas }));
        let removed = removed
            .map_err(|failure| failure.during(format!("remove xfrm state {}", describe_state(id))));
        unless_gone(removed)
    }

    fn set_policy(&mut self, (key, action): Policy) -> Result<(), Error> {
        self.change(XfrmMessage::UpdatePolicy(policy(key, action)))
            .map_err(|failure| {
                failure.during(format!("set the xfrm policy {}", describe_policy(&key)))
            })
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
        let removed = self.change(XfrmMessage::DeletePolicy(message));
        let operation = format!("remove the xfrm policy {}", describe_policy(&key));
        unless_gone(removed.map_err(|failure| failure.during(operation)))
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
