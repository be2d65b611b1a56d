//! The tables of nftables, and notifications of changes to them and to the sysctls for forwarding.

use std::{io, time::Duration};

use netlink_packet_core::{parse_i32, parse_u32_be};
use netlink_sys::{
    AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket,
    protocols::{NETLINK_NETFILTER, NETLINK_ROUTE},
};
use nix::libc;
use tokio::time::{Instant, timeout_at};

use super::{
    Error, Socket,
    error::Failure,
    message::{Encoded, Messages, find, text},
};

/// The multicast group for changes of nftables.
const NFNLGRP_NFTABLES: u32 = 7;

/// Length of `struct nfgenmsg`, and of `struct netconfmsg`.
const HEADER: usize = 4;

/// The attribute with the table's name in messages about tables, chains and rules.
const NFTA_TABLE: u16 = 1;
const NFTA_RULE_CHAIN: u16 = 2;

/// Negative for the settings `all` and `default`.
const NETCONFA_IFINDEX: u16 = 1;

const NFTA_GEN_ID: u16 = 1;

/// A number that changes with each transaction of nftables in the calling thread's network namespace.
pub fn ruleset_generation() -> Option<u32> {
    let request = Encoded {
        kind: u16::try_from(libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_GETGEN).ok()?,
        header: [0; HEADER],
        attributes: Vec::new(),
    };
    let read = |answer: &[u8]| parse_u32_be(find(answer, HEADER, NFTA_GEN_ID)?.unwrap_or_default());
    Socket::open_for(NETLINK_NETFILTER)
        .ok()?
        .find(request, 0, read)
        .ok()?
}

/// The tables of nftables in the calling thread's network namespace, as `nft` names them: `ip nat`.
pub fn table_names() -> Result<Vec<String>, Error> {
    let request = Encoded {
        kind: (libc::NFNL_SUBSYS_NFTABLES << 8 | libc::NFT_MSG_GETTABLE) as u16,
        header: [0; HEADER],
        attributes: Vec::new(),
    };
    let read = |answer: &[u8]| {
        let family = match answer.first().copied().map(i32::from) {
            Some(libc::NFPROTO_IPV4) => "ip",
            Some(libc::NFPROTO_IPV6) => "ip6",
            Some(libc::NFPROTO_ARP) => "arp",
            Some(libc::NFPROTO_BRIDGE) => "bridge",
            Some(libc::NFPROTO_NETDEV) => "netdev",
            _ => "inet",
        };
        let name = find(answer, HEADER, NFTA_TABLE)?.unwrap_or_default();
        Ok(Some(format!("{family} {}", text(name))))
    };
    let listed = Socket::open_for(NETLINK_NETFILTER).and_then(|mut it| it.dump(&request, read));
    listed.map_err(|failure| failure.during("list", "the nftables tables"))
}

/// Reports what may change the forwarding in one namespace, by whatever program.
pub struct FirewallWatcher {
    rules: TokioSocket,
    sysctls: TokioSocket,
    table: String,
}

impl FirewallWatcher {
    /// Watches the calling thread's network namespace. Of the tables with this name, only deletions count.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open(table: &str) -> Result<Self, Error> {
        let settings = [libc::RTNLGRP_IPV4_NETCONF, libc::RTNLGRP_IPV6_NETCONF];
        Ok(Self {
            rules: subscribe(NETLINK_NETFILTER, &[NFNLGRP_NFTABLES]).map_err(failed)?,
            sysctls: subscribe(NETLINK_ROUTE, &settings).map_err(failed)?,
            table: table.to_owned(),
        })
    }

    /// Waits for a change, and for `more` that follow it.
    pub async fn changed(&mut self, more: Duration) -> Result<(), Error> {
        self.next().await?;
        let end = Instant::now() + more;
        while Instant::now() < end
            && let Ok(change) = timeout_at(end, self.next()).await
        {
            change?;
        }
        Ok(())
    }

    async fn next(&mut self) -> Result<(), Error> {
        loop {
            let received = tokio::select! {
                received = self.rules.recv_from_full() => received,
                received = self.sysctls.recv_from_full() => received,
            };
            match received {
                Ok((datagram, _kernel)) => {
                    let mut messages = Messages::new(&datagram).flatten();
                    if messages.any(|it| self.counts(it.header.message_type, it.payload)) {
                        return Ok(());
                    }
                }
                // Notifications were lost.
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => return Ok(()),
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(error.into())),
            }
        }
    }

    fn counts(&self, kind: u16, message: &[u8]) -> bool {
        let value = |kind| {
            find(message, HEADER, kind)
                .ok()
                .flatten()
                .unwrap_or_default()
        };
        if kind == libc::RTM_NEWNETCONF {
            return parse_i32(value(NETCONFA_IFINDEX)).is_ok_and(i32::is_negative);
        }
        let table = text(value(NFTA_TABLE));
        match i32::from(kind) ^ libc::NFNL_SUBSYS_NFTABLES << 8 {
            libc::NFT_MSG_DELTABLE | libc::NFT_MSG_DELCHAIN => true,
            kind if table == self.table => kind == libc::NFT_MSG_DELRULE,
            libc::NFT_MSG_NEWCHAIN => true,
            kind @ (libc::NFT_MSG_NEWRULE | libc::NFT_MSG_DELRULE) => {
                let chain = text(value(NFTA_RULE_CHAIN)).to_lowercase();
                chain.contains("forward")
                    || table == "filter" && chain.starts_with("docker-")
                    || table == "nat" && chain == "postrouting" && kind == libc::NFT_MSG_DELRULE
            }
            _ => false,
        }
    }
}

fn subscribe(protocol: isize, groups: &[u32]) -> Result<TokioSocket, Failure> {
    let mut watcher = TokioSocket::new(protocol)?;
    let socket = watcher.socket_mut();
    socket.connect(&SocketAddr::new(0, 0))?;
    for group in groups {
        socket.add_membership(*group)?;
    }
    Ok(watcher)
}

fn failed(failure: Failure) -> Error {
    failure.during("watch", "the nftables rules")
}
