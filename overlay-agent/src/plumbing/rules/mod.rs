//! The nftables rules for traffic between containers and the outside: two tables of our own, `ip overlay` and `ip6
//! overlay`, written and read by `nft`. Our one rule outside of them is in [`firewall`](super::firewall).

mod chains;
mod forward;
mod masquerade;

use std::{
    collections::{BTreeMap, hash_map::DefaultHasher},
    hash::{Hash as _, Hasher as _},
    io::{self, Write as _},
    process::{Command, ExitStatus, Output, Stdio},
};

use ipnet::IpNet;
use overlay_datapath::control::Action;
use overlay_model::{PortTargets, TransitPools, chain};
use serde_json::Value;

use self::chains::{Chain, Family, IPV4, IPV6, Table};
pub(crate) use self::forward::BEFORE as FORWARD_CHAIN;
use super::{
    firewall::{Firewall, Passage, has_docker_user},
    gateway::NEAR,
};

pub(crate) const NFT: &str = "nft";

/// Name of both tables.
pub(crate) const TABLE: &str = "overlay";

/// Prefix of the comment of each of our rules; a hash of the rule set follows.
const COMMENT: &str = "overlay:";

#[derive(Debug, thiserror::Error)]
pub(crate) enum RulesError {
    #[error("nft not found; install the nftables package")]
    NoNft,
    #[error("could not run nft")]
    Run {
        #[source]
        source: io::Error,
    },
    #[error("nft could not {operation}: {stderr}")]
    Refused {
        /// What was attempted, as a verb phrase.
        operation: &'static str,
        stderr: String,
    },
    #[error(
        "nft crashed ({status}) when it was to {operation}; upgrade it: versions before 1.1.2 crash at sets that newer ones have made"
    )]
    Crashed {
        operation: &'static str,
        status: ExitStatus,
    },
    #[error("could not parse the output of nft")]
    Unreadable {
        #[source]
        source: serde_json::Error,
    },
    #[error(
        "nftables table `{family} {TABLE}` already exists and was not created by overlay; rename or delete it"
    )]
    Foreign { family: &'static str },
}

#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// A hash of the rules as listed last, to detect changes by others.
    seen: BTreeMap<&'static str, u64>,
    vxlan_port: u16,
    pub(super) gossip_port: Option<u16>,
    pub(super) targets: PortTargets,
    /// For IPv4 and IPv6: whether packets pass the administrator's forward rules.
    pub(super) checks: [bool; 2],
}

impl Rules {
    pub(super) fn new(vxlan_port: u16) -> Self {
        Self {
            seen: BTreeMap::new(),
            vxlan_port,
            gossip_port: None,
            targets: PortTargets::new(),
            checks: [false; 2],
        }
    }

    /// Writes the rules of both families if they differ; returns what was done.
    pub(super) fn ensure(&mut self, pools: TransitPools) -> Result<Option<Action>, RulesError> {
        let mut done = None;
        let families = [(&IPV4, pools.ipv4), (&IPV6, pools.ipv6)];
        for (place, (family, pool)) in families.into_iter().enumerate() {
            let Some(pool) = pool else { continue };
            let mut firewall = Firewall::read(family.is_v4());
            let mut passage = firewall.prepare();
            let mut ensured = self.ensure_family(family, pool, passage.clone());
            if let (Err(error), Some(_)) = (&ensured, &passage) {
                tracing::warn!(
                    error = chain(error),
                    "could not install the forward chains; the host's forward rules will not apply to containers"
                );
                passage = None;
                ensured = self.ensure_family(family, pool, None);
            }
            done = done.or(ensured?);
            if !passage.as_ref().is_some_and(has_docker_user) {
                firewall.remove_rule();
            }
            self.checks[place] = passage.is_some();
        }
        Ok(done)
    }

