//! The agent's log: which events, and in which form.

use std::{
    backtrace::{Backtrace, BacktraceStatus},
    env,
    io::{self, IsTerminal as _, Write as _},
    panic::{self, PanicHookInfo},
    process::Stdio,
    sync::OnceLock,
    thread,
};

use clap::ValueEnum as _;
use nix::sys::stat::fstat;
use serde_json::json;
use tokio::process::Command;
use tracing::{Level, Metadata};
use tracing_subscriber::{
    EnvFilter,
    fmt::{
        MakeWriter,
        format::Writer,
        time::{FormatTime as _, SystemTime},
    },
};

/// The variable by which systemd names the journal's stream.
const JOURNAL_STREAM: &str = "JOURNAL_STREAM";

/// The filter and the format of this process.
static SETTINGS: OnceLock<(String, LogFormat)> = OnceLock::new();

/// Names of levels, each with the one that the filter understands: first its own, then those of syslog and others.
const LEVELS: [(&str, &str); 21] = [
    ("off", "off"),
    ("error", "error"),
    ("warn", "warn"),
    ("info", "info"),
    ("debug", "debug"),
    ("trace", "trace"),
    ("0", "off"),
    ("1", "error"),
    ("2", "warn"),
    ("3", "info"),
    ("4", "debug"),
    ("5", "trace"),
    ("emerg", "error"),
    ("alert", "error"),
    ("crit", "error"),
    ("critical", "error"),
    ("fatal", "error"),
    ("err", "error"),
    ("warning", "warn"),
    ("notice", "info"),
    ("informational", "info"),
];

/// Crates that log for the agent and have a name that could be a mistyped level. Alone, such a name selects all events
/// of its crate.
const CRATES: [&str; 10] = [
    "aya", "axum", "foca", "hyper", "mio", "openraft", "redb", "rustls", "tokio", "tower",
];

#[derive(clap::ValueEnum, Clone, Copy, Debug, Eq, PartialEq)]
pub enum LogFormat {
    /// Human-readable lines; under journald with priorities and without timestamps
    Text,
    /// One JSON object per event
    Json,
    /// For Docker's managed plugin. dockerd logs standard error as errors and standard output as information, with the time
    #[value(hide = true)]
    Plugin,
}

/// Reads levels and filters like `info,aya=debug`. An empty text selects errors.
///
/// # Errors
/// What is wrong, and what to write instead.
pub fn filter(text: &str) -> Result<EnvFilter, String> {
    let directives = text.split(',').map(str::trim);
    let directives: Vec<&str> = directives.filter(|text| !text.is_empty()).collect();
    let is_unknown = |directive: &&str| {
        !directive.contains(['=', '[', ':', '_'])
            && !CRATES.contains(directive)
            && level(directive).is_none()
    };
    if !directives.is_empty() && directives.iter().all(is_unknown) {
        return Err(format!(
            "`{text}` is not a valid log level and would disable all logging; use error, warn, info, debug, trace or \
             off"
        ));
    }
    let known: Vec<String> = directives.into_iter().map(known).collect();
    let errors = EnvFilter::builder().with_default_directive(Level::ERROR.into());
    let parsed = errors.parse(known.join(","));
    parsed.map_err(|error| error.to_string())
}

/// A directive with a level that the filter understands.
fn known(directive: &str) -> String {
    match directive.rsplit_once('=') {
        Some((target, name)) => format!("{target}={}", level(name).unwrap_or(name)),
        None => level(directive).unwrap_or(directive).to_owned(),
    }
}

fn level(name: &str) -> Option<&'static str> {
    let mut levels = LEVELS.iter();
    let found = levels.find(|(known, _)| known.eq_ignore_ascii_case(name));
    found.map(|(_, level)| *level)
}

/// Has a further process of this program write to the same log.
pub(crate) fn share_with(command: &mut Command) {
    if let Some((filter, format)) = SETTINGS.get()
        && let Some(format) = format.to_possible_value()
    {
        command.args(["--log", filter, "--log-format", format.get_name()]);
    }
    command.envs(env::var_os(JOURNAL_STREAM).map(|it| (JOURNAL_STREAM, it)));
    command.stderr(Stdio::inherit());
}

