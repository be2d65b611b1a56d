//! Tests that this machine cannot run. Such a test fails, so that no runner counts it as passed. `cargo xtask test` tells it from other
//! failures by its message.

/// Begins that message.
pub const MISSING: &str = "missing prerequisite: ";

/// Ends the test unless it has what it needs, such as "Docker 29 or later".
///
/// # Panics
///
/// If that is not there.
#[track_caller]
pub fn require(is_there: bool, what: &str) {
    assert!(is_there, "{MISSING}{what}");
}
