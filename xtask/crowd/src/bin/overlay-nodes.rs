//! Light workers for `cargo xtask bench nodes`: they join and watch the managers as agents do, but have no gossip and no
//! data plane. Run `overlay-nodes MANAGER TOKEN FIRST-ADDRESS COUNT` on a host that has all their addresses.
//!
//! When all have heard of the network `probe-N`, it prints N, and how many have lost their manager since the last line.

use std::{
    env,
    io::{self, Write as _},
    net::{Ipv4Addr, SocketAddr},
    sync::Arc,
};

use anyhow::{Context as _, Result, bail};
use futures_util::{FutureExt as _, future::BoxFuture};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use overlay_cluster::{
    client::{self, Client, ClientOptions, Join, Watched},
    manager::jitter,
    pki::{Clock, JoinToken, SecretKey, tls::Tls},
    server::Host,
    underlay::{BoxStream, Listener, Tcp, Underlay},
};
use overlay_model::{Availability, RequestId};
use serde_json::value::RawValue;
use tokio::{
    net::TcpSocket,
    sync::{mpsc, watch},
    task::JoinSet,
};

const PROBE: &str = "\"probe-";

const GOSSIP_PORT: u16 = 7946;

/// TCP from one address.
#[derive(Debug)]
struct Source(Ipv4Addr);

impl Underlay for Source {
    fn connect(&self, to: SocketAddr) -> BoxFuture<'static, io::Result<BoxStream>> {
        let own = SocketAddr::from((self.0, 0));
        async move {
            let socket = TcpSocket::new_v4()?;
            socket.bind(own)?;
            socket.set_nodelay(true)?;
            Ok(Box::new(socket.connect(to).await?) as BoxStream)
        }
        .boxed()
    }

    fn listen(&self, at: SocketAddr) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Tcp.listen(at)
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let arguments: Vec<String> = env::args().skip(1).collect();
    let [manager, token, first, count] = arguments.as_slice() else {
        bail!("usage: overlay-nodes MANAGER TOKEN FIRST-ADDRESS COUNT");
    };
    let manager = manager.parse().context("invalid manager")?;
    let first: Ipv4Addr = first.parse().context("invalid first address")?;
    let count: u32 = count.parse().context("invalid number of nodes")?;
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE)?;
    setrlimit(Resource::RLIMIT_NOFILE, most, most)?;

    let (sender, mut heard) = mpsc::unbounded_channel();
    let mut watchers = JoinSet::new();
    for number in 0..count {
        let address = Ipv4Addr::from_bits(first.to_bits() + number);
        let client = join(manager, token.parse()?, address).await;
        let client = client.with_context(|| format!("could not join {address}"))?;
        watchers.spawn(listen(client, sender.clone()));
    }
    for probe in 0.. {
        let mut returned = 0;
        for _ in 0..count {
            returned += u32::from(heard.recv().await.context("no node is left")?);
        }
        writeln!(io::stdout(), "{probe} {returned}")?;
    }
    Ok(())
}

async fn join(manager: SocketAddr, token: JoinToken, address: Ipv4Addr) -> Result<Client> {
    let options = ClientOptions {
        underlay: Arc::new(Source(address)),
        ..ClientOptions::tcp(jitter())
    };
    let join = Join {
        id: RequestId::from_random(address.to_bits().into()),
        token,
        key: SecretKey::generate()?,
        host: Host {
            hostname: format!("light-{}", address.to_bits()),
            data_path: address.into(),
            gossip: (address, GOSSIP_PORT).into(),
            control: (address, manager.port()).into(),
            availability: Availability::Active,
            is_translated: false,
        },
    };
    let new = client::join(join, vec![manager], Clock::system(), options.clone()).await?;
    let (_, tls) = watch::channel(Arc::new(Tls::new(new.credentials, Clock::system())?));
    Ok(Client::new(tls, new.managers, options))
}

/// Sends for each probe whether this node has lost its manager since the one before.
async fn listen(client: Client, heard: mpsc::UnboundedSender<bool>) {
    let mut watch = client.watch::<Box<RawValue>>(None);
    let (mut next, mut was_lost) = (0_u32, false);
    loop {
        match watch.next().await {
            Watched::Lost { .. } => was_lost = true,
            Watched::Change(it) if it.change.get().contains(&format!("{PROBE}{next}\"")) => {
                if heard.send(was_lost).is_err() {
                    return;
                }
                (next, was_lost) = (next + 1, false);
            }
            Watched::Connected { .. } | Watched::Change(_) => {}
        }
    }
}
