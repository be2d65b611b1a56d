//! TCP connections that stay open while agents are replaced: a half of them is used all the time, the other half is idle.
//! Meanwhile, new ones are made.

use std::{
    io::{self, Write as _},
    net::{SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use overlay_tests::{
    Namespace,
    traffic::{Connection, sockets::pass},
};

/// Time between two attempts to accept a connection.
const POLL_INTERVAL: Duration = Duration::from_micros(100);

/// After so many failures, nothing more is tried.
const TOO_MANY: usize = 10;

/// New connections after each round of questions.
const NEW: usize = 8;

/// A client, an address, and the servers behind it, which nobody else asks.
#[derive(Debug)]
pub(crate) struct Way {
    pub(crate) name: &'static str,
    pub(crate) client: Namespace,
    pub(crate) to: SocketAddr,
    /// How long each step may take.
    pub(crate) timeout: Duration,
    pub(crate) servers: Vec<(Namespace, TcpListener)>,
}

/// What happened to the connections of one way.
#[derive(Debug, Default)]
pub(crate) struct Report {
    /// Connections that stayed open until the end.
    pub(crate) kept: usize,
    /// Connections that were made meanwhile.
    pub(crate) new: usize,
    /// Why others ended, or were not made.
    pub(crate) failures: Vec<String>,
}

/// Open connections, with a thread that uses them.
#[derive(Debug)]
pub(crate) struct Connections {
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<(Way, Report)>,
}

impl Way {
    /// Makes a connection and uses it once.
    fn connect(&self) -> io::Result<Connection> {
        self.complete(TcpStream::connect_timeout(&self.to, self.timeout)?)
    }

    /// Accepts a client's connection and uses it once.
    pub(crate) fn complete(&self, client: TcpStream) -> io::Result<Connection> {
        client.set_read_timeout(Some(self.timeout))?;
        let connection = Connection::of(client, self.accept()?)?;
        exchange(&connection).map(|()| connection)
    }

    fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        let begun = Instant::now();
        while begun.elapsed() < self.timeout {
            for (_, server) in &self.servers {
                match server.accept() {
                    Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
                    accepted => return accepted,
                }
            }
            thread::sleep(POLL_INTERVAL);
        }
        Err(io::Error::new(io::ErrorKind::TimedOut, "no server has it"))
    }
}

/// A request and its reply.
pub(crate) fn exchange(connection: &Connection) -> io::Result<()> {
    pass(&connection.client, &connection.server, 64)?;
    pass(&connection.server, &connection.client, 64)
}

impl Connections {
    /// Makes `count` connections, and starts to use them, with a pause after each exchange.
    pub(crate) fn open(way: Way, count: usize, pause: Duration) -> Self {
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let inside = way.client.clone();
        let open = || (0..count).map(|_| way.connect()).collect::<io::Result<_>>();
        let connections: Vec<Connection> = inside
            .run(open)
            .expect("the client's namespace")
            .unwrap_or_else(|error| panic!("{}: {error}", way.name));
        Self {
            is_stopped,
            thread: thread::spawn(move || {
                let hold = || hold(&way, connections, pause, &stop);
                let report = inside.run(hold).expect("the client's namespace");
                (way, report)
            }),
        }
    }

    /// Uses all connections once more; returns their way, and the result.
    pub(crate) fn close(self) -> (Way, Report) {
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().expect("the connections' end")
    }
}

fn hold(way: &Way, mut busy: Vec<Connection>, pause: Duration, is_stopped: &AtomicBool) -> Report {
    let mut report = Report::default();
    let idle = busy.split_off(busy.len() / 2);
    while !is_stopped.load(Ordering::Relaxed) && report.failures.len() < TOO_MANY {
        busy.retain(|connection| {
            thread::sleep(pause);
            report.note("a busy one", || exchange(connection))
        });
        for _ in 0..NEW {
            let is_made = report.note("a new one", || way.connect().map(drop));
            report.new += usize::from(is_made);
        }
    }
    busy.extend(idle);
    busy.retain(|connection| report.note("an idle one", || exchange(connection)));
    report.kept = busy.len();
    report
}

impl Report {
    /// Tries something; returns whether it succeeded.
    fn note(&mut self, what: &str, attempt: impl FnOnce() -> io::Result<()>) -> bool {
        if self.failures.len() >= TOO_MANY {
            return false;
        }
        let failure = attempt().err().map(|error| format!("{what}: {error}"));
        if let Some(failure) = &failure {
            // At once, so that the output shows which releases were running.
            writeln!(io::stderr(), "failed: {failure}").expect("stderr");
        }
        let is_well = failure.is_none();
        self.failures.extend(failure);
        is_well
    }
}
