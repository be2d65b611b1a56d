//! The forward chains of other programs. The kernel runs all of them and one drop is final, so each that drops what it does
//! not know gets two rules that accept the gateway's packets, behind the administrator's bans.

mod iptables;
mod nftables;

use std::{io, process::Command};

use overlay_kernel::netlink::with_host_files;

pub(crate) use self::iptables::{DOCKER_USER, listings, unannounced};
use self::{iptables::Filter, nftables::ForwardChain};

/// The comment of our rules.
const COMMENT: &str = "overlay";

#[derive(Debug)]
pub(crate) struct Firewall {
    filters: Vec<Filter>,
    chains: Vec<ForwardChain>,
}

impl Firewall {
    pub(crate) fn read() -> Self {
        let filters = Filter::all();
        let chains = ForwardChain::all(|is_v4| {
            filters
                .iter()
                .any(|it| it.is_v4 == is_v4 && it.is_in_nftables())
        });
        Self { filters, chains }
    }

    /// The rules in `DOCKER-USER` that may stop a packet.
    pub(crate) fn bans(&self) -> impl Iterator<Item = &String> {
        self.filters.iter().flat_map(|filter| &filter.bans)
    }

    /// For IPv4 and IPv6: whether there are such rules, or an nftables chain for bans.
    pub(super) fn has_bans(&self) -> [bool; 2] {
        [true, false].map(|is_v4| {
            self.filters
                .iter()
                .any(|it| it.is_v4 == is_v4 && !it.bans.is_empty())
                || self.chains.iter().any(|chain| chain.is_for_bans(is_v4))
        })
    }

    /// `overlay doctor` names a chain that still drops the gateway's packets.
    pub(super) fn accept_gateway(&self) {
        let filters = self.filters.iter().map(Filter::accept_gateway);
        let chains = self.chains.iter().map(ForwardChain::accept_gateway);
        for error in filters.chain(chains).filter_map(Result::err) {
            tracing::warn!(%error, "could not open the host's firewall for containers; run `overlay doctor`");
        }
    }

    /// Returns the names of what was removed.
    pub(super) fn remove_rules(&self) -> Vec<String> {
        let filters = self.filters.iter().map(Filter::remove_rules);
        let removed = filters.chain(self.chains.iter().map(ForwardChain::remove_rules));
        let warn = |error: &io::Error| tracing::warn!(%error, "could not remove the firewall rules with the comment `{COMMENT}`");
        removed
            .filter_map(|removed| removed.inspect_err(warn).ok()?)
            .collect()
    }
}

/// The output of a program of the host. `arguments` are separated by spaces.
fn run(program: &str, arguments: &str) -> io::Result<String> {
    let mut command = Command::new(program);
    command.args(arguments.split(' '));
    // Docker's managed plugin has no iptables, and only the host's is sure to understand the host's rules.
    let output = match command.output() {
        Err(error) if error.kind() == io::ErrorKind::NotFound => {
            with_host_files(|| command.output()).unwrap_or(Err(error))
        }
        output => output,
    };
    let failure = match output {
        Ok(output) if output.status.success() => {
            return Ok(String::from_utf8_lossy(&output.stdout).into_owned());
        }
        Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
        Err(error) => error.to_string(),
    };
    Err(io::Error::other(format!(
        "`{program} {arguments}` failed: {failure}"
    )))
}
