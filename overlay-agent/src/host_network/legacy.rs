//! Whether this host keeps the addresses of 0.4.0: its transit pool, the alias, and the address of the host itself.

use std::{
    net::IpAddr,
    path::{Path, PathBuf},
};

use ipnet::IpNet;
use overlay_datapath::bpf::{FIREWALL_ALIAS, FRONT_IPV4};
use overlay_files::FileError;
use overlay_kernel::netlink::Socket;
use overlay_model::TransitPools;

use super::{
    RULES_TABLE,
    firewall::{legacy_listings, net},
    nft,
};

/// The answer, in a file of the data directory.
pub(crate) struct Record(PathBuf);

impl Record {
    pub(crate) fn of(data_dir: &Path) -> Self {
        Self(data_dir.join("legacy-addresses"))
    }

    /// A damaged file counts as missing.
    pub(crate) fn read(&self) -> Result<Option<bool>, FileError> {
        Ok(overlay_files::read(&self.0)?
            .and_then(|text| str::from_utf8(&text).ok()?.trim().parse().ok()))
    }

    pub(crate) fn write(&self, are_kept: bool) -> Result<(), FileError> {
        overlay_files::replace(
            &self.0,
            &self.0.with_extension("new"),
            format!("{are_kept}\n").as_bytes(),
        )
    }

    pub(crate) fn exists(&self) -> bool {
        self.0.exists()
    }

    pub(crate) fn remove(&self) -> Result<(), FileError> {
        overlay_files::remove(&self.0)
    }
}

/// Whether a rule names the alias or the usual pool. The front address alone is in a rule of the agent's.
fn is_named_in(rule: &str) -> bool {
    let [alias, front] = [FIREWALL_ALIAS, FRONT_IPV4].map(|it| IpNet::from(IpAddr::from(it)));
    let is_in_pool = |it| {
        TransitPools::usual()
            .ipv4
            .is_some_and(|pool| pool.contains(&it))
    };
    let mut named = rule.split([' ', '\t', ',', '-']).filter_map(net);
    named.any(|it| it == alias || it != front && is_in_pool(it))
}

/// All such rules of others. It lists the whole firewall.
pub(crate) fn rules() -> Vec<String> {
    let ruleset = format!("\n{}", nft::text(&["ruleset"]).unwrap_or_default());
    let tables = ruleset
        .split("\ntable ")
        .filter(|it| it.split(' ').nth(1) != Some(RULES_TABLE));
    let routing = Socket::open()
        .and_then(|mut socket| socket.source_rules())
        .unwrap_or_default();
    let texts: Vec<String> = (["raw", "mangle", "nat", "filter"]
        .into_iter()
        .flat_map(legacy_listings))
    .chain(
        routing
            .iter()
            .map(|(_, source)| format!("ip rule from {source}")),
    )
    .collect();
    let lines = tables
        .chain(texts.iter().map(String::as_str))
        .flat_map(str::lines);
    lines
        .filter(|line| is_named_in(line))
        .map(|line| line.trim().to_owned())
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_that_merely_contain_the_addresses_do_not_count() {
        for (rule, is_named) in [
            ("-s 172.30.255.254/32 -j DROP", true),
            ("ip saddr { 10.0.0.1, 250.111.0.0/16 } accept", true),
            ("--ctorigsrc 250.111.0.7 -j DROP", true),
            ("-d 172.30.0.0/16 -j DROP", false),
            ("ip saddr 240.0.0.0/4 drop", false),
            ("-s 250.111.0.0/32 -i ovgw -j ACCEPT", false),
        ] {
            assert_eq!(is_named_in(rule), is_named, "{rule}");
        }
    }
}