/// Logs from now on, panics too.
pub fn start(filter: EnvFilter, format: LogFormat) {
    SETTINGS.get_or_init(|| (filter.to_string(), format));
    let is_journal = is_journal();
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        // They would be written to standard error too, which may be a closed terminal, and end the agent.
        .log_internal_errors(false)
        .with_writer(Output { is_journal, format });
    match format {
        LogFormat::Json => log.json().flatten_event(true).init(),
        LogFormat::Text if is_journal => {
            log.without_time().with_level(false).with_ansi(false).init();
        }
        LogFormat::Plugin => log.without_time().with_ansi(false).init(),
        LogFormat::Text => log.with_ansi(io::stderr().is_terminal()).init(),
    }
    if is_journal || format == LogFormat::Json {
        panic::set_hook(Box::new(move |panic| fatal(&describe(panic), format)));
    }
}

/// Writes an error that ends the agent or one of its tasks, whatever the filter selects.
pub fn fatal(message: &str, format: LogFormat) {
    let message = message.trim_end();
    let text = match format {
        LogFormat::Text | LogFormat::Plugin => format!("{message}\n"),
        LogFormat::Json => {
            let mut timestamp = String::new();
            let _infallible = SystemTime.format_time(&mut Writer::new(&mut timestamp));
            let event = json!({
                "timestamp": timestamp,
                "level": Level::ERROR.as_str(),
                "message": message,
                "target": "overlay_agent",
            });
            format!("{event}\n")
        }
    };
    let mut lines = Output {
        is_journal: is_journal(),
        format,
    }
    .at(Level::ERROR);
    // If standard error is closed, only the exit status reports the failure.
    drop(lines.write_all(text.as_bytes()));
}

fn describe(panic: &PanicHookInfo<'_>) -> String {
    let thread = thread::current();
    let text = format!("thread '{}' {panic}", thread.name().unwrap_or("<unnamed>"));
    let backtrace = Backtrace::capture();
    if backtrace.status() == BacktraceStatus::Captured {
        format!("{text}\n{backtrace}")
    } else {
        text
    }
}

/// Whether standard error is journald's, by the device and the inode that systemd names.
pub fn is_journal() -> bool {
    let Ok(stream) = env::var(JOURNAL_STREAM) else {
        return false;
    };
    fstat(io::stderr()).is_ok_and(|own| stream == format!("{}:{}", own.st_dev, own.st_ino))
}

#[derive(Clone, Copy)]
struct Output {
    is_journal: bool,
    format: LogFormat,
}

impl Output {
    fn at(self, level: Level) -> Lines {
        Lines {
            priority: self.is_journal.then(|| priority(level)),
            is_stdout: self.format == LogFormat::Plugin && level != Level::ERROR,
        }
    }
}

impl MakeWriter<'_> for Output {
    type Writer = Lines;

    fn make_writer(&self) -> Lines {
        self.at(Level::INFO)
    }

    fn make_writer_for(&self, event: &Metadata<'_>) -> Lines {
        self.at(*event.level())
    }
}

/// Writes whole events. journald takes the priority from the beginning of every line, and removes it (sd-daemon(3)).
struct Lines {
    priority: Option<u8>,
    is_stdout: bool,
}

