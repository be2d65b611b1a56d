//! Tests that this machine cannot run, or that have lost Docker's own driver as their control. Such a test fails, so that no runner counts it as passed. `cargo xtask test` tells it from other
//! failures by its message.

/// Begin those messages.
pub const MISSING: &str = "missing prerequisite: ";
pub const DOCKERS_FAULT: &str = "Docker's own driver failed: ";

/// Ends the test unless it has what it needs, such as "Docker 29 or later".
///
/// # Panics
///
/// If that is not there.
#[track_caller]
pub fn require(is_there: bool, what: &str) {
    assert!(is_there, "{MISSING}{what}");
}

/// Ends a test that has nothing to compare with, because Docker's own driver does not work.
///
/// # Panics
///
/// Always.
#[track_caller]
pub fn blame_docker(how: &str) -> ! {
    panic!("{DOCKERS_FAULT}{how}")
}