    fn ensure_family(
        &mut self,
        family: &Family,
        pool: IpNet,
        passage: Option<Passage>,
    ) -> Result<Option<Action>, RulesError> {
        let table = Table {
            family,
            pool,
            vxlan_port: self.vxlan_port,
            gossip_port: self.gossip_port,
            forwarded: passage.map(|passage| (passage, &self.targets)),
        };
        let wanted = table.chains();
        let comment = comment(&wanted);
        let listed = list(family)?;
        let is_right = listed.as_ref().is_some_and(|listed| {
            let is_as_seen = self
                .seen
                .get(family.name)
                .is_none_or(|seen| *seen == listed.hash);
            is_as_seen && listed.comments == comments(&wanted, &comment)
        });
        if let (true, Some(listed)) = (is_right, &listed) {
            self.seen.insert(family.name, listed.hash);
            return Ok(None);
        }
        if let Some(listed) = &listed {
            listed.check_owner(family)?;
        }
        run(&["-f", "-"], Some(&script(family, &wanted, &comment)))?.into_text("load the rules")?;
        if let Some(written) = list(family)? {
            self.seen.insert(family.name, written.hash);
        }
        Ok(Some(match listed {
            Some(_) => Action::Changed,
            None => Action::Added,
        }))
    }
}

/// Removes both tables if they are ours, and our rule behind `DOCKER-USER`; returns their names. Without `nft` there are none.
pub(super) fn remove() -> Result<Vec<String>, RulesError> {
    let mut removed = Vec::new();
    for family in [&IPV4, &IPV6] {
        let listed = match list(family) {
            Err(RulesError::NoNft) => return Ok(removed),
            listed => listed?,
        };
        let Some(listed) = listed else { continue };
        if listed.check_owner(family).is_err() {
            continue;
        }
        let table = format!("{} {TABLE}", family.name);
        run(&["delete", "table", family.name, TABLE], None)?.into_text("delete the table")?;
        removed.push(format!("nftables table {table}"));
    }
    for is_v4 in [true, false] {
        removed.extend(Firewall::read(is_v4).remove_rule());
    }
    Ok(removed)
}

/// Another program's base chain at the forward hook.
#[derive(Debug)]
pub(super) struct ForwardChain {
    pub(super) name: String,
    pub(super) table: String,
    pub(super) priority: i32,
    /// Whether it drops all that it does not know, and does not know us.
    pub(super) is_strict: bool,
}

/// Those that run no later than our last one, without `FORWARD` of iptables.
pub(super) fn forward_chains(is_v4: bool) -> Vec<ForwardChain> {
    let text = |arguments: &[&str]| run(arguments, None).ok()?.into_text("list").ok();
    let listing = text(&["-j", "list", "chains"]).unwrap_or_default();
    let listing: Value = serde_json::from_str(&listing).unwrap_or_default();
    let own = if is_v4 { IPV4.name } else { IPV6.name };
    let read = |chain: &Value| {
        let [family, table, name] = ["family", "table", "name"].map(|key| chain[key].as_str());
        let (family, table, name) = (family?, table?, name?);
        let priority = i32::try_from(chain["prio"].as_i64()?).ok()?;
        let is_known = table == TABLE || (family, table, name) == (own, "filter", "FORWARD");
        if chain["hook"] != "forward"
            || priority > 1
            || is_known
            || ![own, "inet"].contains(&family)
        {
            return None;
        }
        let rules = text(&["list", "chain", family, table, name])?;
        let drops_all = |line: &str| {
            let first = line.split_whitespace().next().unwrap_or_default();
            ["drop", "reject", "counter", "log"].contains(&first)
                && (line.contains("drop") || line.contains("reject"))
        };
        let drops = chain["policy"] == "drop" || rules.lines().any(drops_all);
        Some(ForwardChain {
            name: name.to_owned(),
            table: format!("table {family} {table}"),
            priority,
            is_strict: drops && !rules.contains(NEAR),
        })
    };
    let objects = listing["nftables"].as_array().into_iter().flatten();
    objects
        .filter_map(|object| read(&object["chain"]))
        .collect()
}

