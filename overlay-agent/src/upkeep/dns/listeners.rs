//! The server's sockets at its own addresses: in its namespace, or else on the host.

use std::{
    collections::BTreeMap,
    future::pending,
    io,
    net::{IpAddr, SocketAddr, TcpListener, UdpSocket},
    sync::Arc,
    time::Duration,
};

use futures_util::future::join_all;
use nix::sys::socket::{setsockopt, sockopt};
use overlay_dns::{Sockets, set_receive_buffer};
use overlay_kernel::netlink::Namespace;
use overlay_model::{NamespaceId, chain};
use tokio::time::sleep;
use tracing::{info, warn};

use crate::{
    host_network::{
        DNS_ADDRESSES, DNS_PORT, create_dns_namespace,
        dns_server::{Inherited, Place},
    },
    shared::{Listener, Names, Shared},
};

const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// Holds a burst of some ten thousand queries.
const RECEIVE_BUFFER: usize = 8 << 20;

/// Holds replies on their way into containers.
const SEND_BUFFER: usize = 2 << 20;

/// The server answers at some sockets while this lives. It also keeps them if the agent ends, because it does not hear of that.
pub(super) struct Served<'a> {
    names: &'a Names,
    place: Place,
}

impl<'a> Served<'a> {
    pub(super) fn new(
        names: &'a Names,
        sockets: Sockets,
        container: Option<NamespaceId>,
    ) -> io::Result<Self> {
        let place = place_of(&sockets)?;
        let listener = Arc::new(Listener { sockets, container });
        names.listeners.lock().insert(place, listener);
        names.changed.notify_one();
        Ok(Self { names, place })
    }
}

impl Drop for Served<'_> {
    fn drop(&mut self) {
        self.names.listeners.lock().remove(&self.place);
        self.names.changed.notify_one();
    }
}

fn place_of((udp, _): &Sockets) -> io::Result<Place> {
    let (cookie, address) = (Namespace::cookie_of(udp)?, udp.local_addr()?);
    Ok(Place { cookie, address })
}

/// Creates the server's namespace with its sockets, so that queries wait from the moment at which they can arrive.
pub(super) fn create_namespace(
    addresses: &[IpAddr],
    inherited: &mut Inherited,
) -> anyhow::Result<()> {
    let namespace = create_dns_namespace()?;
    for address in addresses {
        let sockets = bind(Some(&namespace), SocketAddr::new(*address, DNS_PORT))?;
        inherited.sockets.insert(place_of(&sockets)?, sockets);
    }
    inherited.namespace = Some(namespace);
    Ok(())
}

/// Takes its sockets out of `inherited` at once. The future never ends.
pub(super) fn keep<'a>(
    shared: &'a Shared,
    inherited: &mut BTreeMap<Place, Sockets>,
) -> impl Future<Output = Vec<()>> + use<'a> {
    let keep_at = |ip| {
        let address = SocketAddr::new(ip, shared.settings.dns.port);
        let namespace = shared.dns_namespace.as_deref();
        let namespace = namespace.filter(|_| DNS_ADDRESSES.contains(&ip));
        let cookie = namespace.map_or_else(|| Namespace::current()?.cookie(), Namespace::cookie);
        let sockets = cookie.ok();
        let sockets = sockets.and_then(|cookie| inherited.remove(&Place { cookie, address }));
        async move {
            let names = &shared.names;
            let report = |error| drop(names.errors.lock().insert(ip, error));
            let usual = listen(names, namespace, address, sockets, report);
            if namespace.is_some() {
                tokio::join!(usual, while_cut_off(names, address));
            } else {
                usual.await;
            }
        }
    };
    join_all(super::addresses(shared).into_iter().map(keep_at))
}

/// A socket on the host keeps dockerd from publishing port 53, so it only has one while containers cannot reach the server's
/// namespace.
async fn while_cut_off(names: &Names, address: SocketAddr) {
    let mut is_cut_off = names.is_cut_off.subscribe();
    while is_cut_off.wait_for(|it| *it).await.is_ok() {
        tokio::select! {
            () = listen(names, None, address, None, drop) => {}
            _ = is_cut_off.changed() => {}
        }
    }
}

/// Tries to bind sockets until that succeeds, and then keeps them. Never ends.
async fn listen(
    names: &Names,
    namespace: Option<&Namespace>,
    address: SocketAddr,
    mut inherited: Option<Sockets>,
    report: impl Fn(Option<String>),
) {
    let mut reported = None;
    loop {
        let sockets = inherited
            .take()
            .map_or_else(|| bind(namespace, address), Ok);
        match sockets.and_then(|sockets| Served::new(names, sockets, None)) {
            Ok(_served) => {
                report(None);
                info!(%address, "DNS server listening");
                return pending().await;
            }
            Err(error) => {
                let reason = Some(reason(address, &error));
                if reported != reason {
                    warn!(reason, "could not listen for DNS queries; retrying");
                    report(reason.clone());
                    reported = reason;
                }
            }
        }
        sleep(RETRY_INTERVAL).await;
    }
}

/// Without a namespace, it binds them on the host.
fn bind(namespace: Option<&Namespace>, address: SocketAddr) -> io::Result<Sockets> {
    let bind = || {
        let udp = UdpSocket::bind(address)?;
        set_receive_buffer(&udp, RECEIVE_BUFFER)?;
        let forced = setsockopt(&udp, sockopt::SndBufForce, &SEND_BUFFER);
        forced.or_else(|_forbidden| setsockopt(&udp, sockopt::SndBuf, &SEND_BUFFER))?;
        Ok((udp, TcpListener::bind(address)?))
    };
    match namespace {
        Some(namespace) => namespace.run(bind).map_err(io::Error::other)?,
        None => bind(),
    }
}

/// Why listening failed, and what to do about it.
fn reason(socket_address: SocketAddr, error: &io::Error) -> String {
    let (address, port) = (socket_address.ip(), socket_address.port());
    if error.kind() == io::ErrorKind::AddrNotAvailable {
        return format!(
            "{address} is not assigned to any interface; the default addresses are assigned to the gateway device"
        );
    }
    if error.kind() == io::ErrorKind::AddrInUse {
        return format!(
            "port {port} on {address} is in use by another program, which may be listening on all addresses; run `ss \
             -lntup sport = :{port}` to find it"
        );
    }
    format!("could not listen on {socket_address}: {}", chain(error))
}

#[cfg(test)]
mod tests {
    use tokio::sync::mpsc;

    use super::*;

    #[tokio::test]
    async fn an_address_that_is_taken_is_reported_and_tried_again() {
        // Other tests take free ports of the usual address.
        let holder = UdpSocket::bind("127.0.0.53:0").unwrap();
        let (names, address) = (Names::default(), holder.local_addr().unwrap());
        let (reports, mut reported) = mpsc::unbounded_channel();
        let checks = async {
            let reason: Option<String> = reported.recv().await.unwrap();
            assert!(reason.unwrap().contains("in use"));
            drop(holder);
            assert_eq!(reported.recv().await.unwrap(), None);
            assert_eq!(names.listeners.lock().len(), 1);
        };

        tokio::select! {
            () = listen(&names, None, address, None, |it| reports.send(it).unwrap()) => panic!(),
            () = checks => {}
        }

        assert!(names.listeners.lock().is_empty());
    }

    #[test]
    fn an_address_that_is_not_there_is_named() {
        let address = "192.0.2.53:5300".parse().unwrap();

        let reason = reason(address, &bind(None, address).unwrap_err());

        assert!(reason.contains("not assigned to any interface"), "{reason}");
    }
}
