//! A client of the DNS server at the address that Docker gives to containers.

use std::{
    io::{Read as _, Write as _},
    net::{IpAddr, Ipv4Addr, SocketAddr},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};

use crate::{Namespace, interrupt, process, traffic::any};

const SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(127, 0, 0, 11)), 53);

/// How long a reply may take on a busy machine.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Queries 127.0.0.11 for the IPv4 address of a name without dots; returns the reply and its sender.
pub fn query(from: &Namespace, name: &str, is_tcp: bool) -> Result<(Vec<u8>, SocketAddr)> {
    query_at(from, SERVER, name, is_tcp)
}

/// The same at another server.
pub fn query_at(
    from: &Namespace,
    server: SocketAddr,
    name: &str,
    is_tcp: bool,
) -> Result<(Vec<u8>, SocketAddr)> {
    // RFC 1035, 4.1: identifier 7, recursion desired, one question, for an address.
    let mut query = vec![0, 7, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    query.push(u8::try_from(name.len())?);
    query.extend(name.as_bytes());
    query.extend([0, 0, 1, 0, 1]);
    if !is_tcp {
        let socket = from.udp(any(server.ip(), 0), TIMEOUT)?;
        socket.send_to(&query, server)?;
        let mut answer = vec![0; 512];
        let (length, from) = socket.recv_from(&mut answer).context("the answer")?;
        answer.truncate(length);
        return Ok((answer, from));
    }
    let mut stream = from.connect(server, TIMEOUT)?;
    stream.write_all(&u16::try_from(query.len())?.to_be_bytes())?;
    stream.write_all(&query)?;
    let mut length = [0; 2];
    stream.read_exact(&mut length).context("the answer")?;
    let mut answer = vec![0; u16::from_be_bytes(length).into()];
    stream.read_exact(&mut answer)?;
    Ok((answer, stream.peer_addr()?))
}

/// Rules by which a container talks only to itself, as one with a VPN that is down.
pub const KILL_SWITCH: &str = "table inet own { \
    chain out { type filter hook output priority 0; policy drop; oifname lo accept; }; \
    chain in { type filter hook input priority 0; policy drop; iifname lo accept; }; }";

/// Gives a container the rules of [`KILL_SWITCH`].
pub fn shut_in(container: &Namespace) -> Result<()> {
    process::feed(container.command("nft").args(["-f", "-"]), KILL_SWITCH).map(drop)
}

/// Waits until 127.0.0.11 answers with this address for a name, over UDP and TCP.
pub fn await_address(from: &Namespace, name: &str, address: Ipv4Addr) -> Result<()> {
    let is_answered = |is_tcp| {
        let answered = query(from, name, is_tcp);
        answered.is_ok_and(|(reply, sender)| sender == SERVER && reply.ends_with(&address.octets()))
    };
    let is_found = interrupt::wait_until(4 * TIMEOUT, || is_answered(false))?;
    ensure!(
        is_found && is_answered(true),
        "{} does not find {name}",
        from.name()
    );
    Ok(())
}
