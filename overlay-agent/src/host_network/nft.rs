//! Runs `nft`.

use std::{
    io::{self, Write as _},
    process::{Command, ExitStatus, Output, Stdio},
};

use overlay_model::chain;
use serde_json::Value;

use super::rules::TABLE;

pub(crate) const NFT: &str = "nft";

#[derive(Debug, thiserror::Error)]
pub(crate) enum RulesError {
    #[error("nft not found; install the nftables package")]
    NoNft,
    #[error("could not run nft")]
    Run {
        #[source]
        source: io::Error,
    },
    #[error("nft could not {operation}: {stderr}")]
    Refused {
        /// What was attempted, as a verb phrase.
        operation: &'static str,
        stderr: String,
    },
    #[error(
        "nft crashed ({status}) when it was to {operation}; upgrade it: versions before 1.1.2 crash at sets that newer ones have made"
    )]
    Crashed {
        operation: &'static str,
        status: ExitStatus,
    },
    #[error("could not parse the output of nft")]
    Unreadable {
        #[source]
        source: serde_json::Error,
    },
    #[error(
        "nftables table `{family} {TABLE}` already exists and was not created by overlay; rename or delete it"
    )]
    Foreign { family: &'static str },
}

/// The objects that `nft list` prints for these words; `None` if they name nothing.
pub(super) fn list(words: &[&str]) -> Result<Option<Vec<Value>>, RulesError> {
    let output = run(&[&["--json", "list"], words].concat(), None)?;
    if !output.status.success() && String::from_utf8_lossy(&output.stderr).contains("No such file")
    {
        return Ok(None);
    }
    check(&output, "list the rules")?;
    let objects = serde_json::from_slice(&output.stdout)
        .and_then(|mut listing: Value| serde_json::from_value(listing["nftables"].take()));
    objects.map_err(|source| RulesError::Unreadable { source })
}

/// A table such as `ip nat` as people read it, without the values of counters.
pub(super) fn table(name: &str) -> Result<String, RulesError> {
    let output = run(&["--stateless", "list", "table", name], None)?;
    check(&output, "list the rules")?;
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Executes a script as one transaction.
pub(super) fn load(script: &str) -> Result<(), RulesError> {
    check(&run(&["-f", "-"], Some(script))?, "load the rules")
}

/// Has the kernel try a script, and changes nothing.
pub(super) fn try_out(script: &str) -> Result<(), RulesError> {
    check(
        &run(&["--check", "-f", "-"], Some(script))?,
        "try the rules",
    )
}

/// Executes commands in JSON, where any name is safe.
pub(super) fn execute(commands: &[Value]) -> Result<(), RulesError> {
    let script = serde_json::json!({ "nftables": commands }).to_string();
    check(&run(&["--json", &script], None)?, "change the rules")
}

fn check(output: &Output, operation: &'static str) -> Result<(), RulesError> {
    let status = output.status;
    let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
    match status.code() {
        Some(0) => Ok(()),
        Some(_) => Err(RulesError::Refused { operation, stderr }),
        None => Err(RulesError::Crashed { operation, status }),
    }
}

/// Runs `nft` in the calling thread's network namespace.
fn run(arguments: &[&str], input: Option<&str>) -> Result<Output, RulesError> {
    let mut command = Command::new(NFT);
    command.args(arguments).env("LC_ALL", "C");
    command.stdin(if input.is_some() {
        Stdio::piped()
    } else {
        Stdio::null()
    });
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|source| {
        if source.kind() == io::ErrorKind::NotFound {
            RulesError::NoNft
        } else {
            RulesError::Run { source }
        }
    })?;
    if let (Some(input), Some(mut pipe)) = (input, child.stdin.take()) {
        // If nft does not read all of its input, its own error says why.
        if let Err(error) = pipe.write_all(input.as_bytes()) {
            tracing::debug!(error = chain(&error), "could not send the rules to nft");
        }
    }
    child
        .wait_with_output()
        .map_err(|source| RulesError::Run { source })
}

/// An object as people read it; `None` if nft fails.
///
/// The elements of named sets are left out, because a block list can have millions.
pub(crate) fn text(object: &[&str]) -> Option<String> {
    listing(&[&["--terse", "list"], object].concat())
}

/// The same with those elements.
pub(super) fn text_with_elements(object: &[&str]) -> Option<String> {
    listing(&[&["list"], object].concat())
}

fn listing(arguments: &[&str]) -> Option<String> {
    let output = Command::new(NFT)
        .args(arguments)
        .env("LC_ALL", "C")
        .output();
    let listing = output.ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&listing.stdout).into_owned())
}