/// The table as one transaction that replaces an existing one.
fn script(family: &Family, chains: &[Chain], comment: &str) -> String {
    let table = format!("{} {TABLE}", family.name);
    let of_chain = |(name, hook, rules): &Chain| {
        let hook = hook.iter().map(|hook| format!("{hook}\n"));
        let rules = rules
            .iter()
            .map(|rule| format!("{rule} comment \"{comment}\"\n"));
        let lines: String = hook.chain(rules).collect();
        format!("chain {name} {{\n{lines}}}\n")
    };
    let chains: String = chains.iter().map(of_chain).collect();
    format!("table {table}\ndelete table {table}\ntable {table} {{\n{chains}}}\n")
}

/// The comment that identifies a rule set; every agent computes the same one.
fn comment(chains: &[Chain]) -> String {
    let mut hasher = DefaultHasher::new();
    chains.hash(&mut hasher);
    format!("{COMMENT}{:016x}", hasher.finish())
}

/// The comments that a listing of unchanged rules shows.
fn comments(chains: &[Chain], comment: &str) -> BTreeMap<String, Vec<String>> {
    let of_chain =
        |(name, _, rules): &Chain| ((*name).to_owned(), vec![comment.to_owned(); rules.len()]);
    chains.iter().map(of_chain).collect()
}

/// A table as listed by `nft`.
struct Listed {
    /// Comments of its rules by chain.
    comments: BTreeMap<String, Vec<String>>,
    /// Hash of everything that decides what the table does.
    hash: u64,
}

impl Listed {
    /// Fails if the table has rules, and none of them is ours.
    fn check_owner(&self, family: &Family) -> Result<(), RulesError> {
        let mut all = self.comments.values().flatten().peekable();
        let is_empty = all.peek().is_none();
        if is_empty || all.any(|comment| comment.starts_with(COMMENT)) {
            return Ok(());
        }
        Err(RulesError::Foreign {
            family: family.name,
        })
    }
}

/// Reads a table; `None` if it does not exist.
fn list(family: &Family) -> Result<Option<Listed>, RulesError> {
    let output = run(&["-j", "list", "table", family.name, TABLE], None)?;
    if !output.status.success() && output.stderr_contains("No such file") {
        return Ok(None);
    }
    let text = output.into_text("list the table")?;
    let listing: Value =
        serde_json::from_str(&text).map_err(|source| RulesError::Unreadable { source })?;
    Ok(Some(read(&listing)))
}

fn read(listing: &Value) -> Listed {
    let mut comments: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut hasher = DefaultHasher::new();
    let objects = listing["nftables"].as_array();
    for object in objects.into_iter().flatten() {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        if let Some(chain) = object.get("chain") {
            comments.entry(text(&chain["name"])).or_default();
            for key in ["name", "type", "hook", "prio", "policy"] {
                chain[key].to_string().hash(&mut hasher);
            }
        }
        if let Some(rule) = object.get("rule") {
            let of_chain = comments.entry(text(&rule["chain"])).or_default();
            of_chain.push(text(&rule["comment"]));
            rule["chain"].to_string().hash(&mut hasher);
            rule["expr"].to_string().hash(&mut hasher);
        }
    }
    Listed {
        comments,
        hash: hasher.finish(),
    }
}

struct NftOutput(Output);

impl std::ops::Deref for NftOutput {
    type Target = Output;

    fn deref(&self) -> &Output {
        &self.0
    }
}

impl NftOutput {
    fn stderr_contains(&self, words: &str) -> bool {
        String::from_utf8_lossy(&self.stderr).contains(words)
    }

    fn into_text(self, operation: &'static str) -> Result<String, RulesError> {
        if self.status.success() {
            return Ok(String::from_utf8_lossy(&self.stdout).into_owned());
        }
        if self.status.code().is_none() {
            let status = self.status;
            return Err(RulesError::Crashed { operation, status });
        }
        let stderr = String::from_utf8_lossy(&self.stderr).trim().to_owned();
        Err(RulesError::Refused { operation, stderr })
    }
}

