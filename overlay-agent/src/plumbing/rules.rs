//! The nftables rules for traffic between containers and the outside: two tables of our own, `ip overlay` and `ip6
//! overlay`, written and read by `nft`. Rules of others are never touched.
//!
//! Packets do not pass the forward hook. On most hosts a chain there has the policy drop (Docker's, ufw's,
//! firewalld's), and accepting in a chain of ours does not help: the kernel runs every base chain of a hook, and one
//! drop is final. Forwarding IPv6 would also need a host-wide sysctl, which disables `accept_ra` on the underlay.
//!
//! Instead, `dup to` in prerouting routes a copy by the host's own table and sends it as if the host had made it: it
//! passes output and postrouting. The original is dropped. The kernel marks copies as untracked; `ct zone set 0` in the
//! output hook, before tracking, replaces that mark, and the copy is tracked and masqueraded like any packet of the
//! host. The answer is translated back in prerouting, and a copy of it goes into the gateway. `dup` counts the hop and
//! forbids fragments. So answers that may be fragmented take a route without a limit, and reach their container whole.
//! Outgoing packets are marked before `dup` and allowed again behind it. Newer kernels refuse this write; then
//! `to_underlay` does it, after the host's own route has been applied.
//!
//! The programs watch what becomes of these packets, and carry most packets of a busy connection themselves. All of the
//! host's own packets pass the base chains, so those only have cheap tests.
//!
//! Alternatives: a namespace for the NAT, whose packets the host has to forward all the same; NAT in BPF alone, which
//! knows neither the host's rules nor its connections; NFQUEUE, which needs a running agent; flowtables, whose first
//! packets pass the forward hook; VRF devices, which not every kernel has.

use std::{
    collections::{BTreeMap, BTreeSet, hash_map::DefaultHasher},
    hash::{Hash as _, Hasher as _},
    io::{self, Write as _},
    net::IpAddr,
    process::{Command, Output, Stdio},
};

use ipnet::IpNet;
use overlay_datapath::{
    bpf::{MARK_FRAGMENTABLE, REASSEMBLE_MARK, TRACKED_PRIORITY},
    control::Action,
};
use overlay_model::{TransitPools, chain};
use serde_json::Value;

use super::{
    gateway::{DNS_V4, DNS_V6, NEAR},
    masquerade,
};

pub(crate) const NFT: &str = "nft";

/// Name of both tables.
pub(crate) const TABLE: &str = "overlay";

/// Prefix of the comment of each of our rules; a hash of the rule set follows.
const COMMENT: &str = "overlay:";

const MAY_BE_FRAGMENTED: &str = "ip frag-off & 0x4000 == 0x0";

/// Matches every helper. For a connection without one, nft ends the rule.
const HAS_HELPER: &str = "ct helper != \"none\"";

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

/// The differences between the rules of the two families.
struct Family {
    name: &'static str,
    /// The keyword of its header.
    header: &'static str,
    dns: IpAddr,
    unreachable: &'static str,
}

impl Family {
    fn is_v4(&self) -> bool {
        self.dns.is_ipv4()
    }
}

const IPV4: Family = Family {
    name: "ip",
    header: "ip",
    dns: IpAddr::V4(DNS_V4),
    unreachable: "icmp net-unreachable",
};

const IPV6: Family = Family {
    name: "ip6",
    header: "ip6",
    dns: IpAddr::V6(DNS_V6),
    unreachable: "icmpv6 no-route",
};

#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// A hash of the rules as listed last, to detect changes by others.
    seen: BTreeMap<&'static str, u64>,
    vxlan_port: u16,
    pub(super) gossip_port: Option<u16>,
}

impl Rules {
    pub(super) fn new(vxlan_port: u16) -> Self {
        Self {
            seen: BTreeMap::new(),
            vxlan_port,
            gossip_port: None,
        }
    }

    /// Writes the rules of both families if they differ; returns what was done.
    pub(super) fn ensure(&mut self, pools: TransitPools) -> Result<Option<Action>, RulesError> {
        let mut done = None;
        for (family, pool) in [(&IPV4, pools.ipv4), (&IPV6, pools.ipv6)] {
            let action = match pool {
                Some(pool) => self.ensure_family(family, pool)?,
                None => None,
            };
            done = done.or(action);
        }
        Ok(done)
    }

