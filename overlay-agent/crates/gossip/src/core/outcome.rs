//! The membership protocol's output: packets, timers and state changes.

use std::time::Duration;

use overlay_model::NodeId;

use super::identity::MemberId;

/// An action or an observation of the protocol.
#[derive(Debug)]
pub(super) enum Outcome {
    /// Send one of its packets.
    Send(MemberId, Vec<u8>),
    /// Start one of its timers.
    Start(foca::Timer<MemberId>, Duration),
    /// Declare a suspect failed after this time, if it is still suspected.
    Suspect(MemberId, u16, Duration),
    /// A node answers, for the first time or again.
    Up(NodeId),
    /// A node no longer answers.
    Down(NodeId),
    /// A node has restarted, and was not missed meanwhile.
    Renewed(NodeId),
    /// Another node answers, for the first time or after none did.
    Joined,
    /// No other node answers.
    Alone,
    /// This node was declared down and is back with a new generation.
    Rejoined,
}

/// Collects what the protocol wants.
#[derive(Default)]
pub(super) struct Collected {
    /// In order.
    pub(super) outcomes: Vec<Outcome>,
}

impl foca::Runtime<MemberId> for &mut Collected {
    fn notify(&mut self, notification: foca::Notification<'_, MemberId>) {
        use foca::Notification as N;
        self.outcomes.push(match notification {
            N::MemberUp(member_id) => Outcome::Up(member_id.node),
            N::MemberDown(member_id) => Outcome::Down(member_id.node),
            N::Rename(_, member_id) => Outcome::Renewed(member_id.node),
            N::Active => Outcome::Joined,
            N::Idle | N::Defunct => Outcome::Alone,
            N::Rejoin(_) => Outcome::Rejoined,
        });
    }

    fn send_to(&mut self, to: MemberId, data: &[u8]) {
        self.outcomes.push(Outcome::Send(to, data.to_vec()));
    }

    fn submit_after(&mut self, event: foca::Timer<MemberId>, after: Duration) {
        self.outcomes.push(Outcome::Start(event, after));
    }
}
