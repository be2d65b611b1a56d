//! Resets the lanes that have expired, and logs the pauses of lanes. The programs do all else by themselves.
//!
//! Input: time. Output: resets.

use std::{
    collections::BTreeSet,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use anyhow::Result;
use nix::libc::IPPROTO_RAW;
use overlay_datapath::bpf::{self, AbandonedLane};
use overlay_model::chain;
use socket2::{Domain, Socket, Type};
use tokio::{task, time::sleep};
use tracing::{debug, info};

use crate::{shared::Shared, supervisor::TaskError};

const INTERVAL: Duration = Duration::from_secs(5);

/// What the last round has found.
#[derive(Default)]
struct Known {
    /// The lanes and offers of all time, unless a lane was still live.
    settled: Option<u64>,
    abandoned: BTreeSet<AbandonedLane>,
    paused: BTreeSet<IpAddr>,
}

pub(super) async fn tidy(shared: Arc<Shared>) -> Result<(), TaskError> {
    let mut known = Known::default();
    loop {
        let shared = Arc::clone(&shared);
        let round = task::spawn_blocking(move || {
            if let Err(error) = known.round(&shared) {
                debug!(
                    error = chain(&*error),
                    "could not reset the abandoned lanes"
                );
            }
            known
        });
        known = round.await.map_err(|_panic| TaskError::Panicked)?;
        sleep(INTERVAL).await;
    }
}

impl Known {
    fn round(&mut self, shared: &Shared) -> Result<()> {
        let peers = shared.summary().peer_ids.clone();
        let histories = bpf::lane_histories(&shared.pins, &peers)?;
        let pauses = histories
            .iter()
            .filter_map(|(peer, it)| Some((*peer, it.pause?)));
        for (peer, pause) in pauses
            .clone()
            .filter(|(peer, _)| !self.paused.contains(peer))
        {
            info!(%peer, pause_s = pause.as_secs(), "lanes to a node have stalled; new connections stay in VXLAN for a while");
        }
        self.paused = pauses.map(|(peer, _)| peer).collect();

        let begun = histories.values().map(|it| it.offers + it.lanes).sum();
        if self.settled == Some(begun) {
            return Ok(());
        }
        let lanes = bpf::lanes(&shared.pins)?;
        let this = shared.desired().this;
        for lane in lanes.abandoned.difference(&self.abandoned) {
            if let Err(error) = send(&lane.reset(this), lane.peer) {
                debug!(%error, peer = %lane.peer, "could not reset an abandoned lane");
            }
        }
        self.settled = lanes.open.is_empty().then_some(begun);
        self.abandoned = lanes.abandoned;
        Ok(())
    }
}

fn send(packet: &[u8], peer: IpAddr) -> io::Result<()> {
    let peer = SocketAddr::new(peer, 0);
    let socket = Socket::new(
        Domain::for_address(peer),
        Type::RAW.nonblocking(),
        Some(IPPROTO_RAW.into()),
    )?;
    socket.send_to(packet, &peer.into()).map(drop)
}
