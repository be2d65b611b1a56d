//! A switch with two ports that adds a priority tag (IEEE 802.1Q, VLAN 0) to each frame in one direction.

use std::{
    os::fd::{AsRawFd as _, OwnedFd},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
};

use anyhow::{Context as _, Result};
use nix::{
    errno::Errno,
    ifaddrs::getifaddrs,
    sys::{
        socket::{
            AddressFamily, LinkAddr, MsgFlags, SockFlag, SockProtocol, SockType, bind, recvfrom,
            send, setsockopt, socket, sockopt::ReceiveTimeout,
        },
        time::TimeVal,
    },
};

use crate::Namespace;

/// Between the two Ethernet addresses and the type of a frame.
const TAG_AT: usize = 12;

/// Priority 5 and VLAN 0.
const TAG: [u8; 4] = [0x81, 0x00, 0xa0, 0x00];

/// `PACKET_OUTGOING`: a frame that this namespace sends itself.
const OUTGOING: u8 = 4;

/// How often it looks whether to stop.
const POLL_INTERVAL: TimeVal = TimeVal::new(0, 50_000);

/// Works until it is dropped.
pub(super) struct Tagger {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl Tagger {
    /// Forwards frames between two devices of `namespace`. Those that `from` receives get the tag.
    pub(super) fn start(namespace: &Namespace, from: &str, to: &str) -> Result<Self> {
        let ports = namespace.run(|| Ok::<_, anyhow::Error>([port(from)?, port(to)?]))??;
        let ports = Arc::new(ports);
        let stop = Arc::new(AtomicBool::new(false));
        let forwarder = |from: usize, tag: &'static [u8]| {
            let (ports, stop) = (Arc::clone(&ports), Arc::clone(&stop));
            thread::spawn(move || {
                while !stop.load(Ordering::SeqCst) {
                    forward(&ports[from], &ports[1 - from], tag);
                }
            })
        };
        Ok(Self {
            threads: vec![forwarder(0, &TAG), forwarder(1, &[])],
            stop,
        })
    }
}

impl Drop for Tagger {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::SeqCst);
        for thread in self.threads.drain(..) {
            drop(thread.join());
        }
    }
}

/// A socket for all frames of a device.
fn port(device: &str) -> Result<OwnedFd> {
    let socket = socket(
        AddressFamily::Packet,
        SockType::Raw,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::EthAll,
    )?;
    setsockopt(&socket, ReceiveTimeout, &POLL_INTERVAL)?;
    let mut all = getifaddrs()?.filter(|entry| entry.interface_name == device);
    let address = all.find_map(|entry| entry.address?.as_link_addr().copied());
    bind(socket.as_raw_fd(), &address.context("no such device")?)?;
    Ok(socket)
}

/// Forwards the next frame that comes from outside.
fn forward(from: &OwnedFd, to: &OwnedFd, tag: &[u8]) {
    let mut frame = vec![0; 2048];
    let Ok((length, Some(sender))) = recvfrom::<LinkAddr>(from.as_raw_fd(), &mut frame) else {
        return;
    };
    if length <= TAG_AT || sender.pkttype() == OUTGOING {
        return;
    }
    frame.truncate(length);
    frame.splice(TAG_AT..TAG_AT, tag.iter().copied());
    if let Err(error) = send(to.as_raw_fd(), &frame, MsgFlags::empty()) {
        assert_eq!(error, Errno::ENETDOWN, "a frame is lost");
    }
}
