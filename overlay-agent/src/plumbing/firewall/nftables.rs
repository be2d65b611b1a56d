//! Base chains at the forward hook that iptables does not manage.

use std::{io, ops::Range};

use serde_json::{Value, json};

use super::{COMMENT, run};
use crate::plumbing::{RULES_TABLE, gateway::NEAR, nft};

/// Priorities of chains for bans, such as fail2ban's. Lower ones are those of `mangle` and of kube-proxy.
const EARLY: Range<i64> = -99..0;

/// The name of its table. Those that begin with it stop all traffic on purpose, during a reload or in panic mode.
const FIREWALLD: &str = "firewalld";

#[derive(Debug)]
pub(super) struct ForwardChain {
    /// As nft lists them.
    chain: Value,
    rules: Vec<Value>,
    /// Whether its table also limits what the host sends, as the kill switch of a VPN does.
    limits_output: bool,
}

impl ForwardChain {
    /// `has_iptables` says whether iptables reads its table for IPv4, or for IPv6.
    pub(super) fn all(has_iptables: impl Fn(bool) -> bool) -> Vec<Self> {
        let chains = list(&["chains"], "chain");
        let read = |chain: &Value| {
            let [family, table, name] = names(chain);
            let is_foreign = match family {
                "ip" | "ip6" => {
                    (table, name) != ("filter", "FORWARD") || !has_iptables(family == "ip")
                }
                _ => family == "inet",
            };
            let is_block = table != FIREWALLD && table.starts_with(FIREWALLD);
            (chain["hook"] == "forward" && is_foreign && !is_block && table != RULES_TABLE).then(
                || Self {
                    chain: chain.clone(),
                    rules: list(&["chain", family, table, name], "rule"),
                    limits_output: chains.iter().any(|other| {
                        names(other)[..2] == [family, table]
                            && other["hook"] == "output"
                            && other["policy"] == "drop"
                    }),
                },
            )
        };
        chains.iter().filter_map(read).collect()
    }

    pub(super) fn is_for_bans(&self, is_v4: bool) -> bool {
        self.chain["family"] != if is_v4 { "ip6" } else { "ip" }
            && self.chain["prio"]
                .as_i64()
                .is_some_and(|priority| EARLY.contains(&priority))
    }

    /// Leaves a chain alone that accepts packets of the gateway already, whoever wrote that.
    pub(super) fn accept_gateway(&self) -> io::Result<()> {
        let end = self.rules.iter().find(|rule| {
            kinds(rule).any(is_refusal)
                && kinds(rule).all(|kind| is_refusal(kind) || ["counter", "log"].contains(&kind))
        });
        let knows_gateway =
            |rule: &Value| rule["expr"].to_string().contains(NEAR) && !kinds(rule).any(is_refusal);
        if end.is_none() && self.chain["policy"] != "drop" || self.rules.iter().any(knows_gateway) {
            return Ok(());
        }
        // firewalld refuses packets in the chains of its zones.
        let before = if self.is_firewalld() {
            self.rules.first()
        } else {
            end
        };
        let commands = ["iifname", "oifname"].map(|side| {
            let mut expressions = vec![json!({"match": {"op": "==", "left": {"meta": {"key": side}}, "right": NEAR}})];
            if self.limits_output && side == "iifname" {
                let states = ["established", "related"];
                expressions.push(json!({"match": {"op": "in", "left": {"ct": {"key": "state"}}, "right": states}}));
            }
            expressions.push(json!({"accept": null}));
            let [family, table, chain] = names(&self.chain);
            let mut rule = json!({"family": family, "table": table, "chain": chain, "comment": COMMENT, "expr": expressions});
            let Some(before) = before else {
                return json!({"add": {"rule": rule}});
            };
            rule["handle"] = before["handle"].clone();
            json!({"insert": {"rule": rule}})
        });
        match nft::execute(&commands) {
            Err(error) if self.is_firewalld() && error.to_string().contains("not permitted") => {
                join_zone()
            }
            executed => executed.map_err(io::Error::other),
        }
    }

    pub(super) fn remove_rules(&self) -> io::Result<Option<String>> {
        let own = self.rules.iter().filter(|rule| rule["comment"] == COMMENT);
        let commands: Vec<Value> = own.map(|rule| json!({"delete": {"rule": rule}})).collect();
        if commands.is_empty() {
            let has_left = self.is_firewalld()
                && firewalld(&format!("removeInterface ss {ZONE} {NEAR}")).is_ok();
            return Ok(has_left.then(|| format!("interface {NEAR} in zone {ZONE} of firewalld")));
        }
        nft::execute(&commands).map_err(io::Error::other)?;
        let [family, table, name] = names(&self.chain);
        Ok(Some(format!(
            "rules in chain {name} of table {family} {table}"
        )))
    }

    fn is_firewalld(&self) -> bool {
        self.chain["table"] == FIREWALLD
    }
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
    )
}

/// The objects of one kind. A failure of nft is reported for our own tables.
fn list(words: &[&str], kind: &str) -> Vec<Value> {
    let objects = nft::list(words).ok().flatten().unwrap_or_default();
    objects
        .iter()
        .filter_map(|object| object.get(kind).cloned())
        .collect()
}

fn names(chain: &Value) -> [&str; 3] {
    ["family", "table", "name"].map(|key| chain[key].as_str().unwrap_or_default())
}

/// Of a rule's matches and statements.
fn kinds(rule: &Value) -> impl Iterator<Item = &str> {
    let expressions = rule["expr"].as_array().into_iter().flatten();
    expressions.filter_map(|it| Some(it.as_object()?.keys().next()?.as_str()))
}

fn is_refusal(kind: &str) -> bool {
    ["drop", "reject"].contains(&kind)
}
