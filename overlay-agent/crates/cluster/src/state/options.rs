//! Driver options of networks that have an effect; others are stored and shown, as Docker does.

use std::collections::BTreeMap;

use ipnet::IpNet;
use overlay_model::{
    ClusterNetwork, ClusterService, SourceCheck, Vni,
    policy::{self, Direction},
    rule,
    spelling::likely_option,
    subnet::least_mtu,
    typed,
};

use super::ChangeRefusal;

/// The network's packets are encrypted on the underlay.
pub const ENCRYPTED: &str = "encrypted";

/// Maximum size of an IP packet inside the network, bytes.
pub const MTU: &str = "com.docker.network.driver.mtu";

/// The VNI. Only one: all subnets of a network share it.
pub const VNI: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// Characters of a value that an error repeats.
const SHOWN: usize = 200;

/// Options by name, as typed.
type Typed = BTreeMap<String, String>;

fn known() -> [&'static str; 9] {
    [
        ENCRYPTED,
        ClusterNetwork::MULTICAST,
        ClusterNetwork::DIRECT_ROUTING,
        SourceCheck::NAME,
        Direction::From.key(),
        Direction::To.key(),
        policy::MODE,
        MTU,
        VNI,
    ]
}

/// The options that look like a supported one which is missing, each with that one.
pub fn misspelt_options(
    options: &BTreeMap<String, String>,
) -> impl Iterator<Item = (&str, &'static str)> {
    options.keys().filter_map(|name| {
        let meant = likely_option(name, known())?;
        (!options.contains_key(meant)).then_some((name.as_str(), meant))
    })
}

/// Gives an option's value the form that nodes of every release read. A value that cannot be read stays, and is refused later.
pub fn normalise(option: &str, value: &mut String) {
    let is_stored = typed::stored_switch(value).is_some();
    *value = match (option, typed::switch(value)) {
        // Docker encrypts whatever the value is, even `no`.
        (ENCRYPTED, _) if !is_stored => "true".to_owned(),
        (
            ClusterNetwork::MULTICAST | ClusterNetwork::DIRECT_ROUTING | ClusterService::DSR,
            Ok(is_on),
        ) if !is_stored => is_on.to_string(),
        (SourceCheck::NAME, Ok(is_on)) => if is_on { "on" } else { "off" }.to_owned(),
        (policy::MODE | ClusterService::BALANCE, _) => typed::bare(value).to_ascii_lowercase(),
        (MTU | VNI, _) => typed::bare(value).to_owned(),
        _ => return,
    };
}

/// Whether this driver reads an option of a network.
pub fn is_supported(option: &str) -> bool {
    known().contains(&option)
}

/// Checks the normalised options of a new network, as far as that needs no manager.
pub fn check_new_network(
    options: &BTreeMap<String, String>,
    subnets: &[IpNet],
    is_ingress: bool,
) -> Result<(), ChangeRefusal> {
    /// The outer headers on an IPv4 underlay, bytes.
    const LEAST_OVERHEAD: u32 = 50;
    check_node_options(options)?;
    check_direct_routing(options, encrypted(options)?, is_ingress)?;
    vni(options)?;
    mtu(options, subnets, LEAST_OVERHEAD).map(drop)
}

/// Warns of the values of `encrypted` that read like off, but encrypt.
pub fn encrypts_nevertheless(options: &BTreeMap<String, String>) -> Option<String> {
    let value = options.get(ENCRYPTED)?;
    (typed::stored_switch(value).is_none() && typed::switch(value) == Ok(false)).then(|| {
        format!("{ENCRYPTED}={value} encrypts the network, as it does on Docker's own driver")
    })
}

/// Warns of the values of `encrypted` that mean the opposite to Docker.
pub fn only_docker_encrypts(options: &BTreeMap<String, String>) -> Option<String> {
    let value = options.get(ENCRYPTED).filter(|it| is_on(it) == Ok(false))?;
    Some(format!(
        "{ENCRYPTED}={value} leaves the network unencrypted, but Docker's own driver would encrypt it"
    ))
}

/// Warns of options without an effect, which are often misspelt.
pub fn without_effect(options: &BTreeMap<String, String>) -> Option<String> {
    let known = known();
    let unknown = options
        .keys()
        .filter(|name| !known.contains(&name.as_str()));
    let unknown: Vec<&str> = unknown.map(String::as_str).collect();
    (!unknown.is_empty()).then(|| {
        format!(
            "unsupported options have no effect: {} (supported options: {})",
            unknown.join(", "),
            known.join(", ")
        )
    })
}

/// Checks the options that only nodes read. The managers' log cannot refuse them: earlier releases took any value.
pub fn check_node_options(options: &BTreeMap<String, String>) -> Result<(), ChangeRefusal> {
    read(options, ClusterNetwork::MULTICAST, is_on)?;
    for direction in Direction::BOTH {
        read(options, direction.key(), rule::parse)?;
    }
    read(options, policy::MODE, |mode| match mode {
        policy::AUDIT | policy::ENFORCE => Ok(()),
        _ => Err("expected `audit` or `enforce`".to_owned()),
    })?;
    read(options, SourceCheck::NAME, str::parse::<SourceCheck>).map(drop)
}

/// Checks the option `direct-routing` for a network of this kind.
pub fn check_direct_routing(
    options: &BTreeMap<String, String>,
    is_encrypted: bool,
    is_ingress: bool,
) -> Result<(), ChangeRefusal> {
    let check = |value: &str| match is_on(value)? {
        true if is_encrypted => Err("an encrypted network cannot use direct routing".to_owned()),
        true if is_ingress => Err("the ingress network cannot use direct routing".to_owned()),
        true | false => Ok(()),
    };
    read(options, ClusterNetwork::DIRECT_ROUTING, check).map(drop)
}

