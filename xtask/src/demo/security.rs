//! A network policy, and an encrypted network.

use std::{fs::File, io::Read as _, net::Ipv4Addr};

use anyhow::{Context as _, Result};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use overlay_tests::{
    Container, esp, interrupt,
    swarm::{AGREED, await_reply},
    traffic::{Outcome, sockets::TIMEOUT},
};

use super::{
    checks::Checks,
    cluster::{BLUE, Cluster},
    service::{self, Web},
};

/// Requests of each client under the policy.
const REQUESTS: u32 = 100;

const ENCRYPTED: &str = "encrypted";
const MESSAGE: &[u8] = b"not for the eyes of the switch";
const MESSAGE_PORT: u16 = 7001;

pub(super) fn show(cluster: &Cluster, web: &Web, checks: &mut Checks) -> Result<()> {
    policy(cluster, web, checks)?;
    if !esp::is_supported(&cluster.swarm.session().namespace("esp")?) {
        println!("  - Encryption is not shown, because this kernel has no IPsec (ESP)");
        return Ok(());
    }
    encryption(cluster, checks)
}

fn policy(cluster: &Cluster, web: &Web, checks: &mut Checks) -> Result<()> {
    let (manager, allowed, other) = (&cluster.hosts()[0], &cluster.blue[0], &cluster.blue[1]);
    let rule = format!("{}:80", allowed.name());
    manager.overlay(&["service", "update", "--allow-from", &rule, service::NAME])?;
    let refusals = || {
        let record = web.asked_by(other).request_many(REQUESTS)?;
        let refused = record
            .failures()
            .filter(|it| it.outcome == Outcome::Refused);
        anyhow::Ok(refused.count())
    };
    // The hosts get the policy one after the other.
    interrupt::wait_until(AGREED, || {
        refusals().is_ok_and(|it| it == REQUESTS as usize)
    })?;
    let refused = refusals()?;
    let record = web.asked_by(allowed).request_many(REQUESTS)?;
    let answered = record.attempts().len() - record.failures().count();
    checks.check(
        [answered, refused] == [REQUESTS as usize; 2],
        &format!(
            "Network policy `allow-from {rule}` on {}: {} gets {answered} answers, {} gets {refused} refusals",
            service::NAME,
            allowed.name(),
            other.name()
        ),
    );
    Ok(())
}

fn encryption(cluster: &Cluster, checks: &mut Checks) -> Result<()> {
    let swarm = &cluster.swarm;
    swarm.network(ENCRYPTED, &["--opt=encrypted"])?;
    let (near, _) = swarm.guest(0, ENCRYPTED, "encrypted-a")?;
    let (far, attached) = swarm.guest(1, ENCRYPTED, "encrypted-b")?;
    let address = attached.need_v4()?;
    await_reply(&near, address.into(), AGREED)?;
    let (from, to) = (&cluster.blue[0], &cluster.blue[1]);
    checks.check(
        is_readable(cluster, &from.container, &to.container, to.v4)?
            && !is_readable(cluster, &near, &far, address)?,
        &format!(
            "Encryption: the switch between the hosts can read a message on {BLUE}, but not on an encrypted network"
        ),
    );
    Ok(())
}

/// Delivers [`MESSAGE`], and says whether any frame at the switch contains it.
fn is_readable(
    cluster: &Cluster,
    from: &Container,
    to: &Container,
    address: Ipv4Addr,
) -> Result<bool> {
    let server = to.namespace().udp((address, MESSAGE_PORT), TIMEOUT)?;
    let client = from.namespace().udp((Ipv4Addr::UNSPECIFIED, 0), TIMEOUT)?;
    let flags = SockFlag::SOCK_NONBLOCK | SockFlag::SOCK_CLOEXEC;
    let open = || {
        socket(
            AddressFamily::Packet,
            SockType::Raw,
            flags,
            SockProtocol::EthAll,
        )
    };
    let tap = cluster.swarm.underlay().switch()?.run(open)?;
    let mut tap = File::from(tap.context("could not capture packets at the switch")?);
    client.send_to(MESSAGE, (address, MESSAGE_PORT))?;
    let mut frame = [0; 2048];
    server
        .recv(&mut frame)
        .with_context(|| format!("{} did not receive the message", to.name()))?;
    while let Ok(length) = tap.read(&mut frame) {
        if frame[..length]
            .windows(MESSAGE.len())
            .any(|it| it == MESSAGE)
        {
            return Ok(true);
        }
    }
    Ok(false)
}
