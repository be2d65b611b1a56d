//! The rules that an administrator has written, in nftables and in iptables-legacy.

use super::{
    legacy_listings,
    listing::{Chain, Ruleset, Set, without_counters, words},
};
use crate::host_network::{is_own_table, nft};

/// The beginning of the names of the agent's chains in iptables.
pub(in crate::host_network) const OWN_CHAINS: &str = "OVERLAY-";

#[derive(Clone, Debug, Eq, PartialEq)]
pub(crate) struct Rule {
    /// As its author would write it.
    pub(crate) text: String,
    /// The same with the devices of its chain, and with the elements of each set in place of its name.
    pub(crate) expanded: String,
}

/// The rules of each chain; `None` if nft fails. It lists the whole firewall.
pub(crate) fn chains() -> Option<Vec<Vec<Rule>>> {
    let ruleset = Ruleset::read(&nft::text(&["ruleset"])?);
    let mut chains = of_ruleset(ruleset, |set| {
        let listing =
            nft::text_with_elements(&[&set.kind, &set.family, &set.table, &set.name[1..]])?;
        Some(Ruleset::read(&listing).sets.pop()?.elements)
    })?;
    for table in ["raw", "mangle", "nat", "filter"] {
        for listing in legacy_listings(table) {
            chains.extend(of_ruleset(
                Ruleset::read_iptables("", table, &listing),
                |_| None,
            )?);
        }
    }
    Some(chains)
}

/// `list` is only asked for the sets that these rules use. Dynamic ones are left out: they can have millions of elements, which no
/// administrator has written.
pub(in crate::host_network) fn of_ruleset(
    Ruleset {
        mut chains,
        mut sets,
    }: Ruleset,
    list: impl Fn(&Set) -> Option<String>,
) -> Option<Vec<Vec<Rule>>> {
    // firewalld has the agent's gateway in Docker's zone.
    chains.retain(|it| {
        !is_own_table(&it.table) && it.table != "firewalld" && !it.name.starts_with(OWN_CHAINS)
    });
    let is_of = |set: &Set, chain: &Chain| set.table == chain.table && set.family == chain.family;
    sets.retain(|set| {
        let mut rules = chains
            .iter()
            .filter(|it| is_of(set, it))
            .flat_map(|it| &it.rules);
        !set.is_dynamic && rules.any(|rule| words(rule).contains(&set.name.as_str()))
    });
    for set in &mut sets {
        set.elements = list(set)?;
    }
    let rule = |chain: &Chain, rule: &str| {
        let text = without_counters(rule);
        let expanded = words(&text).into_iter().map(|word| {
            let set = sets.iter().find(|it| it.name == word && is_of(it, chain));
            set.map_or(word, |it| &it.elements)
        });
        let devices = chain.devices.iter().map(String::as_str);
        let expanded = devices.chain(expanded).collect::<Vec<_>>().join(" ");
        Rule { text, expanded }
    };
    let rules = |chain: &Chain| chain.rules.iter().map(|it| rule(chain, it)).collect();
    Some(chains.iter().map(rules).collect())
}
