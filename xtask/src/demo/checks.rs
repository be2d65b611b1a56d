//! The output of the demo: headings, and a line that begins with ✓ or ✗ for each check.

/// Prints and counts the checks.
#[derive(Default)]
pub(super) struct Checks {
    pub(super) passed: u32,
    pub(super) failed: u32,
}

impl Checks {
    pub(super) fn check(&mut self, holds: bool, what: &str) {
        self.passed += u32::from(holds);
        self.failed += u32::from(!holds);
        println!("  {} {what}", if holds { '✓' } else { '✗' });
    }
}

pub(super) fn heading(title: &str) {
    println!("\n{title}");
}
