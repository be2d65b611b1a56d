//! Runs other programs, with errors that contain the whole command.

use std::{
    io::{BufRead, BufReader, IsTerminal, pipe, stderr},
    panic::resume_unwind,
    process::{Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressStyle};

/// How much of a failed command's output is shown.
const LINES_SHOWN: usize = 40;

/// Runs `command` and hides its output: a terminal shows its last line, a log the title and the duration, and an
/// error the end of the output.
pub(crate) fn step(title: &str, mut command: Command) -> Result<()> {
    let started = Instant::now();
    let command_line = command_line(&command);
    let (reader, writer) = pipe().context("could not create a pipe")?;
    let mut child = command
        .stdin(Stdio::null())
        .stdout(writer.try_clone().context("could not duplicate a pipe")?)
        .stderr(writer)
        .spawn()
        .with_context(|| format!("could not start `{command_line}`"))?;
    // Its copies of the pipe's writing end would block the reader.
    drop(command);

    let bar = bar(title);
    let mut lines = Vec::new();
    for line in BufReader::new(reader).split(b'\n') {
        let line =
            line.with_context(|| format!("could not read the output of `{command_line}`"))?;
        let line = String::from_utf8_lossy(&line).trim_end().to_owned();
        bar.set_message(line.clone());
        lines.push(line);
    }
    let status = child
        .wait()
        .with_context(|| format!("could not wait for `{command_line}`"))?;

    bar.finish_and_clear();
    if !status.success() {
        let end = &lines[lines.len().saturating_sub(LINES_SHOWN)..];
        bail!(
            "`{command_line}` failed ({status}); last lines of its output:\n{}",
            end.join("\n")
        );
    }
    eprintln!("{title}: done in {:.1} s", started.elapsed().as_secs_f64());
    Ok(())
}

/// Prints the title, then runs `command` with its output on ours.
pub(crate) fn run(title: &str, mut command: Command) -> Result<()> {
    eprintln!("{title}");
    let status = command
        .status()
        .with_context(|| format!("could not start `{}`", command_line(&command)))?;
    ensure!(
        status.success(),
        "`{}` failed ({status})",
        command_line(&command)
    );
    Ok(())
}

/// Runs `command` and returns its standard output.
pub(crate) fn output(mut command: Command) -> Result<String> {
    let output = command
        .stdin(Stdio::null())
        .output()
        .with_context(|| format!("could not start `{}`", command_line(&command)))?;
    ensure!(
        output.status.success(),
        "`{}` failed ({}): {}",
        command_line(&command),
        output.status,
        String::from_utf8_lossy(&output.stderr).trim()
    );
    String::from_utf8(output.stdout).with_context(|| {
        format!(
            "the output of `{}` is not valid UTF-8",
            command_line(&command)
        )
    })
}

/// Does two jobs at the same time, and returns both results. Downloads and installations leave the processors idle, so
/// they belong in the `background` of a build.
pub(crate) fn join<A, B: Send>(
    main: impl FnOnce() -> A,
    background: impl FnOnce() -> B + Send,
) -> (A, B) {
    thread::scope(|scope| {
        let background = scope.spawn(background);
        let main = main();
        (
            main,
            background
                .join()
                .unwrap_or_else(|cause| resume_unwind(cause)),
        )
    })
}

/// `command` as typed in a shell, without its environment.
pub(crate) fn command_line(command: &Command) -> String {
    let arguments = std::iter::once(command.get_program()).chain(command.get_args());
    arguments
        .map(|argument| argument.to_string_lossy())
        .collect::<Vec<_>>()
        .join(" ")
}

fn bar(title: &str) -> ProgressBar {
    // The terminal's last line belongs to the main job.
    if !stderr().is_terminal() || thread::current().name() != Some("main") {
        eprintln!("{title} …");
        return ProgressBar::hidden();
    }
    let style = ProgressStyle::with_template("{spinner} {prefix} {elapsed} {wide_msg:.dim}")
        .unwrap_or_else(|_| ProgressStyle::default_spinner());
    let bar = ProgressBar::new_spinner().with_style(style);
    bar.set_prefix(title.to_owned());
    bar.enable_steady_tick(Duration::from_millis(120));
    bar
}
