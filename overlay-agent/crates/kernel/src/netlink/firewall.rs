//! Notifications of changes to nftables.

use std::{io, time::Duration};

use netlink_sys::{
    AsyncSocket, AsyncSocketExt, SocketAddr, TokioSocket, protocols::NETLINK_NETFILTER,
};
use nix::libc;
use tokio::time::{Instant, timeout_at};

use super::{
    Error,
    error::Failure,
    message::{Messages, attributes, text},
};

/// The multicast group for changes of nftables.
const NFNLGRP_NFTABLES: u32 = 7;

/// Length of the header before the attributes, bytes.
const NFGENMSG_LENGTH: usize = 4;

/// The attribute with the table's name in messages about tables, chains and rules.
const NFTA_TABLE: u16 = 1;

#[derive(Clone, Copy, Debug, Eq, Ord, PartialEq, PartialOrd)]
pub enum RulesChange {
    /// Another table has a chain more or less, or other rules if it is the table `filter` of iptables.
    OfOthers,
    /// The table, a chain or a rule of it is deleted, or may have been.
    Deleted,
}

/// Reports changes to nftables in one namespace, by whatever program.
pub struct TableWatcher {
    socket: TokioSocket,
    table: String,
}

impl TableWatcher {
    /// Watches the tables of this name, of any family, in the calling thread's network namespace.
    ///
    /// # Panics
    /// Outside of a tokio runtime.
    pub fn open(table: &str) -> Result<Self, Error> {
        let socket = subscribe().map_err(failed)?;
        let table = table.to_owned();
        Ok(Self { socket, table })
    }

    /// Waits for a change, and for `more` that follow it. Returns the most serious.
    pub async fn changed(&mut self, more: Duration) -> Result<RulesChange, Error> {
        let mut worst = self.next().await?;
        let end = Instant::now() + more;
        while Instant::now() < end
            && let Ok(change) = timeout_at(end, self.next()).await
        {
            worst = worst.max(change?);
        }
        Ok(worst)
    }

    async fn next(&mut self) -> Result<RulesChange, Error> {
        loop {
            match self.socket.recv_from_full().await {
                Ok((datagram, _kernel)) => {
                    if let Some(change) = self.read(&datagram) {
                        return Ok(change);
                    }
                }
                // Notifications were lost.
                Err(error) if error.raw_os_error() == Some(libc::ENOBUFS) => {
                    return Ok(RulesChange::Deleted);
                }
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(failed(error.into())),
            }
        }
    }

    fn read(&self, datagram: &[u8]) -> Option<RulesChange> {
        let changes = Messages::new(datagram).flatten().filter_map(|message| {
            let mut attributes = attributes(message.payload, NFGENMSG_LENGTH).flatten();
            let table = text(attributes.find(|(kind, _)| *kind == NFTA_TABLE)?.1);
            let is_own = table == self.table;
            match i32::from(message.header.message_type) ^ libc::NFNL_SUBSYS_NFTABLES << 8 {
                libc::NFT_MSG_DELTABLE | libc::NFT_MSG_DELCHAIN | libc::NFT_MSG_DELRULE
                    if is_own =>
                {
                    Some(RulesChange::Deleted)
                }
                libc::NFT_MSG_NEWCHAIN | libc::NFT_MSG_DELCHAIN | libc::NFT_MSG_DELTABLE
                    if !is_own =>
                {
                    Some(RulesChange::OfOthers)
                }
                libc::NFT_MSG_NEWRULE | libc::NFT_MSG_DELRULE if table == "filter" => {
                    Some(RulesChange::OfOthers)
                }
                _ => None,
            }
        });
        changes.max()
    }
}

fn subscribe() -> Result<TokioSocket, Failure> {
    let mut watcher = TokioSocket::new(NETLINK_NETFILTER)?;
    let socket = watcher.socket_mut();
    socket.connect(&SocketAddr::new(0, 0))?;
    socket.add_membership(NFNLGRP_NFTABLES)?;
    Ok(watcher)
}

fn failed(failure: Failure) -> Error {
    failure.during("watch", "the nftables rules")
}
