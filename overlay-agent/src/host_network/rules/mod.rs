//! The nftables tables of our own: `ip overlay` and `ip6 overlay` for traffic between containers and the outside, and
//! `inet overlay` for the [`guard`]. Our rules in the tables of others are in [`firewall`](super::firewall).

mod alias;
mod chains;
mod guard;
mod masquerade;
mod ports;
mod steering;

use std::{
    collections::{BTreeMap, BTreeSet, hash_map::DefaultHasher},
    hash::{Hash as _, Hasher as _},
    net::{IpAddr, Ipv4Addr},
    sync::atomic::{AtomicBool, Ordering},
};

use ipnet::IpNet;
use overlay_datapath::control::Action;
use overlay_model::{Forwarded, PortKey, TransitPools};
use serde_json::Value;

use self::chains::{Chain, Table, Uses, family};
use super::{
    forwarding::Forwarding,
    nft::{self, RulesError},
};

/// Name of all tables.
pub(crate) const TABLE: &str = "overlay";

/// The family of the guard's table.
const GUARD: &str = "inet";

/// Prefix of the comment of each of our rules; a hash of its chain follows.
const COMMENT: &str = "overlay:";

/// A table that 0.7.0 leaves in the kernel, and in saved rulesets. It drops only what the programs drop anyway.
const LOOPBACK: &str = "table ip overlay_loopback";

/// Whether a table of any family is the agent's.
pub(crate) fn is_own_table(name: &str) -> bool {
    name == TABLE || LOOPBACK.rsplit(' ').next() == Some(name)
}

/// What our rules depend on among Docker's.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct DockerRules {
    /// The bridges for whose containers it may drop packets from other interfaces, before connection tracking.
    pub(super) bridges: BTreeSet<String>,
    /// Those of its nftables backend, which has no place for an exception, if only containers are on them.
    pub(super) sealed: BTreeSet<String>,
    /// Whether clients from outside may arrive at `docker_gwbridge`.
    pub(super) has_nic_on_gateway: bool,
    /// The subnet that has the transit pool, if Docker masquerades it.
    pub(super) masqueraded: Option<IpNet>,
}

#[derive(Clone, Debug)]
pub(super) struct Rules {
    /// A hash of each family's table as listed last, to detect changes by others.
    seen: BTreeMap<&'static str, u64>,
    /// Those of the tables that were written last.
    pools: TransitPools,
    uses: Uses,
    vxlan_port: u16,
    pub(super) gossip_port: Option<u16>,
    pub(super) lane_port: u16,
    /// The node's underlay address.
    pub(super) this: IpAddr,
    pub(super) docker: DockerRules,
}

impl Rules {
    pub(super) fn new(vxlan_port: u16) -> Self {
        Self {
            seen: BTreeMap::new(),
            pools: TransitPools::default(),
            uses: Uses::of(&Forwarded::default()),
            vxlan_port,
            gossip_port: None,
            lane_port: 0,
            this: Ipv4Addr::UNSPECIFIED.into(),
            docker: DockerRules::default(),
        }
    }

    /// Writes the rules of both families if they differ; returns what was done.
    pub(super) fn ensure(
        &mut self,
        pools: TransitPools,
        forwarded: &Forwarded,
    ) -> Result<Option<Action>, RulesError> {
        let mut done = None;
        for table in self.tables(pools, forwarded) {
            let chains = [table.chains(), self.changing(&table, forwarded)].concat();
            done = done.or(self.ensure_table(family(table.is_v4()), &chains)?);
        }
        (self.pools, self.uses) = (pools, Uses::of(forwarded));
        Ok(done)
    }

    fn tables(&self, pools: TransitPools, forwarded: &Forwarded) -> Vec<Table> {
        let table = |pool| Table {
            pool,
            pools,
            this: self.this,
            vxlan_port: self.vxlan_port,
            gossip_port: self.gossip_port,
            lane_port: self.lane_port,
            uses: Uses::of(forwarded),
        };
        pools.iter().map(table).collect()
    }

