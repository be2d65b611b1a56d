//! The parties that are no containers: the hosts' own processes, and the machine outside. They do what `probe.py` does.

use std::{
    collections::BTreeSet,
    fs::File,
    io::Write as _,
    net::{Ipv4Addr, SocketAddrV4},
    path::Path,
    time::Duration,
};

use anyhow::Result;
use overlay_tests::Namespace;
use socket2::SockRef;

use super::{
    background::Background,
    cast::{Member, PORT},
    record::{MARK, now},
};

const TICK: Duration = Duration::from_millis(40);

/// The targets are spread over so many ticks.
const SLICES: usize = 5;

/// After so many ticks, a kind of probe is noted again.
const SECOND: usize = 25;

pub(super) fn start(
    namespace: &Namespace,
    member: Member,
    targets: Vec<SocketAddrV4>,
    log: &Path,
) -> Result<Background> {
    let open = |port| -> Result<_> {
        let socket = namespace.udp((Ipv4Addr::UNSPECIFIED, port), TICK)?;
        socket.set_nonblocking(true)?;
        SockRef::from(&socket).set_recv_buffer_size(1 << 22)?;
        Ok(socket)
    };
    let receiver = open(PORT)?;
    // Their connections lead to different tasks of a service.
    let senders = (0..4).map(|_| open(0)).collect::<Result<Vec<_>>>()?;
    let mut log = File::options().append(true).open(log)?;
    let (mut tick, mut noted) = (0, BTreeSet::new());
    Ok(Background::repeat(TICK, move || {
        tick += 1;
        if tick % SECOND == 0 {
            noted.clear();
        }
        let sender = &senders[tick / SLICES % senders.len()];
        let share = targets.iter().skip(tick % SLICES);
        for target in share.step_by(SLICES) {
            let probe = format!("{MARK}{member:?} {:.3} route {}", now(), target.ip());
            // The address may be unused, or have no route.
            drop(sender.send_to(probe.as_bytes(), target));
        }
        let mut datagram = [0; 200];
        while let Ok(length) = receiver.recv(&mut datagram) {
            let probe = String::from_utf8_lossy(&datagram[..length]);
            let mut kind: Vec<&str> = probe.split(' ').collect();
            kind.remove(2);
            if noted.insert(kind.concat()) {
                let line = format!("{member:?} {:.3} own {}\n", now(), probe.trim_end());
                log.write_all(line.as_bytes()).expect("the log");
            }
        }
    }))
}
