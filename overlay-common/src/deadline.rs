//! What the programs only do while their agent follows the cluster. The agent renews a deadline for each, in `DEADLINE`.

/// The index of a deadline.
#[repr(u32)]
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum Deadline {
    /// Connections to the addresses of ended tasks are refused. Later, a new task may have the address.
    Refusals = 0,
}

/// Entries of `DEADLINE`.
pub const DEADLINES: u32 = 1;
