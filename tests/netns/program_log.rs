//! The object of `cargo xtask build-ebpf --log`.

use std::{env, fs, time::Duration};

use overlay_tests::{cluster::Single, eventually, process::Daemon};

const TIMEOUT: Duration = Duration::from_mins(6);

#[test]
#[ignore = "`cargo xtask test netns` builds the object"]
fn a_dropped_packet_and_a_passed_one_are_in_the_agents_log() {
    let object = env::var_os("OVERLAY_TEST_OBJECT").expect("the object");
    let mut single = Single::start().expect("a host");
    single.a.stop_agent().expect("stopped");
    let (mut command, log) = (single.a.agent_command(), single.a.log_file());
    command.env("OVERLAY_LOGGING_OBJECT", object);
    let mut agent = Daemon::start("the agent", &mut command, &log).expect("an agent");
    let container = single.one.namespace();
    container
        .ip(&["address add 198.51.100.7/32 dev lo"])
        .expect("a foreign address");
    let sockets =
        ["0.0.0.0:0", "198.51.100.7:0"].map(|at| container.udp(at, TIMEOUT).expect("a socket"));

    eventually(TIMEOUT, "both lines", || {
        assert_eq!(
            agent.ended().expect("a status"),
            None,
            "{}",
            agent.log_tail(30)
        );
        for socket in &sockets {
            socket.send_to(&[0; 958], "169.254.53.53:53").expect("sent");
        }
        let log = fs::read_to_string(&log).expect("the log");
        let words = log.split_whitespace().collect::<Vec<_>>().join(" ");
        words.contains("from_container dropped spoofed-address length=1000")
            && words.contains("from_container passed outside")
    });
}
