//! Reads and writes the tables of iptables, in both of its backends.

use std::{collections::BTreeSet, fs, io};

use ipnet::IpNet;
use overlay_model::TransitPools;
use serde_json::Value;

use super::{
    Opening, incompatible,
    nftables::names,
    placement::{
        Chains, DOCKER_INGRESS, DOCKER_USER, ISOLATION, OWN_CHAIN, OWN_ISOLATION, OWN_KNOWN,
        OWN_PORTS,
    },
};
use crate::host_network::{
    docker_ranges::BRIDGES,
    gateway::{NEAR, behind_gateway, front, own_front},
    nft::{self, RulesError},
};

/// Our chain in the table `raw`. A plain exception for Docker's bridge could not be told from an administrator's.
const OWN_REPLIES: &str = "OVERLAY-REPLIES";

/// The table `filter` of one backend and family.
#[derive(Debug)]
pub(super) struct Filter {
    program: &'static str,
    pub(super) is_v4: bool,
    chains: Chains,
    /// Docker's bridges, from Docker 28 on.
    pub(super) bridges: Vec<String>,
}

impl Filter {
    /// `known` are the chains of nftables, if nft has listed them. They spare a process for each chain that does not exist.
    pub(super) fn all(known: Option<&[Value]>) -> Vec<Self> {
        programs("filter")
            .filter_map(|(program, is_v4)| Self::read(program, is_v4, known))
            .collect()
    }

    fn read(program: &'static str, is_v4: bool, known: Option<&[Value]>) -> Option<Self> {
        let may_exist = |chain: &str| {
            let known = known.zip(program.strip_suffix("tables-nft"));
            known.is_none_or(|(all, family)| {
                all.iter().any(|it| names(it) == [family, "filter", chain])
            })
        };
        // iptables creates this one on demand.
        let listing = if may_exist("FORWARD") {
            list(program, "FORWARD")?
        } else {
            String::new()
        };
        let rules = |chain| {
            Some(rules_of(
                &may_exist(chain).then(|| list(program, chain))??,
                chain,
            ))
        };
        let own = [OWN_CHAIN, OWN_ISOLATION, OWN_KNOWN, OWN_PORTS]
            .map(|chain| Some((chain, rules(chain)?)));
        let chains = Chains {
            forward: rules_of(&listing, "FORWARD"),
            drops: listing.contains("-P FORWARD DROP"),
            user: rules(DOCKER_USER),
            isolation: rules(ISOLATION[0]),
            has_second_stage: rules(ISOLATION[1]).is_some(),
            has_ingress: rules(DOCKER_INGRESS).is_some(),
            own: own.into_iter().flatten().collect(),
        };
        let bridge = |rule: &String| Some(rule.strip_prefix("-o ")?.split(' ').next()?.to_owned());
        Some(Self {
            program,
            is_v4,
            chains,
            bridges: rules("DOCKER-BRIDGE")
                .iter()
                .flatten()
                .filter_map(bridge)
                .collect(),
        })
    }

    /// Whether Docker's rule for the subnet of a bridge is there.
    pub(super) fn masquerades(&self, subnet: IpNet) -> bool {
        let is_dockers = |rule: &String| {
            BRIDGES.iter().any(|bridge| {
                rule.starts_with(&format!("-s {subnet} ! -o {bridge} -j "))
                    && rule.ends_with("MASQUERADE")
            })
        };
        self.is_v4 && self.rules_in("nat", "POSTROUTING").iter().any(is_dockers)
    }

    fn rules_in(&self, table: &str, chain: &str) -> Vec<String> {
        let has_table = programs(table).any(|(program, _)| program == self.program);
        let listing = has_table.then(|| {
            run(
                self.program,
                &format!("--table {table} --list-rules {chain}"),
            )
        });
        rules_of(&listing.and_then(Result::ok).unwrap_or_default(), chain)
    }

    /// The rules in `DOCKER-USER` that may stop a packet.
    pub(super) fn bans(&self) -> impl Iterator<Item = &String> {
        let rules = self.chains.user.iter().flatten();
        rules.filter(|rule| !rule.ends_with("-j RETURN") && !rule.ends_with("-j ACCEPT"))
    }

