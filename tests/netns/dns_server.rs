//! The DNS server is a process of its own: it outlives the agent, and the agent replaces it.

use std::{
    fs,
    net::{IpAddr, Ipv4Addr, SocketAddr, UdpSocket},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use nix::sys::signal::Signal;
use overlay_tests::{Host, Pair, eventually, names, process};

const UPSTREAM: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 5300);

const SERVERS: [&str; 2] = ["127.0.0.11:53", "169.254.53.53:53"];

const TIMEOUT: Duration = Duration::from_secs(20);

const PAUSE: Duration = Duration::from_millis(2);

/// Waits until the agent has started a server other than `former`, and returns its process ID.
fn next_server(host: &Host, former: u32) -> u32 {
    let mut pid = former;
    eventually(TIMEOUT, "no new DNS server", || {
        let status = host.status().expect("a status");
        pid = status["names"]["pid"]
            .as_u64()
            .map_or(former, |it| it as u32);
        pid != former
    });
    pid
}

fn await_end(pid: u32) {
    eventually(TIMEOUT, format!("process {pid} runs on"), || {
        let status = fs::read_to_string(format!("/proc/{pid}/status"));
        status.map_or(true, |it| it.contains("(zombie)"))
    });
}

fn signal(pid: u32, signal: Signal) {
    process::signal(pid, signal).expect("a process");
}

/// A pair whose first container has the server's sockets on its loopback device.
fn pair() -> Pair {
    let pair = Pair::with(|config| config.upstream(UPSTREAM)).expect("a pair");
    names::await_address(pair.one.namespace(), "one", pair.one.v4()).expect("its address");
    eventually(TIMEOUT, "no sockets in the container", || {
        let listed = pair.one.namespace().exec("ss", &["-Htuln"]);
        listed.expect("a list").contains("127.0.0.11")
    });
    pair
}

/// Says that each name exists, after a while. So some queries are always under way.
fn resolve_slowly(socket: &UdpSocket, is_done: &AtomicBool) {
    socket.set_read_timeout(Some(50 * PAUSE)).expect("a socket");
    let mut message = [0; 512];
    while !is_done.load(Ordering::Relaxed) {
        if let Ok((length, asker)) = socket.recv_from(&mut message) {
            thread::sleep(5 * PAUSE);
            message[2] |= 0x80;
            socket.send_to(&message[..length], asker).expect("a reply");
        }
    }
}

/// Ends the clients, also after a panic.
struct Done<'a>(&'a AtomicBool);

impl Drop for Done<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

#[test]
fn no_query_is_lost_while_the_agent_hangs_dies_stops_and_returns() {
    let mut pair = pair();
    let upstream = pair.a.namespace().run(|| UdpSocket::bind(UPSTREAM));
    let upstream = upstream.expect("the namespace").expect("a socket");
    let (client, own) = (pair.one.namespace().clone(), pair.one.v4().octets());
    let [is_done, has_no_client] = [false; 2].map(AtomicBool::new);
    // No query is repeated.
    let ask = |server: &str, is_tcp| {
        while !is_done.load(Ordering::Relaxed) {
            for name in ["one", "example"] {
                let server = server.parse().expect("an address");
                let (reply, _) = names::query_at(&client, server, name, is_tcp).expect("a reply");
                assert_eq!(reply[3] & 15, 0, "{name} at {server}");
                assert_eq!(reply.ends_with(&own), name == "one");
            }
            thread::sleep(PAUSE);
        }
    };

    thread::scope(|scope| {
        let _resolver = Done(&has_no_client);
        scope.spawn(|| resolve_slowly(&upstream, &has_no_client));
        thread::scope(|scope| {
            let _clients = Done(&is_done);
            for server in SERVERS {
                for is_tcp in [false, true] {
                    scope.spawn(move || ask(server, is_tcp));
                }
            }
            let host = &mut pair.a;
            let mut server = next_server(host, 0);
            let agent = host.agent_pid().expect("an agent");
            signal(agent, Signal::SIGSTOP);
            thread::sleep(Duration::from_secs(3));
            signal(agent, Signal::SIGCONT);
            assert_eq!(host.status().expect("a status")["names"]["restarts"], 0);

            for end in [Host::kill_agent, Host::stop_agent, Host::stop_agent] {
                end(host).expect("an end");
                thread::sleep(Duration::from_secs(1));
                host.start_agent().expect("an agent");
                let former = server;
                server = next_server(host, former);
                await_end(former);
            }
        });
    });
}

#[test]
fn the_server_has_no_privileges_is_replaced_and_ends_with_the_installation() {
    let mut pair = pair();
    let find = |pair: &Pair| {
        names::await_address(pair.one.namespace(), "one", pair.one.v4()).expect("its address");
    };
    let opener = |server| process::children(server)[0];
    let mut server = next_server(&pair.a, 0);
    for task in fs::read_dir(format!("/proc/{server}/task")).expect("threads") {
        let status = task.expect("a thread").path().join("status");
        // A thread may just have ended.
        let Ok(status) = fs::read_to_string(status) else {
            continue;
        };
        for line in [
            "Uid:\t65534\t65534\t65534",
            "CapPrm:\t0000000000000000",
            "NoNewPrivs:\t1",
        ] {
            assert!(status.contains(line), "{status}");
        }
    }

    for (is_opener, fault) in [
        (false, Signal::SIGKILL),
        (false, Signal::SIGSTOP),
        (true, Signal::SIGKILL),
    ] {
        let former = [server, opener(server)];
        signal(former[usize::from(is_opener)], fault);

        server = next_server(&pair.a, server);

        find(&pair);
        former.into_iter().for_each(await_end);
    }
    let doctor = pair.a.output(&["doctor"]).expect("a report");
    assert!(doctor.contains("restarts"), "{doctor}");

    // The next agent cannot get the sockets from this server.
    pair.a.stop_agent().expect("no agent");
    signal(server, Signal::SIGSTOP);
    pair.a.start_agent().expect("an agent");
    await_end(server);
    find(&pair);

    let server = next_server(&pair.a, server);
    let last = [server, opener(server)];
    pair.a.stop_agent().expect("no agent");
    let removed = pair.a.uninstall().expect("no installation");
    assert!(removed.contains("the DNS server"), "{removed}");
    last.into_iter().for_each(await_end);
}
