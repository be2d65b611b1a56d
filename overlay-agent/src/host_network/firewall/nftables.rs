//! Base chains at the forward hook that iptables does not manage. Docker opens only firewalld's, and so does the agent.

use std::{io, ops::Range};

use serde_json::{Value, json};

use super::{COMMENT, run};
use crate::host_network::{RULES_TABLE, gateway::NEAR, nft};

/// Priorities of chains for bans, such as fail2ban's. Lower ones are those of `mangle` and of kube-proxy.
const EARLY: Range<i64> = -99..0;

/// The name of its table. Those that begin with it stop all traffic on purpose, during a reload or in panic mode.
const FIREWALLD: &str = "firewalld";

/// The bridge for which Docker's nftables backend has made this chain.
pub(super) fn docker_bridge(chain: &Value) -> Option<String> {
    let [_, table, name] = names(chain);
    let bridge = name.strip_prefix("filter-forward-in__");
    bridge
        .filter(|_| table == "docker-bridges")
        .map(str::to_owned)
}

/// As nft lists it.
#[derive(Debug)]
pub(super) struct ForwardChain(Value);

impl ForwardChain {
    /// `has_iptables` says whether iptables reads its table for IPv4, or for IPv6.
    pub(super) fn all(chains: Vec<Value>, has_iptables: impl Fn(bool) -> bool) -> Vec<Self> {
        let is_wanted = |chain: &Value| {
            let [family, table, name] = names(chain);
            let is_foreign = match family {
                "ip" | "ip6" => {
                    (table, name) != ("filter", "FORWARD") || !has_iptables(family == "ip")
                }
                _ => family == "inet",
            };
            let is_block = table != FIREWALLD && table.starts_with(FIREWALLD);
            chain["hook"] == "forward" && is_foreign && !is_block && table != RULES_TABLE
        };
        chains.into_iter().filter(is_wanted).map(Self).collect()
    }

    pub(super) fn is_for_bans(&self, is_v4: bool) -> bool {
        self.0["family"] != if is_v4 { "ip6" } else { "ip" }
            && self.0["prio"]
                .as_i64()
                .is_some_and(|priority| EARLY.contains(&priority))
    }

    pub(super) fn is_firewalld(&self) -> bool {
        self.0["table"] == FIREWALLD
    }

    /// Slow beside a block list: nft may fetch all sets of the table.
    fn rules(&self) -> Vec<Value> {
        let [family, table, name] = names(&self.0);
        list(&["chain", family, table, name], "rule").unwrap_or_default()
    }

    /// Lets containers out. firewalld itself decides about replies, and about clients after DNAT.
    pub(super) fn open_firewalld(&self) -> io::Result<()> {
        if self.rules().iter().any(admits_gateway) {
            return Ok(());
        }
        let [family, table, chain] = names(&self.0);
        let rule = format!("iifname {NEAR} accept comment \"{COMMENT}\"");
        match nft::load(&format!("insert rule {family} {table} {chain} {rule}\n")) {
            Err(error) if error.to_string().contains("not permitted") => join_zone(),
            loaded => loaded.map_err(io::Error::other),
        }
    }

    /// Undoes [`Self::open_firewalld`], and returns what it has removed.
    pub(super) fn close_firewalld(&self) -> io::Result<Option<String>> {
        let own = self.rules().into_iter().filter(is_ours);
        let commands: Vec<Value> = own.map(|rule| json!({"delete": {"rule": rule}})).collect();
        if commands.is_empty() {
            let has_left = firewalld(&format!("removeInterface ss {ZONE} {NEAR}")).is_ok();
            return Ok(has_left.then(|| format!("interface {NEAR} in zone {ZONE} of firewalld")));
        }
        nft::execute(&commands).map_err(io::Error::other)?;
        let [family, table, name] = names(&self.0);
        Ok(Some(format!(
            "rules in chain {name} of table {family} {table}"
        )))
    }
}

fn is_ours(rule: &Value) -> bool {
    rule["comment"] == COMMENT && admits_gateway(rule)
}

fn admits_gateway(rule: &Value) -> bool {
    names_gateway(rule) && kinds(rule).any(|kind| ["accept", "jump", "goto"].contains(&kind))
}

fn names_gateway(rule: &Value) -> bool {
    let expressions = rule["expr"].as_array().into_iter().flatten();
    expressions.map(|it| &it["match"]).any(|it| {
        it["op"] == "=="
            && it["left"]["meta"]["key"].is_string()
            && it["right"].to_string().contains(NEAR)
    })
}

/// It accepts everything, as the zone of Docker's bridges does.
const ZONE: &str = "trusted";

/// Since 2.2, firewalld lets nobody else write to its table. A zone that the administrator has chosen stays.
fn join_zone() -> io::Result<()> {
    if firewalld(&format!("getZoneOfInterface s {NEAR}"))?.trim_end() == "s \"\"" {
        firewalld(&format!("addInterface ss {ZONE} {NEAR}"))?;
        tracing::warn!(
            "added {NEAR} to zone {ZONE} of firewalld; containers reach all ports of this host, as Docker's do"
        );
    }
    Ok(())
}

fn firewalld(call: &str) -> io::Result<String> {
    const NAME: &str = "org.fedoraproject.FirewallD1";
    run(
        "busctl",
        &format!(
            "--timeout=5 --auto-start=no call {NAME} /org/fedoraproject/FirewallD1 {NAME}.zone {call}"
        ),
        "",
    )
}

/// The objects of one kind. A failure of nft is reported for our own tables.
pub(super) fn list(words: &[&str], kind: &str) -> Option<Vec<Value>> {
    let objects = nft::list(words).ok()??;
    Some(
        objects
            .iter()
            .filter_map(|object| object.get(kind).cloned())
            .collect(),
    )
}

pub(super) fn names(chain: &Value) -> [&str; 3] {
    ["family", "table", "name"].map(|key| chain[key].as_str().unwrap_or_default())
}

/// Of a rule's matches and statements.
fn kinds(rule: &Value) -> impl Iterator<Item = &str> {
    let expressions = rule["expr"].as_array().into_iter().flatten();
    expressions.filter_map(|it| Some(it.as_object()?.keys().next()?.as_str()))
}