    pub(super) fn is_in_nftables(&self) -> bool {
        self.program.ends_with("-nft")
    }

    /// What the administrator has to add, if `FORWARD` is closed and the agent leaves it so.
    pub(super) fn opening(&self, has_docker_run: bool, gateway: &str) -> Option<Opening> {
        let Self {
            program, chains, ..
        } = self;
        let number = chains.closed_at(has_docker_run, gateway)? + 1;
        let command = |side| format!("{program} -I FORWARD {number} {side} {gateway} -j ACCEPT");
        Some(Opening {
            chain: format!("chain FORWARD of {program}"),
            commands: ["-i", "-o"].map(command).into(),
        })
    }

    pub(super) fn has_dockers_mesh(&self) -> bool {
        self.chains.has_ingress
    }

    pub(super) fn accept_gateway(
        &self,
        has_docker_run: bool,
        pools: TransitPools,
    ) -> io::Result<()> {
        let bridged = pools
            .bridge
            .iter()
            .flat_map(|_| behind_gateway(pools, self.is_v4));
        let wanted = self
            .chains
            .with_ours(has_docker_run, &bridged.collect::<Vec<_>>());
        self.restore("filter", &self.chains.changes(&wanted))?;
        if wanted.behind_docker().is_some() {
            self.set_raw_rules(Some(pools))?;
        }
        Ok(())
    }

    /// Docker 28 drops packets for its containers' own addresses before connection tracking. Our published ports keep their
    /// clients' addresses, so replies from the front address need an exception. Returns whether anything has changed.
    fn set_raw_rules(&self, pools: Option<TransitPools>) -> io::Result<bool> {
        let exception = |front, rest: String| format!("-s {} -i {rest}", IpNet::from(front));
        let plain =
            pools.map(|it| exception(own_front(it, self.is_v4), format!("{NEAR} -j ACCEPT")));
        let fronts = pools.filter(|it| it.bridge.is_some()).into_iter();
        let fronts = fronts.flat_map(|it| [own_front(it, self.is_v4), front(it, self.is_v4)]);
        let bridged = fronts.map(|it| exception(it, format!("{} -j {OWN_REPLIES}", BRIDGES[0])));
        let bridged: BTreeSet<String> = bridged.collect();
        let mut present = self.rules_in("raw", "PREROUTING");
        let had_chain = present.iter().any(|it| it.ends_with(OWN_REPLIES));
        let stale = present.extract_if(.., |rule| {
            is_for_front(rule) && Some(&*rule) != plain.as_ref()
                || rule.ends_with(OWN_REPLIES) && !bridged.contains(rule)
        });
        let mut commands: Vec<String> = stale.map(|rule| format!("-D PREROUTING {rule}")).collect();
        // The administrator's earlier rules go on applying to Docker's routing mesh, which has the same address.
        let is_dockers = |it: &String| it.contains(" ! -i ") && it.ends_with("-j DROP");
        let number = present.iter().position(is_dockers).unwrap_or(present.len()) + 1;
        let added = bridged.iter().filter(|it| !present.contains(it));
        let added: Vec<String> = added
            .map(|it| format!("-I PREROUTING {number} {it}"))
            .collect();
        if !added.is_empty() {
            commands.insert(0, format!(":{OWN_REPLIES} - [0:0]"));
            commands.push(format!("-A {OWN_REPLIES} -j ACCEPT"));
            commands.extend(added);
        } else if had_chain && bridged.is_empty() {
            commands.extend(["-F", "-X"].map(|it| format!("{it} {OWN_REPLIES}")));
        }
        let missing = plain.filter(|rule| !present.contains(rule));
        commands.extend(missing.map(|rule| format!("-I PREROUTING {rule}")));
        self.restore("raw", &commands)
    }

    pub(super) fn remove_rules(&self) -> io::Result<Option<String>> {
        let changes = self.chains.changes(&self.chains.without_ours());
        let (had_filter, had_raw) = (self.restore("filter", &changes)?, self.set_raw_rules(None)?);
        if had_raw && self.is_in_nftables() {
            self.remove_empty_raw().map_err(io::Error::other)?;
        }
        Ok((had_filter || had_raw).then(|| format!("rules of {}", self.program)))
    }

