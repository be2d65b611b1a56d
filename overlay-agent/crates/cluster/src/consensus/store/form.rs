//! Encoding of openraft's values, in the store and between managers: own structs in postcard.
//!
//! These are copies of the structs of openraft 0.9, because 0.1.0 (5d0eb7a) wrote those. Postcard writes fields one
//! after the other, without names, and variants by their number. So nothing here may change: not the order of fields or
//! variants, and no field may be added or removed. Another encoding needs a new format (`tables::FORMAT`) with a
//! migration, and a new version of the messages. Changes of openraft are handled in the conversions: they name every
//! field, so that a new one is noticed.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
};

use openraft::{CommittedLeaderId, EntryPayload};
use overlay_model::NodeId;
use serde::{Deserialize, Serialize, de::DeserializeOwned};

use super::super::types::{
    CommandBytes, Entry, LogId, Membership, Peer, RaftId, SnapshotMeta, StoredMembership, Vote,
};

/// A value that can be encoded.
pub(in super::super) trait Written: Sized {
    type Form: Serialize + DeserializeOwned;

    fn form(&self) -> Self::Form;

    fn from_form(form: Self::Form) -> Self;
}

impl Written for u64 {
    type Form = Self;

    fn form(&self) -> Self {
        *self
    }

    fn from_form(form: Self) -> Self {
        form
    }
}

impl Written for u128 {
    type Form = Self;

    fn form(&self) -> Self {
        *self
    }

    fn from_form(form: Self) -> Self {
        form
    }
}

impl<T: Written> Written for Option<T> {
    type Form = Option<T::Form>;

    fn form(&self) -> Self::Form {
        self.as_ref().map(T::form)
    }

    fn from_form(form: Self::Form) -> Self {
        form.map(T::from_form)
    }
}

impl<T: Written> Written for Vec<T> {
    type Form = Vec<T::Form>;

    fn form(&self) -> Self::Form {
        self.iter().map(T::form).collect()
    }

    fn from_form(form: Self::Form) -> Self {
        form.into_iter().map(T::from_form).collect()
    }
}

impl Written for RaftId {
    type Form = u128;

    fn form(&self) -> u128 {
        NodeId::from(*self).bits()
    }

    fn from_form(form: u128) -> Self {
        NodeId::from_random(form).into()
    }
}

/// A vote for a node in a term.
#[derive(Serialize, Deserialize)]
pub(in super::super) struct VoteForm {
    term: u64,
    node: u128,
    is_committed: bool,
}

impl Written for Vote {
    type Form = VoteForm;

    fn form(&self) -> VoteForm {
        let Self {
            leader_id,
            committed,
        } = self;
        VoteForm {
            term: leader_id.term,
            node: leader_id.node_id.form(),
            is_committed: *committed,
        }
    }

    fn from_form(form: VoteForm) -> Self {
        let node = RaftId::from_form(form.node);
        if form.is_committed {
            Self::new_committed(form.term, node)
        } else {
            Self::new(form.term, node)
        }
    }
}

/// A position in the log, and the leader that wrote it.
#[derive(Serialize, Deserialize)]
pub(in super::super) struct LogIdForm {
    term: u64,
    node: u128,
    index: u64,
}

impl Written for LogId {
    type Form = LogIdForm;

    fn form(&self) -> LogIdForm {
        let Self { leader_id, index } = self;
        LogIdForm {
            term: leader_id.term,
            node: leader_id.node_id.form(),
            index: *index,
        }
    }

    fn from_form(form: LogIdForm) -> Self {
        let node = RaftId::from_form(form.node);
        Self::new(CommittedLeaderId::new(form.term, node), form.index)
    }
}

/// The voters, and the addresses of all nodes. While the voters change there are two sets of them.
#[derive(Serialize, Deserialize)]
pub(in super::super) struct MembershipForm {
    voters: Vec<BTreeSet<u128>>,
    addresses: BTreeMap<u128, SocketAddr>,
}

impl Written for Membership {
    type Form = MembershipForm;

    fn form(&self) -> MembershipForm {
        let voters = self.get_joint_config().iter();
        let addresses = self.nodes();
        MembershipForm {
            voters: voters
                .map(|voters| voters.iter().map(RaftId::form).collect())
                .collect(),
            addresses: addresses
                .map(|(id, Peer { address })| (id.form(), *address))
                .collect(),
        }
    }

    fn from_form(form: MembershipForm) -> Self {
        let voters = form.voters.into_iter();
        let addresses = form.addresses.into_iter();
        Self::new(
            voters
                .map(|voters| voters.into_iter().map(RaftId::from_form).collect())
                .collect(),
            addresses
                .map(|(id, address)| (RaftId::from_form(id), Peer::at(address)))
                .collect::<BTreeMap<_, _>>(),
        )
    }
}

#[derive(Serialize, Deserialize)]
pub(in super::super) struct EntryForm {
    id: LogIdForm,
    payload: PayloadForm,
}

#[derive(Serialize, Deserialize)]
enum PayloadForm {
    Blank,
    /// A command as JSON.
    Command(Vec<u8>),
    Membership(MembershipForm),
}

impl Written for Entry {
    type Form = EntryForm;

    fn form(&self) -> EntryForm {
        let Self { log_id, payload } = self;
        EntryForm {
            id: log_id.form(),
            payload: match payload {
                EntryPayload::Blank => PayloadForm::Blank,
                EntryPayload::Normal(CommandBytes(bytes)) => PayloadForm::Command(bytes.clone()),
                EntryPayload::Membership(membership) => PayloadForm::Membership(membership.form()),
            },
        }
    }

    fn from_form(form: EntryForm) -> Self {
        Self {
            log_id: LogId::from_form(form.id),
            payload: match form.payload {
                PayloadForm::Blank => EntryPayload::Blank,
                PayloadForm::Command(bytes) => EntryPayload::Normal(CommandBytes(bytes)),
                PayloadForm::Membership(membership) => {
                    EntryPayload::Membership(Membership::from_form(membership))
                }
            },
        }
    }
}

#[derive(Serialize, Deserialize)]
pub(in super::super) struct SnapshotMetaForm {
    last: Option<LogIdForm>,
    /// The log entry with the membership.
    membership_at: Option<LogIdForm>,
    membership: MembershipForm,
    name: String,
}

impl Written for SnapshotMeta {
    type Form = SnapshotMetaForm;

    fn form(&self) -> SnapshotMetaForm {
        let Self {
            last_log_id,
            last_membership,
            snapshot_id,
        } = self;
        SnapshotMetaForm {
            last: last_log_id.form(),
            membership_at: last_membership.log_id().form(),
            membership: last_membership.membership().form(),
            name: snapshot_id.clone(),
        }
    }

    fn from_form(form: SnapshotMetaForm) -> Self {
        let membership = Membership::from_form(form.membership);
        Self {
            last_log_id: Option::from_form(form.last),
            last_membership: StoredMembership::new(
                Option::from_form(form.membership_at),
                membership,
            ),
            snapshot_id: form.name,
        }
    }
}
