//! Connections that stay open while rules change, and in which only the server speaks.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, TcpStream},
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use overlay_tests::{Namespace, lanes};

use super::probe::{self, Servers};

/// The time between two bytes of a busy download.
const INTERVAL: Duration = Duration::from_micros(500);

/// The last byte that a server sends.
const END: u8 = b'!';

pub(super) struct Download {
    client: TcpStream,
    server: TcpStream,
    /// Whether the server is silent during the change.
    is_idle: bool,
}

impl Download {
    /// Connects to port 80 of one of the `servers`. With `has_lane`, the server first sends enough to get one.
    pub(super) fn open(
        from: &Namespace,
        to: IpAddr,
        servers: &[&Servers],
        is_idle: bool,
        has_lane: bool,
    ) -> Self {
        let [client, server] = probe::connect(from, (to, 80), servers);
        if has_lane {
            lanes::carry(&server, &client, 2 << 20, || ()).expect("a download");
        }
        server.set_nonblocking(true).expect("an option");
        server.set_nodelay(true).expect("an option");
        Self {
            client,
            server,
            is_idle,
        }
    }

    /// Has the server send its last byte.
    pub(super) fn end(&self) {
        // It may have been reset.
        drop((&self.server).write_all(&[END]));
    }

    /// Whether that byte arrives, without a pause as long as `patience`.
    pub(super) fn is_complete(&self, patience: Duration) -> bool {
        let mut client = &self.client;
        client.set_read_timeout(Some(patience)).expect("an option");
        let mut room = [0; 4096];
        while let Ok(length @ 1..) = client.read(&mut room) {
            if room[length - 1] == END {
                return true;
            }
        }
        false
    }
}

/// The servers of the busy downloads send all the time during `change`.
pub(super) fn during<'a, T>(
    downloads: impl Iterator<Item = &'a Download>,
    change: impl FnOnce() -> T,
) -> T {
    let busy: Vec<&Download> = downloads.filter(|it| !it.is_idle).collect();
    thread::scope(|scope| {
        let (_running, ended) = mpsc::channel::<()>();
        scope.spawn(move || {
            while ended.recv_timeout(INTERVAL) == Err(RecvTimeoutError::Timeout) {
                for download in &busy {
                    drop((&download.server).write(b"x"));
                }
            }
        });
        change()
    })
}
