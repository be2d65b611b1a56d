//! A UDP server that answers with the beginning of the request and its own name.

use std::{
    net::{Ipv6Addr, SocketAddr, UdpSocket},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context as _, Result};
use parking_lot::Mutex;

use crate::Namespace;

/// How often it checks whether to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Bytes of a request that its reply begins with.
const NUMBER: usize = 4;

/// Answers on both families until it is dropped.
#[derive(Debug)]
pub struct UdpServer {
    stop: Arc<AtomicBool>,
    clients: Arc<Mutex<Vec<SocketAddr>>>,
    answering: Option<JoinHandle<()>>,
}

impl UdpServer {
    pub fn start(namespace: &Namespace, port: u16, name: &str) -> Result<Self> {
        Self::start_at(namespace, (Ipv6Addr::UNSPECIFIED, port).into(), name)
    }

    /// The same at one address, which its answers then have.
    pub fn start_at(namespace: &Namespace, address: SocketAddr, name: &str) -> Result<Self> {
        let socket = namespace.udp(address, POLL_INTERVAL);
        let socket = socket.with_context(|| format!("listening on UDP at {address}"))?;
        let stop = Arc::new(AtomicBool::new(false));
        let clients = Arc::new(Mutex::new(Vec::new()));
        let answering = thread::spawn({
            let (stop, clients, name) = (Arc::clone(&stop), Arc::clone(&clients), name.to_owned());
            move || answer(&socket, &name, &stop, &clients)
        });
        Ok(Self {
            stop,
            clients,
            answering: Some(answering),
        })
    }

    /// The sources of all datagrams so far, in their order.
    pub fn clients(&self) -> Vec<SocketAddr> {
        self.clients.lock().clone()
    }
}

impl Drop for UdpServer {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        drop(self.answering.take().map(JoinHandle::join));
    }
}

fn answer(socket: &UdpSocket, name: &str, stop: &AtomicBool, clients: &Mutex<Vec<SocketAddr>>) {
    let mut datagram = [0; 2048];
    while !stop.load(Ordering::SeqCst) {
        // An error is the timeout, or an ICMP error about an earlier reply.
        if let Ok((length, from)) = socket.recv_from(&mut datagram) {
            let number = &datagram[..length.min(NUMBER)];
            let from_client = SocketAddr::new(from.ip().to_canonical(), from.port());
            clients.lock().push(from_client);
            // The client may have gone meanwhile.
            drop(socket.send_to(&[number, name.as_bytes()].concat(), from));
        }
    }
}
