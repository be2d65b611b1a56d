//! A harness for tests that share their hosts. Rust's own cannot end what tests share; this one has the same output.

#![expect(clippy::print_stdout, reason = "the results are for a terminal")]

use std::{env, process::ExitCode};

use crate::debian;

/// Whether the program's arguments choose this test: words of which its name must contain one, and after each `--skip`
/// one that it must not contain.
pub fn is_chosen(name: &str) -> bool {
    let (mut wanted, mut skipped) = (Vec::new(), Vec::new());
    let mut words = env::args().skip(1);
    while let Some(word) = words.next() {
        if word == "--skip" {
            skipped.extend(words.next());
        } else {
            wanted.push(word);
        }
    }
    let has = |word: &String| name.contains(word);
    !skipped.iter().any(has) && (wanted.is_empty() || wanted.iter().any(has))
}

/// Calls `run`, which runs `count` tests and returns how many have passed. Without the hosts' files, they are ignored.
pub fn run(count: usize, run: impl FnOnce() -> usize) -> ExitCode {
    if count == 0 || env::var_os(debian::TREE).is_none() {
        println!("test result: ok. 0 passed; 0 failed; {count} ignored");
        return ExitCode::SUCCESS;
    }
    println!("running {count} tests");
    let passed = run();
    let failed = count - passed;
    let word = word(failed == 0);
    println!("test result: {word}. {passed} passed; {failed} failed; 0 ignored");
    ExitCode::from(u8::from(failed > 0))
}

/// Prints the result of a test.
pub fn report(name: &str, has_passed: bool) {
    println!("test {name} ... {}", word(has_passed));
}

fn word(has_passed: bool) -> &'static str {
    if has_passed { "ok" } else { "FAILED" }
}
