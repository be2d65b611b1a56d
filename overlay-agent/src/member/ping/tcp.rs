//! Asks a host's kernel through the gossip's TCP port. It accepts the connection if the agent hangs, and resets it if the
//! agent has stopped.

use std::{
    io,
    mem::MaybeUninit,
    net::{IpAddr, SocketAddr},
    time::Duration,
};

use nix::{
    libc,
    sys::socket::{setsockopt, sockopt},
};
use socket2::{Domain, SockRef, Socket, Type};
use tokio::{net::TcpStream, time::timeout};
use tracing::debug;

/// The kernel would repeat the SYN after a second. The next probes have done that by then.
const TIMEOUT: Duration = Duration::from_millis(950);

/// Whether the host answers a SYN.
pub(super) async fn is_answered(own: IpAddr, to: SocketAddr) -> bool {
    match timeout(TIMEOUT, connect(own, to)).await {
        Ok(Ok(())) => true,
        Ok(Err(error)) => {
            debug!(%error, address = %to, "could not reach the host");
            false
        }
        Err(_elapsed) => false,
    }
}

/// A reset is a success, too.
async fn connect(own: IpAddr, to: SocketAddr) -> io::Result<()> {
    let socket = open(own, to)?;
    if let Err(error) = socket.connect(&to.into())
        && error.raw_os_error() != Some(libc::EINPROGRESS)
    {
        return Err(error);
    }
    let stream = TcpStream::from_std(socket.into())?;
    stream.writable().await?;
    match stream.take_error()? {
        None => Ok(()),
        Some(error) if error.kind() == io::ErrorKind::ConnectionRefused && !has_icmp(&stream) => {
            Ok(())
        }
        Some(error) => Err(error),
    }
}

fn open(own: IpAddr, to: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(to), Type::STREAM.nonblocking(), None)?;
    // The kernel delays the handshake's ACK, and sends a reset in its place. Complete connections would fill the backlog of
    // an agent that hangs, and its host would stop answering.
    socket.set_tcp_quickack(false)?;
    socket.set_linger(Some(Duration::ZERO))?;
    if to.is_ipv4() {
        setsockopt(&socket, sockopt::Ipv4RecvErr, &true)?;
    } else {
        setsockopt(&socket, sockopt::Ipv6RecvErr, &true)?;
    }
    // Firewalls know the node by this address. Behind NAT, the host does not have it.
    if let Err(error) = socket.bind(&SocketAddr::new(own, 0).into()) {
        debug!(%error, address = %own, "could not bind the probe to the node's address");
    }
    Ok(socket)
}

/// Whether an ICMP error has ended the attempt. A firewall's "port unreachable" gives the same error number as a reset.
fn has_icmp(stream: &TcpStream) -> bool {
    let mut quote = [MaybeUninit::uninit()];
    let queued = SockRef::from(stream).recv_with_flags(&mut quote, libc::MSG_ERRQUEUE);
    queued.is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_host_answers_while_its_agent_accepts_nothing_and_after_its_end() {
        const BACKLOG: i32 = 8;
        let own = IpAddr::from([127, 0, 0, 1]);
        let listener = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
        listener.bind(&SocketAddr::new(own, 0).into()).unwrap();
        listener.listen(BACKLOG).unwrap();
        let to = listener.local_addr().unwrap().as_socket().unwrap();

        for probe in 0..4 * BACKLOG {
            assert!(is_answered(own, to).await, "probe {probe}");
        }
        drop(listener);
        assert!(is_answered(own, to).await);
    }
}