/// Runs `nft` in the calling thread's network namespace.
fn run(arguments: &[&str], input: Option<&str>) -> Result<NftOutput, RulesError> {
    let mut command = Command::new(NFT);
    command.args(arguments).env("LC_ALL", "C");
    command.stdin(if input.is_some() {
        Stdio::piped()
    } else {
        Stdio::null()
    });
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|source| {
        if source.kind() == io::ErrorKind::NotFound {
            RulesError::NoNft
        } else {
            RulesError::Run { source }
        }
    })?;
    if let (Some(input), Some(mut pipe)) = (input, child.stdin.take()) {
        // If nft does not read all of its input, its own error says why.
        if let Err(error) = pipe.write_all(input.as_bytes()) {
            tracing::debug!(error = chain(&error), "could not send the rules to nft");
        }
    }
    child
        .wait_with_output()
        .map(NftOutput)
        .map_err(|source| RulesError::Run { source })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(text: &str) -> IpNet {
        text.parse().unwrap()
    }

    fn chains(family: &Family, pool: IpNet, port: u16) -> Vec<Chain> {
        let table = Table {
            family,
            pool,
            vxlan_port: port,
            gossip_port: None,
            forwarded: None,
        };
        table.chains()
    }

    #[test]
    fn other_pools_and_ports_are_other_rules() {
        let of = |net, port| comment(&chains(&IPV4, pool(net), port));

        assert_eq!(of("100.127.0.0/16", 4789), of("100.127.0.0/16", 4789));
        assert_ne!(of("100.127.0.0/16", 4789), of("100.127.0.0/16", 4790));
        assert_ne!(of("100.127.0.0/16", 4789), of("100.126.0.0/16", 4789));
    }

    #[test]
    fn dns_addresses_keep_their_text() {
        for (family, net, dns) in [
            (&IPV4, "100.127.0.0/16", "169.254.53.53"),
            (&IPV6, "fd6f:7665:726c::/64", "fd6f:7665:726c:53::53"),
        ] {
            let text = script(family, &chains(family, pool(net), 4789), "c");

            assert!(text.contains(&format!(" daddr {dns} iifname ")), "{text}");
        }
    }

    #[test]
    fn a_listing_is_read_by_chain() {
        let listing: Value = serde_json::from_str(
            r#"{"nftables": [
                {"metainfo": {"version": "1.0.6"}},
                {"table": {"family": "ip", "name": "overlay", "handle": 3}},
                {"chain": {"family": "ip", "name": "hide", "handle": 1}},
                {"chain": {"family": "ip", "name": "guard", "hook": "postrouting", "prio": 110}},
                {"rule": {"chain": "guard", "comment": "overlay:1", "expr": [{"drop": null}]}}
            ]}"#,
        )
        .unwrap();

        let listed = read(&listing);

        assert_eq!(listed.comments["guard"], ["overlay:1"]);
        assert_eq!(listed.comments["hide"], [""; 0]);
        assert!(listed.check_owner(&IPV4).is_ok());
    }

    #[test]
    fn a_table_with_only_rules_of_others_is_theirs() {
        let theirs = Listed {
            comments: BTreeMap::from([("a".to_owned(), vec![String::new()])]),
            hash: 0,
        };

        let refused = theirs.check_owner(&IPV6).unwrap_err();

        assert!(refused.to_string().contains("`ip6 overlay`"), "{refused}");
    }

    #[test]
    fn only_ipv4_has_a_bit_against_fragments() {
        let text = |family: &Family, net| script(family, &chains(family, pool(net), 4789), "c");

        let v4 = text(&IPV4, "100.127.0.0/16");
        let v6 = text(&IPV6, "fd6f:7665:726c::/64");

        assert!(v4.starts_with("table ip overlay\ndelete table ip overlay\n"));
        assert!(v4.contains("frag-off") && !v6.contains("frag-off"));
        assert!(v6.contains("dup to ip6 daddr comment"));
    }
}
