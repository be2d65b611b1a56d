//! One flow of datagrams that is busy enough to stay in the flow cache.

use std::{
    net::{IpAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use overlay_tests::{Namespace, eventually};

/// A flow has stopped if nothing arrives for this long.
const QUIET: Duration = Duration::from_millis(500);

const PATIENCE: Duration = Duration::from_secs(10);

pub(crate) struct Torrent {
    receiver: UdpSocket,
    is_stopped: Arc<AtomicBool>,
    sender: Option<JoinHandle<()>>,
}

impl Torrent {
    /// Returns when datagrams of `size` bytes arrive.
    pub(crate) fn start(from: &Namespace, to: &Namespace, address: IpAddr, size: usize) -> Self {
        let [sender, receiver] = [from, to].map(|it| it.udp("[::]:0", QUIET).expect("a socket"));
        let to = (address, receiver.local_addr().expect("a port").port());
        let is_stopped = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&is_stopped);
        let send = move || {
            while !stop.load(Ordering::Relaxed) {
                // The tests break its way.
                drop(sender.send_to(&vec![7; size], to));
                thread::sleep(Duration::from_micros(300));
            }
        };
        let torrent = Self {
            receiver,
            is_stopped,
            sender: Some(thread::spawn(send)),
        };
        torrent.expect_flowing("the start");
        torrent
    }

    /// Waits for more datagrams than a socket holds.
    pub(crate) fn expect_flowing(&self, after: &str) {
        let flows = || (0..600).all(|_| self.receiver.recv(&mut [0]).is_ok());
        eventually(PATIENCE, format!("nothing arrives after {after}"), flows);
    }

    pub(crate) fn expect_stopped(&self, after: &str) {
        let is_quiet = || (0..1000).any(|_| self.receiver.recv(&mut [0]).is_err());
        eventually(
            PATIENCE,
            format!("datagrams still arrive after {after}"),
            is_quiet,
        );
    }
}

impl Drop for Torrent {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        drop(self.sender.take().map(JoinHandle::join));
    }
}
