//! Further processes of the agent's own program.

use std::process::Stdio;

use tokio::process::Command;

/// Runs a hidden subcommand, which gets neither the agent's environment nor its terminal's signals.
pub(crate) fn command(subcommand: &str) -> Command {
    // This path also works after an upgrade has replaced the file.
    let mut command = Command::new("/proc/self/exe");
    command
        .arg0("overlay-agent")
        .arg(subcommand)
        .env_clear()
        .current_dir("/")
        .process_group(0)
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    command
}
