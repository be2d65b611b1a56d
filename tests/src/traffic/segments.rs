//! Counts the packets into which TCP splits writes of 128 KiB.

use std::{
    io::{Read as _, Write as _},
    net::IpAddr,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use nix::sys::socket::{setsockopt, sockopt};
use socket2::SockRef;

use crate::Namespace;

const WRITE: usize = 128 << 10;
const TIMEOUT: Duration = Duration::from_secs(30);

/// The fewest packets that one of several writes has taken at the sender's `eth0`, once the windows are open.
pub fn packets_for_a_write(from: &Namespace, to: &Namespace, address: IpAddr) -> Result<u64> {
    // TCP makes smaller packets on a slow machine.
    from.sysctl("net.ipv4.tcp_min_tso_segs", "64")?;
    from.sysctl("net.ipv4.tcp_slow_start_after_idle", "0")?;
    from.sysctl("net.ipv4.tcp_wmem", "4096 1048576 4194304")?;
    to.sysctl("net.ipv4.tcp_rmem", "4096 4194304 4194304")?;
    let listener = to.listen((address, 0))?;
    let mut client = from.connect(listener.local_addr()?, TIMEOUT)?;
    let (mut server, _) = listener.accept()?;
    setsockopt(&client, sockopt::TcpCongestion, &"reno".into())?;
    server.set_read_timeout(Some(TIMEOUT))?;
    let (mut data, mut fewest) = (vec![0; WRITE], u64::MAX);
    let rest = WRITE % SockRef::from(&client).tcp_mss()? as usize;
    for _ in 0..100 {
        let before = sent(from)?;
        // In a stream, Nagle's rule holds the last, short segment back whenever an acknowledgement is late. This always does.
        SockRef::from(&client).set_tcp_cork(true)?;
        client.write_all(&data)?;
        server.read_exact(&mut data[rest..])?;
        SockRef::from(&client).set_tcp_cork(false)?;
        server.read_exact(&mut data[..rest])?;
        fewest = fewest.min(sent(from)? - before);
    }
    ensure!(fewest > 0, "eth0 has counted no packet");
    Ok(fewest)
}

fn sent(namespace: &Namespace) -> Result<u64> {
    let table = namespace.run(|| std::fs::read_to_string("/proc/thread-self/net/dev"))??;
    let (_, counters) = table.split_once("eth0:").context("no eth0")?;
    Ok(counters
        .split_whitespace()
        .nth(9)
        .context("no counter")?
        .parse()?)
}
