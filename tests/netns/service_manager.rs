//! What the agent tells systemd and journald.

use std::{
    fs::{self, File},
    os::unix::{fs::MetadataExt as _, net::UnixDatagram},
    process::{Child, Command, Stdio},
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use overlay_tests::process;
use serde_json::Value;

use crate::idle::Idle;

/// Longer than an agent takes to start beside other tests.
const TIMEOUT: Duration = Duration::from_mins(1);

/// The socket on which systemd listens, and the agent's log.
struct Service {
    idle: Idle,
    systemd: UnixDatagram,
    log: File,
}

impl Service {
    fn new() -> Self {
        let idle = Idle::new();
        let directory = idle.session.directory();
        let systemd = UnixDatagram::bind(directory.join("notify")).expect("a socket");
        systemd.set_read_timeout(Some(TIMEOUT)).expect("a timeout");
        let log = File::create(directory.join("log")).expect("a file");
        Self { idle, systemd, log }
    }

    fn command(&self) -> Command {
        let host = &self.idle.host;
        let mut command = host.namespace().command(&host.binaries().agent);
        command
            .env(
                "NOTIFY_SOCKET",
                self.idle.session.directory().join("notify"),
            )
            .stderr(self.log.try_clone().expect("the same file"))
            .arg("--config")
            .arg(host.config_file())
            .arg("--run-dir")
            .arg(host.run_dir())
            .arg("--data-dir")
            .arg(host.data_dir());
        command
    }

    fn hears(&self) -> String {
        let mut message = [0; 256];
        let length = self.systemd.recv(&mut message).expect("a message");
        String::from_utf8_lossy(&message[..length])
            .trim()
            .to_owned()
    }

    /// Stops the agent, and returns its log.
    fn stop(&self, mut agent: Child) -> String {
        let pid = i32::try_from(agent.id()).expect("a process");
        kill(Pid::from_raw(pid), Signal::SIGTERM).expect("a signal");
        while self.hears() != "STOPPING=1" {}
        assert!(agent.wait().expect("an end").success());
        fs::read_to_string(self.idle.session.directory().join("log")).expect("a log")
    }
}

#[test]
fn systemd_hears_that_commands_are_answered_and_that_the_agent_lives() {
    let service = Service::new();
    let mut command = service.command();
    command.env("WATCHDOG_USEC", "900000");
    command.args(["--log-format", "json"]);

    let agent = command.spawn().expect("started");

    assert_eq!(service.hears(), "READY=1");
    service.idle.host.status().expect("an answer");
    for _ in 0..3 {
        assert_eq!(service.hears(), "WATCHDOG=1");
    }
    let log = service.stop(agent);
    let events: Result<Vec<Value>, _> = log.lines().map(serde_json::from_str).collect();
    let events = events.expect("JSON alone");
    assert!(
        events.iter().any(|event| event["message"] == "ready"),
        "{log}"
    );
}

#[test]
fn journald_gets_priorities_and_no_times() {
    let service = Service::new();
    let log = service.log.metadata().expect("a file");
    let mut command = service.command();
    command.env("JOURNAL_STREAM", format!("{}:{}", log.dev(), log.ino()));

    let agent = command.spawn().expect("started");
    assert_eq!(service.hears(), "READY=1");
    let log = service.stop(agent);

    assert!(
        log.lines().any(|line| line == "<6>overlay_agent: ready"),
        "{log}"
    );
    assert!(log.lines().all(|line| line.starts_with('<')), "{log}");
}

#[test]
fn the_reason_why_the_agent_does_not_start_is_an_error_in_every_format() {
    let service = Service::new();
    fs::write(service.idle.host.config_file(), "\"no\\nde\": a").expect("a file");
    let log = service.idle.session.directory().join("refusal");
    let refusal = |arguments: &[&str], is_journal: bool| {
        let file = File::create(&log).expect("a file");
        let stream = file.metadata().expect("a file");
        let mut command = service.command();
        command.args(["--log", "off"]).args(arguments).stderr(file);
        if is_journal {
            command.env(
                "JOURNAL_STREAM",
                format!("{}:{}", stream.dev(), stream.ino()),
            );
        }
        assert!(!command.status().expect("it runs").success());
        fs::read_to_string(&log).expect("a log")
    };

    for (arguments, reason) in [(&[][..], "unknown field"), (&["--fly"], "--fly")] {
        let text = refusal(arguments, true);
        assert!(text.contains(reason) && text.lines().count() > 1, "{text}");
        assert!(text.lines().all(|line| line.starts_with("<3>")), "{text}");

        let json = refusal(&[arguments, &["--log-format", "json"]].concat(), false);
        let event: Value = serde_json::from_str(&json).expect("one object");
        assert_eq!(event["level"], "ERROR", "{json}");
        assert!(json.contains(reason) && json.lines().count() == 1, "{json}");
    }
}

#[test]
fn an_agent_outlives_its_terminal() {
    let service = Service::new();
    let agent = service.command();
    let words = std::iter::once(agent.get_program()).chain(agent.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    let mut terminal = Command::new("script");
    terminal
        .args(["--quiet", "--command", &words.join(" "), "/dev/null"])
        .envs(
            agent
                .get_envs()
                .filter_map(|(name, value)| Some((name, value?))),
        )
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    let mut terminal = terminal.spawn().expect("a terminal");
    assert_eq!(service.hears(), "READY=1");

    terminal.kill().expect("a closed terminal");
    terminal.wait().expect("its end");

    let host = &service.idle.host;
    // Makes it write to its log.
    host.overlay(&["audit"]).expect("an answer");
    let status = host.status().expect("an answer");
    let agent = status["pid"].as_u64().expect("a process") as u32;
    process::signal(agent, Signal::SIGTERM).expect("a signal");
    while service.hears() != "STOPPING=1" {}
}