    fn ensure_family(
        &mut self,
        family: &Family,
        pool: IpNet,
    ) -> Result<Option<Action>, RulesError> {
        let wanted = chains(family, pool, self.vxlan_port, self.gossip_port);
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

/// Removes both tables if they are ours; returns their names. Without `nft` there are none.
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
    Ok(removed)
}

/// A chain: its name, its hook if it is a base chain, and its rules.
type Chain = (&'static str, Option<String>, Vec<String>);

/// All chains of one family. `port` is that of VXLAN.
///
/// Running hosts are compared with a hash of this text, so any change to it rewrites their tables.
fn chains(family: &Family, pool: IpNet, port: u16, gossip_port: Option<u16>) -> Vec<Chain> {
    let own_ports = gossip_port.into_iter().chain([port]).collect();
    let mut chains = vec![("hide", None, masquerade::rules(&own_ports))];
    chains.extend(returning(pool));
    chains.extend(leaving(family, pool, port));
    chains.extend(arriving(family, pool));
    chains.extend(copies(family, pool));
    chains.extend(masquerading(family, pool, &own_ports));
    chains
}

fn hook(kind: &str, hook: &str, priority: i32) -> String {
    format!("type {kind} hook {hook} priority {priority}; policy accept;")
}

/// Packets for published ports that the programs have left to the kernel, and get back: datagrams whose fragments
/// arrived out of order, and packets that could have been answers to containers.
fn returning(pool: IpNet) -> [Chain; 2] {
    let again = vec![
        // The route to this address leads to the programs.
        format!(
            "meta mark set {REASSEMBLE_MARK:#x} dup to {}",
            pool.network()
        ),
        "drop".to_owned(),
    ];
    // Only packets of unknown connections pass a NAT chain. Docker's comes later, and may have the same port.
    let unknown = vec![format!("{} goto again", is_tracked())];
    [
        ("again", None, again),
        ("clients", Some(hook("nat", "prerouting", -110)), unknown),
    ]
}

/// Packets from containers, after reassembly and before connection tracking.
fn leaving(family: &Family, pool: IpNet, port: u16) -> [Chain; 3] {
    let Family {
        header,
        dns,
        unreachable,
        ..
    } = family;
    let reassembled = format!("meta mark {REASSEMBLE_MARK:#x} goto again");
    let mut leave = vec![
        format!("iifname != \"{NEAR}\" drop"),
        reassembled.clone(),
        format!("udp dport {port} drop"),
        "fib daddr type != unicast goto stay".to_owned(),
        format!("{header} daddr {pool} drop"),
        format!("fib daddr oif missing reject with {unreachable}"),
    ];
    leave.extend(
        family
            .is_v4()
            .then(|| format!("{MAY_BE_FRAGMENTED} meta mark set {MARK_FRAGMENTABLE:#x}")),
    );
    leave.extend([format!("dup to {header} daddr"), "drop".to_owned()]);
    let all = vec![
        format!("{header} saddr {pool} goto leave"),
        reassembled,
        format!("{header} daddr {dns} iifname != \"lo\" drop"),
    ];
    [
        (
            "stay",
            None,
            vec!["fib daddr type != local drop".to_owned()],
        ),
        ("leave", None, leave),
        (
            "from_containers",
            Some(hook("filter", "prerouting", -310)),
            all,
        ),
    ]
}

/// Answers, after NAT.
fn arriving(family: &Family, pool: IpNet) -> [Chain; 3] {
    let header = family.header;
    let mut deliver = vec![
        format!("{} meta priority set 0", is_tracked()),
        format!("{HAS_HELPER} {}", keep_tracked()),
    ];
    let whole = format!("dup to {} drop", pool.network());
    deliver.extend(
        family
            .is_v4()
            .then(|| format!("{MAY_BE_FRAGMENTED} {whole}")),
    );
    // The card has merged segments (LRO), so the sender cannot make them smaller.
    deliver.push(format!("meta l4proto tcp meta length > 1500 {whole}"));
    deliver.extend([format!("dup to {header} daddr"), "drop".to_owned()]);
    let arrive = vec![
        "ct state established,related ct status & (snat | dnat) == snat goto deliver".to_owned(),
        "ct status expected goto deliver".to_owned(),
        // If others have translated the connection as well, they must translate it back; a copy would miss that.
        "ct state established,related accept".to_owned(),
        "drop".to_owned(),
    ];
    let all = vec![
        format!("{header} daddr {pool} goto arrive"),
        format!("{} goto again", is_tracked()),
    ];
    [
        ("deliver", None, deliver),
        ("arrive", None, arrive),
        (
            "to_containers",
            Some(hook("filter", "prerouting", -90)),
            all,
        ),
    ]
}

/// The copies of both directions.
fn copies(family: &Family, pool: IpNet) -> [Chain; 3] {
    let (header, outbound) = (family.header, is_outbound());
    // The kernel does not track its copies unless they get a zone, even the default one.
    let mut outward = vec![format!("oifname != \"{NEAR}\" ct zone set 0")];
    if family.is_v4() {
        outward.push(format!(
            "meta mark {MARK_FRAGMENTABLE:#x} meta mark set 0x0 ip frag-off set 0"
        ));
    }
    let all = vec![
        // If the route is missing, packets for containers must not leave elsewhere.
        format!("{header} daddr {pool} {outbound} drop"),
        format!("{header} saddr {pool} goto outward"),
    ];
    let guard = vec![
        // What could not be masqueraded.
        format!("{header} saddr {pool} {outbound} drop"),
        format!(
            "{HAS_HELPER} ct original {header} saddr {pool} {}",
            keep_tracked()
        ),
    ];
    [
        ("outward", None, outward),
        ("copies", Some(hook("filter", "output", -310)), all),
        ("guard", Some(hook("filter", "postrouting", 110)), guard),
    ]
}

/// The first NAT chain that translates a connection decides. So the administrator's rules, whose usual priority is 100,
/// come first, except where they would leave a container one of the agent's ports.
fn masquerading(family: &Family, pool: IpNet, own_ports: &BTreeSet<u16>) -> [Chain; 2] {
    let leaves = format!("{} saddr {pool} {}", family.header, is_outbound());
    let clashing = own_ports
        .iter()
        .map(|port| format!("udp sport {port} {leaves} goto hide"));
    let nat = |priority| Some(hook("nat", "postrouting", priority));
    [
        ("own_ports", nat(99), clashing.collect()),
        ("outside", nat(199), vec![format!("{leaves} goto hide")]),
    ]
}

fn is_outbound() -> String {
    format!("oifname != \"{NEAR}\" oifname != \"lo\"")
}

/// [`TRACKED_PRIORITY`] as nft writes it: a class of traffic control.
fn tracked_class() -> String {
    format!(
        "{:x}:{:x}",
        TRACKED_PRIORITY >> 16,
        TRACKED_PRIORITY & 0xffff
    )
}

fn is_tracked() -> String {
    format!("meta priority {}", tracked_class())
}

/// Keeps the programs from caching a connection.
fn keep_tracked() -> String {
    format!("meta priority set {}", tracked_class())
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
        super::chains(family, pool, port, None)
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