impl io::Write for Lines {
    fn write(&mut self, event: &[u8]) -> io::Result<usize> {
        let prefix = self
            .priority
            .map(|priority| format!("<{priority}>"))
            .unwrap_or_default();
        let lines = event.split_inclusive(|byte| *byte == b'\n');
        let parts: Vec<&[u8]> = lines.flat_map(|line| [prefix.as_bytes(), line]).collect();
        if self.is_stdout {
            io::stdout().lock().write_all(&parts.concat())?;
        } else {
            io::stderr().lock().write_all(&parts.concat())?;
        }
        Ok(event.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The priority of syslog.
fn priority(level: Level) -> u8 {
    match level {
        Level::ERROR => 3,
        Level::WARN => 4,
        Level::INFO => 6,
        Level::DEBUG | Level::TRACE => 7,
    }
}

#[cfg(test)]
mod tests {
    use std::{fs, os::unix::fs::MetadataExt as _, process::Command};

    use super::*;

    /// The log belongs to the process, so this test runs itself in another one.
    #[test]
    fn every_line_of_a_warning_or_a_panic_has_its_priority() {
        const FORMAT: &str = "OVERLAY_TEST_LOG_FORMAT";
        if let Ok(format) = env::var(FORMAT) {
            let format = clap::ValueEnum::from_str(&format, false).unwrap();
            start(filter("warn").unwrap(), format);
            tracing::warn!("one\ntwo");
            panic!("three\nfour");
        }
        let log_of = |format| {
            let file = tempfile::NamedTempFile::new().unwrap();
            let stream = file.as_file().metadata().unwrap();
            Command::new(env::current_exe().unwrap())
                .args(["--exact", "--nocapture", thread::current().name().unwrap()])
                .env(FORMAT, format)
                .env(
                    "JOURNAL_STREAM",
                    format!("{}:{}", stream.dev(), stream.ino()),
                )
                .env("RUST_BACKTRACE", "0")
                .stderr(file.reopen().unwrap())
                .output()
                .unwrap();
            fs::read_to_string(file.path()).unwrap()
        };

        let text = log_of("text");
        let priorities: Vec<&str> = text.lines().map(|line| &line[..3]).collect();
        assert_eq!(priorities, ["<4>", "<4>", "<3>", "<3>", "<3>"], "{text}");
        let json = log_of("json");
        let [warning, panic] = json.lines().collect::<Vec<_>>()[..] else {
            panic!("{json}");
        };
        assert!(warning.starts_with("<4>{"), "{json}");
        let panic: serde_json::Value =
            serde_json::from_str(panic.strip_prefix("<3>").unwrap()).unwrap();
        assert_eq!(panic["level"], "ERROR");
        assert!(
            panic["message"].as_str().unwrap().ends_with("three\nfour"),
            "{json}"
        );
    }

    #[test]
    fn only_errors_of_the_plugin_are_errors_for_docker() {
        const CHILD: &str = "OVERLAY_TEST_LOG_PLUGIN";
        if env::var_os(CHILD).is_some() {
            start(filter("info").unwrap(), LogFormat::Plugin);
            tracing::info!(target: "t", "one");
            tracing::warn!(target: "t", "two");
            tracing::error!(target: "t", "three");
            return fatal("four", LogFormat::Plugin);
        }

        let output = Command::new(env::current_exe().unwrap())
            .args(["--exact", "--nocapture", thread::current().name().unwrap()])
            .env(CHILD, "1")
            .output()
            .unwrap();

        let stdout = String::from_utf8_lossy(&output.stdout);
        assert!(stdout.contains(" INFO t: one\n WARN t: two\n"), "{stdout}");
        assert_eq!(
            String::from_utf8_lossy(&output.stderr),
            "ERROR t: three\nfour\n"
        );
    }

    #[test]
    fn levels_have_their_usual_names() {
        for (typed, filter_text) in [
            ("warning", "warn"),
            ("WARN", "warn"),
            ("err", "error"),
            ("info, aya=Warning", "aya=warn,info"),
            ("overlay_agent", "overlay_agent=trace"),
            ("aya=debug", "aya=debug"),
            ("off", "off"),
            ("3", "info"),
            ("aya", "aya=trace"),
            ("", "error"),
        ] {
            assert_eq!(filter(typed).unwrap().to_string(), filter_text, "{typed}");
        }
    }

    #[test]
    fn what_would_silence_the_agent_by_mistake_is_refused() {
        for typed in ["inof", "verbose,loud"] {
            let error = filter(typed).unwrap_err();
            assert!(error.contains("use error, warn"), "{error}");
        }
        assert!(filter("a=b=c").is_err());
    }
}
