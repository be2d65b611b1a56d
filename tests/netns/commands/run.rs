//! `overlay run`.

use std::{fs, path::Path, process::Command, time::Duration};

use overlay_tests::{
    Host, Pair, Single,
    cluster::BLUE,
    eventually,
    process::{self, Daemon, tail},
    words,
};

use super::names;
use crate::traces::Traces;

const TIMEOUT: Duration = Duration::from_secs(20);

/// `overlay run` of a line of shell, with further options.
fn shell(host: &Host, options: &[&str], line: &str) -> Command {
    let mut command = host.cli(&["run", "--network", BLUE]);
    command.args(options).args(["--", "sh", "-c", line]);
    command
}

fn wait_for(ready: impl FnMut() -> bool) {
    eventually(TIMEOUT, "ready", ready);
}

#[test]
fn a_command_ends_with_run_and_run_with_its_command() {
    let single = Single::start().expect("a host");
    run_ends_as_its_command_does(&single);
    a_signal_is_passed_on_to_the_command(&single);
    a_killed_run_takes_its_command_and_its_name_along(&single);
    in_a_terminal_the_command_gets_each_interrupt_once(&single);
}

fn run_ends_as_its_command_does(single: &Single) {
    let before = Traces::of(&single.a).expect("traces");
    for (command, code) in [
        (&["sh", "-c", "exit 0"][..], 0),
        (&["sh", "-c", "exit 7"], 7),
        (&["sh", "-c", "kill -KILL $$"], 128 + 9),
        (&["/nowhere/at-all"], 127),
        (&["/etc/passwd"], 126),
    ] {
        let mut run = single.a.cli(&["run", "--network", BLUE, "--"]);

        let finished = process::capture(run.args(command)).expect("it runs");

        assert_eq!(
            finished.status.code(),
            Some(code),
            "{command:?}: {finished:?}"
        );
        assert_eq!(names(&single.a), ["one"], "{command:?}");
    }
    assert_eq!(Traces::of(&single.a).expect("traces"), before);
}

#[test]
fn the_command_has_an_address_and_reaches_other_hosts() {
    let pair = Pair::start().expect("a pair");
    let line = format!(
        "ip -o address show eth0; ping -q -c 2 -i 0.2 {}",
        pair.two.v4()
    );
    let options = words("--ip 10.1.0.9 --mac 02:00:00:00:00:09 --name worker");

    let printed = process::run(&mut shell(&pair.a, &options, &line)).expect("success");

    assert!(printed.contains("10.1.0.9/23"), "{printed}");
    assert!(printed.contains("2 received"), "{printed}");
}

#[test]
fn the_command_has_an_interface_in_each_of_its_networks() {
    let single = Single::start().expect("a host");
    let options = ["--network", "name=red,ip=10.2.0.9"];

    let printed =
        process::run(&mut shell(&single.a, &options, "ip -o -4 address")).expect("success");

    let interface = |name: &str, address: &str| {
        let mut lines = printed.lines();
        lines.any(|line| line.contains(name) && line.contains(address))
    };
    assert!(interface("eth0", "10.1.0.3/23"), "{printed}");
    assert!(interface("eth1", "10.2.0.9/24"), "{printed}");
    assert_eq!(names(&single.a), ["one"]);
}

#[test]
fn a_command_has_its_own_files_and_mounts() {
    let single = Single::start().expect("a host");
    the_commands_hosts_and_resolv_conf_are_its_own(&single);
    the_command_sees_its_own_interfaces_in_sys_and_later_mounts_of_the_host(&single);
    a_command_keeps_its_files_whatever_happens_to_those_of_the_host(&single);
}

fn the_commands_hosts_and_resolv_conf_are_its_own(single: &Single) {
    let state = || {
        let text = |file: &str| fs::read_to_string(file).expect("a file");
        let mounts = text("/proc/self/mountinfo");
        let of_etc = mounts.lines().filter(|line| line.contains(" /etc"));
        let of_etc: String = of_etc.collect();
        [text("/etc/hosts"), text("/etc/resolv.conf"), of_etc]
    };
    let before = state();
    let line = "cat /etc/hosts; echo 192.0.2.99 theirs >>/etc/hosts; \
                echo nameserver 192.0.2.53 >/etc/resolv.conf; cat /etc/resolv.conf";

    let printed =
        process::run(&mut shell(&single.a, &["--name", "worker"], line)).expect("success");

    assert_eq!(state(), before, "the host's files are as they were");
    assert!(printed.contains("10.1.0.3\tworker"), "{printed}");
    assert!(printed.contains("fd00:1::3\tworker"), "{printed}");
    assert!(printed.ends_with("nameserver 192.0.2.53\n"), "{printed}");
}

/// Starts a command that reports when it is ready, and waits for that; returns its process too.
fn start(host: &Host, log: &Path, then: &str) -> (Daemon, u32) {
    let line = format!("echo $$; {then}");
    let mut command = shell(host, &["--name", "worker"], &line);
    let daemon = Daemon::start("overlay run", &mut command, log).expect("started");
    let mut pid = None;
    wait_for(|| {
        pid = tail(log, 1).trim().parse().ok();
        pid.is_some()
    });
    assert_eq!(names(host), ["one", "worker"]);
    (daemon, pid.expect("a number"))
}

fn a_signal_is_passed_on_to_the_command(single: &Single) {
    let log = single.session().directory().join("run.log");
    let trap = "trap 'exit 5' TERM; while :; do sleep 0.05; done";
    let (mut run, _) = start(&single.a, &log, trap);

    let status = run.stop().expect("an end");

    assert_eq!(status.code(), Some(5), "{}", tail(&log, 5));
    assert_eq!(names(&single.a), ["one"]);
}