    /// iptables has made the table for our rule, and does not remove it.
    fn remove_empty_raw(&self) -> Result<(), RulesError> {
        let family = if self.is_v4 { "ip" } else { "ip6" };
        let is_idle = |object: &Value| {
            ["metainfo", "table"]
                .iter()
                .any(|kind| object.get(kind).is_some())
                || object["chain"]["policy"] == "accept"
        };
        let objects = nft::list(&["table", family, "raw"])?;
        if objects.is_some_and(|objects| objects.iter().all(is_idle)) {
            nft::load(&format!("delete table {family} raw\n"))?;
        }
        Ok(())
    }

    /// Executes the commands as one transaction, so that no packet is lost while rules move. False if there are none.
    fn restore(&self, table: &str, commands: &[String]) -> io::Result<bool> {
        if commands.is_empty() {
            return Ok(false);
        }
        let script = format!("*{table}\n{}\nCOMMIT\n", commands.join("\n"));
        let program = format!("{}-restore", self.program);
        super::run(&program, "--wait 5 --noflush", &script).map(|_| true)
    }
}

/// Whether a rule in `raw` is ours, for this or an earlier front address. That is the first of a pool, so a multiple of four.
fn is_for_front(rule: &str) -> bool {
    let Some((source, ending)) = rule.split_once(&format!(" -i {NEAR} ")) else {
        return false;
    };
    let is_front = |it: IpNet| {
        it.prefix_len() == it.max_prefix_len()
            && IpNet::new_assert(it.addr(), it.prefix_len() - 2).network() == it.addr()
    };
    ending == "-j ACCEPT" && source.trim_start_matches("-s ").parse().is_ok_and(is_front)
}

/// The rules of iptables-legacy that concern ours. They change without a notification.
pub(super) fn legacy_rules() -> Vec<String> {
    let mut rules = Vec::new();
    for (program, _) in legacy_programs("filter") {
        let listing = run(program, "--list-rules").unwrap_or_default();
        let lines = listing
            .lines()
            .filter(|it| it.contains("FORWARD") || it.contains("DOCKER-"));
        rules.extend(lines.map(str::to_owned));
    }
    for (program, _) in legacy_programs("nat").filter(|(_, is_v4)| *is_v4) {
        rules.extend(run(program, "--table nat --list-rules POSTROUTING"));
    }
    rules
}

/// The rules of this table, from each program of iptables-legacy that has it.
pub(crate) fn legacy_listings(table: &str) -> impl Iterator<Item = String> {
    let arguments = format!("--table {table} --list-rules");
    legacy_programs(table).flat_map(move |(program, _)| run(program, &arguments))
}

fn programs(table: &str) -> impl Iterator<Item = (&'static str, bool)> {
    [("iptables-nft", true), ("ip6tables-nft", false)]
        .into_iter()
        .chain(legacy_programs(table))
}

/// Those whose table is in use, with whether they are for IPv4. The others would load it.
fn legacy_programs(table: &str) -> impl Iterator<Item = (&'static str, bool)> {
    [("iptables-legacy", true), ("ip6tables-legacy", false)]
        .into_iter()
        .filter(move |(_, is_v4)| {
            let family = if *is_v4 { "ip" } else { "ip6" };
            let names = fs::read_to_string(format!("/proc/thread-self/net/{family}_tables_names"));
            names.is_ok_and(|names| names.contains(table))
        })
}

fn list(program: &str, chain: &str) -> Option<String> {
    match run(program, &format!("--list-rules {chain}")) {
        Err(error) if error.to_string().contains("is incompatible") => {
            let listing = incompatible::list(program.strip_suffix("tables-nft")?, chain)?;
            // Otherwise it is an administrator's chain of nftables with this name.
            (chain != "FORWARD" || listing.contains("-j DOCKER")).then_some(listing)
        }
        listed => listed.ok(),
    }
}

fn rules_of(listing: &str, chain: &str) -> Vec<String> {
    let start = format!("-A {chain} ");
    let rules = listing.lines().filter_map(|line| line.strip_prefix(&start));
    rules.map(str::to_owned).collect()
}

fn run(program: &str, arguments: &str) -> io::Result<String> {
    super::run(program, &format!("--wait 5 {arguments}"), "")
}
