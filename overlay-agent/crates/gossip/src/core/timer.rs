//! Timers that the core asks its caller to run.

use super::identity::MemberId;

/// Opaque to the caller, which keeps the clock.
#[derive(Clone, Debug)]
pub struct Timer(pub(super) Alarm);

#[derive(Clone, Debug)]
pub(super) enum Alarm {
    /// A timer of the given instance of the membership protocol.
    Membership {
        /// Timers of earlier instances are void.
        instance: u32,
        /// The protocol's own timer.
        timer: foca::Timer<MemberId>,
    },
    /// Declare a suspect failed that has not refuted that.
    Suspicion {
        /// The suspect.
        member_id: MemberId,
        /// It must have a greater incarnation by then.
        incarnation: u16,
    },
    /// A timer of the gossip itself. Each runs at most once at a time.
    Own(Duty),
}

/// Periodic and delayed work of the gossip.
#[derive(Clone, Copy, Debug, Eq, PartialEq, Ord, PartialOrd)]
pub(super) enum Duty {
    /// Send own claims that were collected.
    Flush,
    /// Pass on what is queued.
    Gossip,
    /// Compare digests with a random node.
    Probe,
    /// Contact nodes that do not answer, and find those never heard from.
    Reconnect,
    /// Ping watched nodes.
    Watch,
    /// Probe the hosts of agents that do not answer.
    ProbeHosts,
    /// Exchange everything with a random node.
    Exchange,
    /// Request what is missing.
    Repair,
    /// Forget old withdrawals.
    Reap,
}