fn a_killed_run_takes_its_command_and_its_name_along(single: &Single) {
    let log = single.session().directory().join("killed.log");
    // The command has started another one in a session of its own.
    let (mut run, command) = start(&single.a, &log, "setsid sleep 1000 & sleep 1000");

    run.kill().expect("killed");

    wait_for(|| names(&single.a) == ["one"]);
    // A process that has ended has no command line, even if nobody has asked for its status.
    let line = fs::read(format!("/proc/{command}/cmdline"));
    assert_eq!(line.unwrap_or_default(), b"");
}

/// As `NetworkManager`, `sed -i` and careless hands do.
fn a_command_keeps_its_files_whatever_happens_to_those_of_the_host(single: &Single) {
    let directory = single.session().directory();
    let etc = directory.join("etc");
    process::run(Command::new("cp").args(["-a", "/etc"]).arg(&etc)).expect("a copy");
    let path = |name: &str| etc.join(name);
    let show = "for f in resolv.conf hosts; do grep -cE '169.254.53.53|worker' /etc/$f; done; cat /etc/news";
    let line = format!(
        "until [ -e /etc/news ]; do sleep 0.05; done; {show}; echo 10.1.0.99 more >>/etc/hosts && tail -n 1 /etc/hosts; \
         touch /etc/lost 2>&1"
    );
    // The host's /etc is a copy, as this machine's is not the test's.
    let inner = shell(&single.a, &["--name", "worker"], &line);
    let mut outer = Command::new("unshare");
    let script = "mount --bind \"$0\" /etc && exec \"$@\"";
    outer.args(["--mount", "sh", "-c", script]).arg(&etc);
    outer.arg(inner.get_program()).args(inner.get_args());
    let log = directory.join("run.log");
    let mut run = Daemon::start("overlay run", &mut outer, &log).expect("started");
    wait_for(|| names(&single.a) == ["one", "worker"]);

    fs::write(path("new"), "nameserver 192.0.2.53\n").expect("written");
    fs::rename(path("new"), path("resolv.conf")).expect("replaced");
    fs::remove_file(path("hosts")).expect("removed");
    fs::write(path("new"), "news\n").expect("written");
    fs::rename(path("new"), path("news")).expect("renamed");

    let mut status = None;
    wait_for(|| {
        status = run.ended().expect("a status");
        status.is_some()
    });
    let said = tail(&log, 9);
    let lines: Vec<&str> = said.lines().collect();
    assert_eq!(lines[..4], ["1", "2", "news", "10.1.0.99 more"], "{said}");
    assert!(said.contains("Read-only file system"), "{said}");
    assert!(!path("lost").exists());
}

fn the_command_sees_its_own_interfaces_in_sys_and_later_mounts_of_the_host(single: &Single) {
    let directory = single.session().directory().join("shared");
    fs::create_dir(&directory).expect("a directory");
    let line = "echo $(ls /sys/class/net) $(cat /sys/class/net/eth0/mtu); touch ready; \
                until [ -e mounted ]; do sleep 0.05; done; ls disk";
    let inner = shell(&single.a, &[], line);
    // The host's mounts are shared, as systemd makes them.
    let script = "mount -t tmpfs --make-shared none \"$0\" && cd \"$0\" && mkdir disk && { \"$@\" & }; \
                  until [ -e ready ] || ! kill -0 $!; do sleep 0.05; done; \
                  mount -t tmpfs none disk; touch disk/news mounted; wait $!";
    let mut outer = Command::new("unshare");
    outer.args(["--mount", "sh", "-c", script]).arg(&directory);
    outer.arg(inner.get_program()).args(inner.get_args());

    let printed = process::run(&mut outer).expect("success");

    assert_eq!(printed, "eth0 lo 1450\nnews\n");
}

/// The terminal sends the signal of Ctrl+C to the command, too; `kill` does not.
fn in_a_terminal_the_command_gets_each_interrupt_once(single: &Single) {
    let directory = single.session().directory();
    let [said, pid] = ["said", "pid"].map(|name| directory.join(name));
    let line = format!(
        "trap 'echo INT >>{said}' INT; trap 'echo TERM >>{said}; exit' TERM; echo $PPID >{pid}; \
         while :; do sleep 0.05; done",
        said = said.display(),
        pid = pid.display()
    );
    let inner = shell(&single.a, &[], &line);
    let words = [inner.get_program()].into_iter().chain(inner.get_args());
    let quoted = words.map(|word| format!("'{}'", word.to_string_lossy().replace('\'', r"'\''")));
    let inner = format!("exec {}", quoted.collect::<Vec<_>>().join(" "));
    let keyboard = directory.join("keyboard");
    process::run(Command::new("mkfifo").arg(&keyboard)).expect("a pipe");
    let mut terminal = Command::new("sh");
    let script = "exec env --default-signal script --quiet --command \"$1\" /dev/null <>\"$0\"";
    terminal.args(["-c", script]).arg(&keyboard).arg(inner);
    let log = directory.join("terminal.log");
    let mut terminal = Daemon::start("a terminal", &mut terminal, &log).expect("started");
    let read = |file: &Path| fs::read_to_string(file).unwrap_or_default();
    wait_for(|| read(&pid).ends_with('\n'));
    let kill = |signal| {
        process::run(Command::new("kill").args([signal, read(&pid).trim()])).expect("a signal")
    };

    fs::write(&keyboard, "\x03").expect("Ctrl+C");
    wait_for(|| read(&said) == "INT\n");
    kill("-INT");
    wait_for(|| read(&said) == "INT\nINT\n");
    kill("-TERM");

    wait_for(|| terminal.ended().expect("a status").is_some());
    assert_eq!(read(&said), "INT\nINT\nTERM\n");
}
