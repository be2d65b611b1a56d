//! Keeps the port of ESP in UDP open, also while no agent runs.
//!
//! The kernel only accepts such packets while some process has the socket. So the agent hands it to a process of its
//! own, which lasts as long as the xfrm states do.

use std::{io, net::IpAddr, time::Duration};

use overlay_datapath::bpf::Features;
use overlay_kernel::xfrm::{self, Monitor, XfrmSocket};
use tokio::time::timeout;
use tracing::info;

use crate::host_network::helper;

/// The subcommand that calls [`hold_esp_port`].
pub const HOLD_ESP_PORT: &str = "hold-esp-port";

/// The first kernel with GRO for ESP in UDP. Earlier ones accept the option, too, so no trial tells them apart.
const GRO_IN_UDP: (u32, u32) = (6, 7);

/// Notifications come in bursts.
const DEBOUNCE: Duration = Duration::from_millis(200);

/// Opens the port unless it is in use. If an IKE daemon has it, that socket serves our states as well.
pub(super) fn open(local: IpAddr, features: &Features) -> io::Result<()> {
    let Some(socket) = xfrm::open_esp_port(local, features.is_at_least(GRO_IN_UDP))? else {
        return Ok(());
    };
    let holder = helper::command(HOLD_ESP_PORT).stdin(socket).spawn()?;
    info!(
        port = xfrm::ESP_PORT,
        pid = holder.id(),
        "opened the port for ESP in UDP"
    );
    Ok(())
}

/// Returns when no xfrm state needs the socket any more, which is this process's standard input.
pub async fn hold_esp_port() -> Result<(), xfrm::Error> {
    let (mut monitor, mut kernel) = (Monitor::open()?, XfrmSocket::open()?);
    while !xfrm::udp_destinations(&mut kernel)?.is_empty() {
        monitor.changed().await?;
        while let Ok(changed) = timeout(DEBOUNCE, monitor.changed()).await {
            changed?;
        }
    }
    Ok(())
}