    /// The chains that follow the published ports and Docker's rules.
    fn changing(&self, table: &Table, forwarded: &Forwarded) -> Vec<Chain> {
        let mut chains = ports::chains(table, forwarded, &self.docker);
        chains.push(table.as_node(&self.docker, forwarded.has_docker_gateway));
        chains.push(table.outside(&self.docker));
        chains
    }

    /// Replaces those chains alone, unless base chains come or go.
    pub(super) fn publish(&mut self, forwarded: &Forwarded) -> Result<(), RulesError> {
        if Uses::of(forwarded) != self.uses {
            return self.ensure(self.pools, forwarded).map(drop);
        }
        let mut script = Vec::new();
        for table in self.tables(self.pools, forwarded) {
            let (family, chains) = (family(table.is_v4()), self.changing(&table, forwarded));
            script.extend(
                chains
                    .iter()
                    .map(|(name, ..)| format!("flush chain {family} {TABLE} {name}\n")),
            );
            script.push(definition(family, &chains));
            self.seen.remove(family);
        }
        nft::load(&script.concat())
    }

    pub(super) fn ensure_guard(&mut self, forwarding: &Forwarding) -> Result<(), RulesError> {
        match guard::chains(
            [true, false].map(|is_v4| forwarding.unguarded(is_v4)),
            self.pools,
        ) {
            Some(chains) => self.ensure_table(GUARD, &chains).map(drop),
            None => remove_table(GUARD).map(drop),
        }
    }

    fn ensure_table(
        &mut self,
        family: &'static str,
        wanted: &[Chain],
    ) -> Result<Option<Action>, RulesError> {
        let listed = list(family)?;
        if let Some(listed) = &listed {
            if *self.seen.entry(family).or_insert(listed.hash) == listed.hash
                && listed.comments == comments(wanted)
            {
                return Ok(None);
            }
            listed.check_owner(family)?;
        }
        let table = format!("table {family} {TABLE}");
        nft::load(&format!(
            "{table}\ndelete {table}\n{}",
            definition(family, wanted)
        ))?;
        self.seen
            .extend(list(family)?.map(|written| (family, written.hash)));
        Ok(Some(listed.map_or(Action::Added, |_| Action::Changed)))
    }
}

/// Whether the kernel has labels for connections (`CONFIG_NF_CONNTRACK_LABELS`).
pub(super) fn has_labels() -> bool {
    static IS_PROVEN: AtomicBool = AtomicBool::new(false);
    let script = format!(
        "table ip {TABLE} {{ chain trial {{ {}; }}; }}\n",
        steering::make_ours()
    );
    let has_them = IS_PROVEN.load(Ordering::Relaxed) || nft::try_out(&script).is_ok();
    IS_PROVEN.store(has_them, Ordering::Relaxed);
    has_them
}

/// Removes the tables that are ours; returns their names. Without `nft` there are none.
pub(super) fn remove() -> Result<Vec<String>, RulesError> {
    let mut removed = Vec::new();
    for family in [family(true), family(false), GUARD] {
        match remove_table(family) {
            Ok(true) => removed.push(format!("nftables table {family} {TABLE}")),
            Ok(false) | Err(RulesError::NoNft) => {}
            Err(error) => return Err(error),
        }
    }
    if nft::load(&format!("delete {LOOPBACK}\n")).is_ok() {
        removed.push(format!("nftables {LOOPBACK}"));
    }
    Ok(removed)
}

/// Leaves ports to whoever publishes them next, until an agent writes the tables again.
pub(crate) fn release(ports: impl IntoIterator<Item = PortKey>) -> Result<(), RulesError> {
    let insert = |key: PortKey| {
        let family = family(key.address.is_ipv4());
        format!(
            "insert rule {family} {TABLE} published {}\n",
            ports::released(&key)
        )
    };
    nft::load(&ports.into_iter().map(insert).collect::<String>())
}

fn remove_table(family: &'static str) -> Result<bool, RulesError> {
    let is_ours = list(family)?.is_some_and(|listed| listed.check_owner(family).is_ok());
    if is_ours {
        nft::load(&format!("delete table {family} {TABLE}\n"))?;
    }
    Ok(is_ours)
}