/// The requested VNI.
pub(super) fn vni(options: &Typed) -> Result<Option<Vni>, ChangeRefusal> {
    read(options, VNI, parse_vni)
}

pub fn encrypted(options: &BTreeMap<String, String>) -> Result<bool, ChangeRefusal> {
    Ok(read(options, ENCRYPTED, is_on)?.unwrap_or(false))
}

/// The MTU of a network with these subnets; `overhead` is the size of the underlay's outer headers in bytes.
pub(super) fn mtu(
    options: &Typed,
    subnets: &[IpNet],
    overhead: u32,
) -> Result<Option<u32>, ChangeRefusal> {
    read(options, MTU, |text| parse_mtu(text, subnets, overhead))
}

fn read<T>(
    options: &Typed,
    option: &str,
    parse: impl FnOnce(&str) -> Result<T, String>,
) -> Result<Option<T>, ChangeRefusal> {
    let Some(value) = options.get(option) else {
        return Ok(None);
    };
    parse(value)
        .map(Some)
        .map_err(|problem| ChangeRefusal::NetworkOption {
            option: option.to_owned(),
            value: value.chars().take(SHOWN).collect(),
            problem,
        })
}

fn parse_vni(text: &str) -> Result<Vni, String> {
    let number: u32 = text
        .trim()
        .parse()
        .map_err(|_no_number| "expected a single VNI from 1 to 16777215".to_owned())?;
    Vni::try_from(number).map_err(|error| error.to_string())
}

fn is_on(text: &str) -> Result<bool, String> {
    typed::stored_switch(text).ok_or_else(|| "expected `true`, `false` or no value".to_owned())
}

fn parse_mtu(text: &str, subnets: &[IpNet], overhead: u32) -> Result<u32, String> {
    let (family, least) = least_mtu(subnets);
    let most = u32::from(u16::MAX) - overhead;
    let number: u32 = text
        .trim()
        .parse()
        .map_err(|_no_number| format!("expected a number from {least} to {most}"))?;
    if number < least {
        Err(format!("must be at least {least} for {family}"))
    } else if number > most {
        Err(format!(
            "must be at most {most} to allow for {overhead} bytes of outer headers"
        ))
    } else {
        Ok(number)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn one(name: &str, value: &str) -> Typed {
        [(name.to_owned(), value.to_owned())].into()
    }

    #[test]
    fn every_value_encrypts_but_the_two_that_get_a_warning() {
        for value in ["", "true", "True", "yes", "1", "no", "False", "false", "0"] {
            let mut options = one(ENCRYPTED, value);
            let is_surprising = encrypts_nevertheless(&options).is_some();
            normalise(ENCRYPTED, options.get_mut(ENCRYPTED).unwrap());

            assert_eq!(is_surprising, ["no", "False"].contains(&value), "{value}");
            let is_off = ["false", "0"].contains(&value);
            assert_eq!(encrypted(&options), Ok(!is_off), "{value}");
            assert_eq!(only_docker_encrypts(&options).is_some(), is_off, "{value}");
        }
    }

    #[test]
    fn misspelt_options_are_told_from_those_of_others() {
        for (name, meant) in [
            ("encrypt", Some(ENCRYPTED)),
            ("Encryption", Some(ENCRYPTED)),
            ("encrpyted", Some(ENCRYPTED)),
            ("com.docker.network.driver.encrypted", Some(ENCRYPTED)),
            ("mtu", Some(MTU)),
            ("com.docker.network.mtu", Some(MTU)),
            ("source_check", Some(SourceCheck::NAME)),
            (ENCRYPTED, None),
            (MTU, None),
            ("com.docker.network.enable_ipv6", None),
        ] {
            let found = misspelt_options(&one(name, "")).next().map(|it| it.1);
            assert_eq!(found, meant, "{name}");
        }
    }

    #[test]
    fn options_without_an_effect_are_named() {
        let warning = |names: &[&str]| {
            let options = names.iter().map(|name| ((*name).to_owned(), String::new()));
            without_effect(&options.collect())
        };
        let message = "unsupported options have no effect: bogus, mtu (supported options: encrypted, multicast, \
             direct-routing, source-check, allow-from, allow-to, policy, \
             com.docker.network.driver.mtu, com.docker.network.driver.overlay.vxlanid_list)";

        assert_eq!(warning(&[]), None);
        assert_eq!(warning(&[ENCRYPTED, MTU, VNI]), None);
        assert_eq!(
            warning(&["mtu", ENCRYPTED, "bogus"]).as_deref(),
            Some(message)
        );
    }

    #[test]
    fn every_switch_is_stored_as_earlier_releases_read_it() {
        for (option, value, stored) in [
            (ClusterNetwork::DIRECT_ROUTING, "Yes", "true"),
            (ClusterNetwork::DIRECT_ROUTING, "", ""),
            (ClusterNetwork::MULTICAST, "\"off\"", "false"),
            (ClusterService::DSR, "ON", "true"),
            (SourceCheck::NAME, "false", "off"),
            (SourceCheck::NAME, "1", "on"),
            (policy::MODE, "'Audit'", "audit"),
        ] {
            let mut value = value.to_owned();
            normalise(option, &mut value);

            assert_eq!(value, stored, "{option}");
            assert_eq!(check_new_network(&one(option, stored), &[], false), Ok(()));
        }
        assert!(check_new_network(&one(ClusterNetwork::MULTICAST, "ture"), &[], false).is_err());
    }
}
