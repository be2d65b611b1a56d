//! Tests that run in virtual machines, as tests of this machine. `cargo xtask test` lists them in a file, each with the
//! command that boots its machine and runs it there.

#![forbid(unsafe_code)]

use std::{env, fs, process::Command};

use libtest_mimic::{Arguments, Failed, Trial};

fn run(command: &[String]) -> Result<(), Failed> {
    let status = Command::new(&command[0]).args(&command[1..]).status()?;
    if status.success() {
        return Ok(());
    }
    Err(format!("`{}` failed ({status})", command.join(" ")).into())
}

fn main() {
    let listed = env::var_os("OVERLAY_GUESTS").map(|path| fs::read(path).expect("the list"));
    let tests: Vec<(String, Vec<String>)> = listed.map_or_else(Vec::new, |listed| {
        serde_json::from_slice(&listed).expect("JSON")
    });
    let trial = |(name, command): (String, Vec<String>)| Trial::test(name, move || run(&command));
    libtest_mimic::run(
        &Arguments::from_args(),
        tests.into_iter().map(trial).collect(),
    )
    .exit();
}