fn definition(family: &str, chains: &[Chain]) -> String {
    let of_chain = |chain @ (name, hook, rules): &Chain| {
        let comment = comment(chain);
        let hook = hook.iter().map(|hook| format!("{hook}\n"));
        let rules = rules
            .iter()
            .map(|rule| format!("{rule} comment \"{comment}\"\n"));
        let lines: String = hook.chain(rules).collect();
        format!("chain {name} {{\n{lines}}}\n")
    };
    let chains: String = chains.iter().map(of_chain).collect();
    format!("table {family} {TABLE} {{\n{chains}}}\n")
}

/// The comment that identifies a chain; every agent computes the same one.
fn comment(chain: &Chain) -> String {
    let mut hasher = DefaultHasher::new();
    chain.hash(&mut hasher);
    format!("{COMMENT}{:016x}", hasher.finish())
}

/// The comments that a listing of unchanged rules shows.
fn comments(chains: &[Chain]) -> BTreeMap<String, Vec<String>> {
    let of_chain =
        |chain @ (name, _, rules): &Chain| ((*name).to_owned(), vec![comment(chain); rules.len()]);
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
    fn check_owner(&self, family: &'static str) -> Result<(), RulesError> {
        let mut all = self.comments.values().flatten().peekable();
        let is_empty = all.peek().is_none();
        if is_empty || all.any(|comment| comment.starts_with(COMMENT)) {
            return Ok(());
        }
        Err(RulesError::Foreign { family })
    }
}

/// Reads a table; `None` if it does not exist.
fn list(family: &str) -> Result<Option<Listed>, RulesError> {
    Ok(nft::list(&["table", family, TABLE])?.as_deref().map(read))
}

fn read(objects: &[Value]) -> Listed {
    let mut comments: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut hasher = DefaultHasher::new();
    for object in objects {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        // A saved copy that is loaded in its place has another handle.
        object["table"]["handle"].as_u64().hash(&mut hasher);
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

#[cfg(test)]
mod tests {
    use super::*;

    fn chains(pool: &str, vxlan_port: u16) -> Vec<Chain> {
        Table {
            pool: pool.parse().unwrap(),
            pools: TransitPools::usual(),
            this: [192, 0, 2, 1].into(),
            vxlan_port,
            gossip_port: None,
            lane_port: 0,
            uses: Uses::of(&Forwarded::default()),
        }
        .chains()
    }

    #[test]
    fn other_pools_and_ports_are_other_rules() {
        let of = |net, port| comments(&chains(net, port));

        assert_eq!(of("100.127.0.0/16", 4789), of("100.127.0.0/16", 4789));
        assert_ne!(of("100.127.0.0/16", 4789), of("100.127.0.0/16", 4790));
        assert_ne!(of("100.127.0.0/16", 4789), of("100.126.0.0/16", 4789));
    }

    #[test]
    fn dns_addresses_keep_their_text() {
        for (family, net, dns) in [
            ("ip", "100.127.0.0/16", "169.254.53.53"),
            ("ip6", "fd6f:7665:726c::/64", "fd6f:7665:726c:53::53"),
        ] {
            let text = definition(family, &chains(net, 4789));

            let start = format!("{family} daddr {{ {dns}/");
            let drops = |rule: &str| rule.starts_with(&start) && rule.contains(" } drop ");
            assert!(text.lines().any(drops), "{text}");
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

        let listed = read(listing["nftables"].as_array().unwrap());

        assert_eq!(listed.comments["guard"], ["overlay:1"]);
        assert_eq!(listed.comments["hide"], [""; 0]);
        assert!(listed.check_owner("ip").is_ok());
    }

    #[test]
    fn a_table_with_only_rules_of_others_is_theirs() {
        let theirs = Listed {
            comments: BTreeMap::from([("a".to_owned(), vec![String::new()])]),
            hash: 0,
        };

        let refused = theirs.check_owner("ip6").unwrap_err();

        assert!(refused.to_string().contains("`ip6 overlay`"), "{refused}");
    }
}
