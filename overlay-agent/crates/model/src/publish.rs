//! Parses `--publish` and the label `overlay.publish`, in Docker's short and long syntax.
//!
//! | value | meaning |
//! |---|---|
//! | `8080:80` | port 8080 on the node maps to port 80 |
//! | `80` | any free port on the node maps to port 80 |
//! | `192.0.2.1:8080:80`, `[2001:db8::1]::80` | only at this address |
//! | `53:53/udp` | a protocol other than TCP |
//! | `8000-8010:80-90` | eleven ports, one by one |
//! | `10000-20000:10000-20000/udp` | the same for a long range, which is one request |
//! | `8080:80,from=10.0.0.0/8` | only for these clients; list more after further commas |
//! | `published=8080,target=80,protocol=tcp,mode=host` | the long syntax |

use std::{collections::BTreeSet, net::IpAddr, ops::RangeInclusive};

use ipnet::IpNet;

use super::{PortSpec, Protocol, PublishMode, typed::tidy_list};

/// Parses one value of `--publish`. `mode` is the default mode.
pub fn parse(text: &str, mode: PublishMode) -> Result<Vec<PortSpec>, String> {
    let (first, options) = text.split_once(',').unwrap_or((text, ""));
    if first.contains('=') {
        long(text, mode)
    } else if options.is_empty() {
        short(text, mode)
    } else {
        restricted(first, options, mode)
    }
    .map_err(|problem| format!("`{text}`: {problem}"))
}

/// Parses all values of `--publish`, and rejects a port that is published twice.
pub fn several(texts: &[String], mode: PublishMode) -> Result<Vec<PortSpec>, String> {
    let mut ports: Vec<PortSpec> = Vec::new();
    for text in texts {
        for spec in parse(text, mode)? {
            if let Some(port) = ports.iter().find_map(|other| collision(other, &spec)) {
                let protocol = spec.protocol;
                return Err(format!(
                    "port {port}/{protocol} is published more than once"
                ));
            }
            ports.push(spec);
        }
    }
    Ok(ports)
}

/// Splits a list such as `80:80, 443:443,from=10.0.0.0/8` into values of `--publish`. A comma also comes before each option.
pub fn split_list(list: &str) -> Result<Vec<String>, String> {
    let list = tidy_list(list);
    // The rest may have been a restriction, in a variable that is not set.
    if list.ends_with(',') {
        return Err("it ends with a comma".to_owned());
    }
    let mut values: Vec<String> = Vec::new();
    for word in &words(&list) {
        let mut parts = word.split(',').filter(|part| !part.is_empty());
        let Some(first) = parts.next() else { continue };
        if is_from(first) && !word.contains("target=") {
            return Err(format!(
                "`{word}` may be meant for one port or for all; add it to each port without a space, as in 8080:80,from=10.0.0.0/8"
            ));
        }
        let mut value = first.to_owned();
        let mut follows_bare_port = false;
        for part in parts {
            if part.contains('=') && follows_bare_port {
                return Err(format!(
                    "in `{word}`, `{part}` may be meant for one port or for all; separate the ports with spaces"
                ));
            } else if part.contains('=') || clients(part).is_ok() {
                value = format!("{value},{part}");
            } else {
                follows_bare_port = !value.contains('=');
                values.push(std::mem::replace(&mut value, part.to_owned()));
            }
        }
        values.push(value);
    }
    Ok(values)
}

/// Splits a list at those spaces after which another port begins.
fn words(text: &str) -> Vec<String> {
    let keys = |word: &str| -> Vec<String> {
        let pairs = word.split(',').filter_map(|part| part.split_once('='));
        pairs.map(|(key, _)| key.to_ascii_lowercase()).collect()
    };
    let (mut words, mut has_open_port) = (Vec::<String>::new(), false);
    // The keys of the last word.
    let mut known = BTreeSet::new();
    for word in text.split_whitespace() {
        let (first, own) = (word.split(',').next().unwrap_or(word), keys(word));
        let is_new = |key: &String| key == "from" || !known.contains(key);
        let is_long = |last: &str| last.split(',').next().is_some_and(|it| it.contains('='));
        let continues = |last: &str| {
            if is_from(first) && !word.contains("target=") {
                // Otherwise it may also be meant for that port.
                !has_open_port
            } else if first.contains('=') {
                is_long(last) && own.iter().all(is_new)
            } else {
                known.contains("from") && clients(first).is_ok()
            }
        };
        match words.last_mut() {
            Some(last) if continues(last) => last.extend([",", word]),
            last => {
                has_open_port |= last.is_some() && !known.contains("from");
                known.clear();
                words.push(word.to_owned());
            }
        }
        known.extend(own);
    }
    words
}

/// Warns of the subnets in `from=` that have host bits. `192.168.1.10/2` is probably a slip, and admits a quarter of the internet.
pub fn host_bits(list: &str) -> Vec<String> {
    let list = tidy_list(list);
    let subnets = list.split([' ', ',', '=']);
    let subnets = subnets.filter_map(|word| word.parse::<IpNet>().ok());
    let odd = subnets.filter(|subnet| *subnet != subnet.trunc());
    odd.map(|it| format!("from={it} has host bits, and admits all of {}", it.trunc()))
        .collect()
}

fn is_from(option: &str) -> bool {
    option
        .split_once('=')
        .is_some_and(|(key, _)| key.trim().eq_ignore_ascii_case("from"))
}

/// The first port that both publish.
fn collision(one: &PortSpec, other: &PortSpec) -> Option<u16> {
    let (one_port, other_port) = (one.published?, other.published?);
    let first = one_port.max(other_port);
    one.at(one_port)
        .meets(&other.at(other_port))
        .then_some(first)
}

/// The short syntax followed by `from=` options.
fn restricted(ports: &str, options: &str, mode: PublishMode) -> Result<Vec<PortSpec>, String> {
    let mut from = BTreeSet::new();
    for option in options.split(',') {
        match option.split_once('=') {
            Some((_, value)) if is_from(option) => from.insert(clients(value)?),
            None if !from.is_empty() => from.insert(clients(option)?),
            _ => {
                return Err(format!(
                    "unknown option `{option}`: the short syntax only supports from=10.0.0.0/8; use the long \
                     syntax for other options"
                ));
            }
        };
    }
    let mut specs = short(ports, mode)?;
    for spec in &mut specs {
        spec.from.clone_from(&from);
    }
    Ok(specs)
}

/// A block of addresses, or a single one.
fn clients(text: &str) -> Result<IpNet, String> {
    let text = text.trim();
    let block = text.parse::<IpNet>().map(|block| block.trunc());
    let block = block.or_else(|_| text.parse::<IpAddr>().map(IpNet::from));
    block.map_err(|_no_address| {
        format!("invalid source `{text}`: expected a subnet or address, such as from=10.0.0.0/8 or from=2001:db8::7")
    })
}

/// `[[ADDRESS:][PUBLISHED]:]TARGET[/PROTOCOL]`.
fn short(text: &str, mode: PublishMode) -> Result<Vec<PortSpec>, String> {
    let (ports, protocol) = match text.split_once('/') {
        Some((ports, name)) => (ports, protocol(name)?),
        None => (text, Protocol::default()),
    };
    let (before, target) = match ports.rsplit_once(':') {
        Some((before, target)) => (Some(before), target),
        None => (None, ports),
    };
    let (address, published) = match before.map(split_address) {
        None => (None, ""),
        Some((address, published)) => (address.map(parse_address).transpose()?, published),
    };
    let published = if published.is_empty() {
        None
    } else {
        open_range(published)?
    };
    let spec = PortSpec {
        protocol,
        published: None,
        target: 0,
        mode,
        address,
        following: 0,
        from: BTreeSet::new(),
    };
    expand(spec, published, range(target)?)
}

/// Splits the optional address from the published port.
fn split_address(text: &str) -> (Option<&str>, &str) {
    if text.ends_with(']') {
        return (Some(text), "");
    }
    match text.rsplit_once(':') {
        Some((address, published)) => (Some(address), published),
        None if text.contains('.') => (Some(text), ""),
        None => (None, text),
    }
}

fn parse_address(text: &str) -> Result<IpAddr, String> {
    let bare = text
        .strip_prefix('[')
        .and_then(|text| text.strip_suffix(']'));
    let parsed = match bare {
        Some(bare) => bare.parse().map(IpAddr::V6),
        None => text.parse().map(IpAddr::V4),
    };
    parsed.map_err(|_no_address| {
        format!("`{text}` is not a valid IP address: expected an address such as 192.0.2.1 or [2001:db8::1] \
             before the ports")
    })
}

/// `target=T,published=P,protocol=NAME,mode=ingress|host,from=CLIENTS`, in any order.
fn long(text: &str, default: PublishMode) -> Result<Vec<PortSpec>, String> {
    let mut spec = PortSpec {
        protocol: Protocol::default(),
        published: None,
        target: 0,
        mode: default,
        address: None,
        following: 0,
        from: BTreeSet::new(),
    };
    let (mut published, mut target) = (None, None);
    for pair in text.split(',') {
        if let (Ok(more), false) = (clients(pair), spec.from.is_empty()) {
            spec.from.insert(more);
            continue;
        }
        let (key, value) = pair.split_once('=').ok_or_else(|| {
            format!("invalid field `{pair}`: expected a key=value pair such as target=80")
        })?;
        match &*key.trim().to_ascii_lowercase() {
            "target" => target = Some(range(value)?),
            "published" => published = open_range(value)?,
            "protocol" => spec.protocol = protocol(value)?,
            "mode" => spec.mode = publish_mode(value)?,
            "from" => {
                spec.from.insert(clients(value)?);
            }
            unknown => {
                return Err(format!(
                    "unknown key `{unknown}`: expected target, published, protocol, mode or from"
                ));
            }
        }
    }
    let target =
        target.ok_or_else(|| "missing target port; add one, such as target=80".to_owned())?;
    expand(spec, published, target)
}

fn expand(
    spec: PortSpec,
    published: Option<RangeInclusive<u16>>,
    target: RangeInclusive<u16>,
) -> Result<Vec<PortSpec>, String> {
    if let Some(published) = &published
        && published.len() != target.len()
    {
        let (from, to) = (published.len(), target.len());
        return Err(format!(
            "the published and target port ranges must be the same size, but are {from} and {to}"
        ));
    }
    let range = PortSpec {
        published: published.map(|ports| *ports.start()),
        target: *target.start(),
        following: target.end() - target.start(),
        ..spec
    };
    Ok(range.split().collect())
}

/// A range of published ports; 0 stands for any free one.
fn open_range(text: &str) -> Result<Option<RangeInclusive<u16>>, String> {
    if text.trim() == "0" {
        return Ok(None);
    }
    range(text).map(Some)
}

/// `80` or `80-90`.
fn range(text: &str) -> Result<RangeInclusive<u16>, String> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let (first, last) = (port(first)?, port(last)?);
    if first > last {
        return Err(format!(
            "invalid port range `{text}`: the start is greater than the end"
        ));
    }
    Ok(first..=last)
}

fn port(text: &str) -> Result<u16, String> {
    match text.trim().parse() {
        Ok(0) | Err(_) => Err(format!("`{text}` is not a valid port: expected 1 to 65535")),
        Ok(port) => Ok(port),
    }
}

fn protocol(text: &str) -> Result<Protocol, String> {
    let parsed = text.trim().to_ascii_lowercase().parse();
    parsed.map_err(|_unknown| format!("invalid protocol `{text}`: expected tcp, udp or sctp"))
}

fn publish_mode(text: &str) -> Result<PublishMode, String> {
    match text.trim().to_ascii_lowercase().as_str() {
        "ingress" => Ok(PublishMode::Ingress),
        "host" => Ok(PublishMode::Host),
        _ => Err(format!("invalid mode `{text}`: expected ingress or host")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// One port as `address published target protocol`, with `-` for what is open.
    fn shown(spec: &PortSpec) -> String {
        let open = |text: Option<String>| text.unwrap_or_else(|| "-".to_owned());
        let more = match spec.following {
            0 => String::new(),
            following => format!(" +{following}"),
        };
        let from: Vec<String> = spec
            .from
            .iter()
            .map(|clients| format!(" {clients}"))
            .collect();
        let from = from.concat();
        let address = open(spec.address.map(|address| address.to_string()));
        let published = open(spec.published.map(|port| port.to_string()));
        let (target, protocol) = (spec.target, spec.protocol);
        format!("{address} {published} {target} {protocol}{more}{from}")
    }

    fn parsed(text: &str) -> Vec<String> {
        let ports = parse(text, PublishMode::Ingress).unwrap();
        assert!(
            ports.iter().all(|spec| spec.mode == PublishMode::Ingress),
            "{text}"
        );
        ports.iter().map(shown).collect()
    }

    #[test]
    fn both_spellings_are_read() {
        for (text, expected) in [
            ("80", "- - 80 tcp"),
            (":80", "- - 80 tcp"),
            ("0:80", "- - 80 tcp"),
            ("8080:80", "- 8080 80 tcp"),
            ("53:53/udp", "- 53 53 udp"),
            ("53/UDP", "- - 53 udp"),
            ("5000:5000/sctp", "- 5000 5000 sctp"),
            ("192.0.2.1:8080:80", "192.0.2.1 8080 80 tcp"),
            ("192.0.2.1::80", "192.0.2.1 - 80 tcp"),
            ("192.0.2.1:80", "192.0.2.1 - 80 tcp"),
            ("[2001:db8::1]:8080:80/udp", "2001:db8::1 8080 80 udp"),
            ("[::1]::80", "::1 - 80 tcp"),
            ("[::1]:80", "::1 - 80 tcp"),
            ("target=80", "- - 80 tcp"),
            ("published=8080,target=80", "- 8080 80 tcp"),
            ("published=0,target=80", "- - 80 tcp"),
            ("target=53,protocol=udp,published=5353", "- 5353 53 udp"),
        ] {
            assert_eq!(parsed(text), [expected], "{text}");
        }
    }

    #[test]
    fn a_list_takes_commas_unless_a_restriction_is_ambiguous() {
        for (list, expected) in [
            (
                "80:80,443:443, 53:53/udp",
                &["80:80", "443:443", "53:53/udp"][..],
            ),
            (
                "80:80, 81:81,from=10.0.0.0/8",
                &["80:80", "81:81,from=10.0.0.0/8"],
            ),
            (
                "80:80,From=10.0.0.0/8,fd00::1,81:81",
                &["80:80,From=10.0.0.0/8,fd00::1", "81:81"],
            ),
            (
                "published=80,target=80, 81:81",
                &["published=80,target=80", "81:81"],
            ),
            (
                "\"80:80, from = 10.0.0.0/8, 192.0.2.7 fd00::/8\", '81:81 from=::1'",
                &["80:80,from=10.0.0.0/8,192.0.2.7,fd00::/8", "81:81,from=::1"],
            ),
            (
                "published=80, target=80, protocol=udp,target=53,published=53",
                &[
                    "published=80,target=80",
                    "protocol=udp,target=53,published=53",
                ],
            ),
        ] {
            assert_eq!(split_list(list).unwrap(), expected);
        }
        for (list, cause) in [
            ("80:80,81:81,from=10.0.0.0/8", "for one port or for all"),
            ("80:80, 81:81, from=10.0.0.0/8", "for one port or for all"),
            ("from=10.0.0.0/8 80:80", "for one port or for all"),
            ("80:80, ", "ends with a comma"),
        ] {
            assert!(split_list(list).unwrap_err().contains(cause), "{list}");
        }
        for text in [
            "80:80,From=10.0.0.0/8,fd00::1",
            "Published=80,target=80,from=10.0.0.0/8,fd00::1",
        ] {
            assert_eq!(parsed(text), ["- 80 80 tcp 10.0.0.0/8 fd00::1/128"]);
        }
    }

    #[test]
    fn ranges_lead_port_by_port() {
        let eleven = parsed("8000-8010:80-90");

        assert_eq!(eleven.len(), 11);
        assert_eq!(eleven[0], "- 8000 80 tcp");
        assert_eq!(eleven[10], "- 8010 90 tcp");
        assert_eq!(parsed("80-81/udp"), ["- - 80 udp", "- - 81 udp"]);
        assert_eq!(parsed("65534-65535:1-2").len(), 2);
        assert_eq!(
            parsed("published=8000-8001,target=80-81"),
            ["- 8000 80 tcp", "- 8001 81 tcp"]
        );
    }

    #[test]
    fn a_long_range_is_one_request() {
        for (text, expected) in [
            ("10000-20000:10000-20000/udp", "- 10000 10000 udp +10000"),
            ("8000-8016:80-96", "- 8000 80 tcp +16"),
            ("80-99", "- - 80 tcp +19"),
            ("1-65535:1-65535", "- 1 1 tcp +65534"),
        ] {
            assert_eq!(parsed(text), [expected], "{text}");
        }
    }

    #[test]
    fn clients_are_read_in_both_spellings() {
        for (text, expected) in [
            ("8080:80,from=10.1.2.3/8", "- 8080 80 tcp 10.0.0.0/8"),
            (
                "[::1]:53:53/udp,from=192.0.2.1,from=2001:db8::/32",
                "::1 53 53 udp 192.0.2.1/32 2001:db8::/32",
            ),
            (
                "published=8080,target=80,from=::1,from=10.0.0.0/8",
                "- 8080 80 tcp 10.0.0.0/8 ::1/128",
            ),
        ] {
            assert_eq!(parsed(text), [expected], "{text}");
        }
    }

    #[test]
    fn the_mode_is_what_was_typed_else_what_the_verb_means() {
        let mode = |text, default| parse(text, default).unwrap()[0].mode;

        assert_eq!(mode("80", PublishMode::Host), PublishMode::Host);
        assert_eq!(mode("target=80", PublishMode::Host), PublishMode::Host);
        let typed = "target=80,mode=ingress";
        assert_eq!(mode(typed, PublishMode::Host), PublishMode::Ingress);
        let typed = "mode=host,target=80";
        assert_eq!(mode(typed, PublishMode::Ingress), PublishMode::Host);
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for (text, problem) in [
            ("", "`` is not a valid port: expected 1 to 65535"),
            ("0", "`0` is not a valid port: expected 1 to 65535"),
            ("80:0", "`0` is not a valid port: expected 1 to 65535"),
            ("65536", "`65536` is not a valid port: expected 1 to 65535"),
            ("http:80", "`http` is not a valid port: expected 1 to 65535"),
            (
                "90-80",
                "invalid port range `90-80`: the start is greater than the end",
            ),
            (
                "80-81:80",
                "the published and target port ranges must be the same size, but are 2 and 1",
            ),
            (
                "80:80/icmp",
                "invalid protocol `icmp`: expected tcp, udp or sctp",
            ),
            (
                "host:80:80",
                "`host` is not a valid IP address: expected an address such as 192.0.2.1 or [2001:db8::1] before \
                 the ports",
            ),
            (
                "2001:db8::1:80:80",
                "`2001:db8::1` is not a valid IP address: expected an address such as 192.0.2.1 or [2001:db8::1] before \
                 the ports",
            ),
            (
                "published=80",
                "missing target port; add one, such as target=80",
            ),
            (
                "target=80,80",
                "invalid field `80`: expected a key=value pair such as target=80",
            ),
            (
                "target=80,mode=dsr",
                "invalid mode `dsr`: expected ingress or host",
            ),
            (
                "target=80,port=1",
                "unknown key `port`: expected target, published, protocol, mode or from",
            ),
            (
                "8080:80,mode=host",
                "unknown option `mode=host`: the short syntax only supports from=10.0.0.0/8; use the long syntax \
                 for other options",
            ),
            (
                "8080:80,from=office",
                "invalid source `office`: expected a subnet or address, such as from=10.0.0.0/8 or from=2001:db8::7",
            ),
        ] {
            let expected = Err(format!("`{text}`: {problem}"));
            assert_eq!(parse(text, PublishMode::Host), expected, "{text}");
        }
    }

    #[test]
    fn a_port_is_published_once() {
        let several = |texts: &[&str]| {
            let texts: Vec<String> = texts.iter().map(|&text| text.to_owned()).collect();
            several(&texts, PublishMode::Host).map(|ports| ports.len())
        };

        assert_eq!(several(&["80:80", "80:80/udp", "80", "80"]), Ok(4));
        assert_eq!(several(&["192.0.2.1:80:80", "192.0.2.2:80:80"]), Ok(2));
        for twice in [
            &["80:80", "80:81"][..],
            &["80:80", "192.0.2.1:80:80"],
            &["192.0.2.1:80:80", "192.0.2.1:80:81"],
            &["79-81:1-3", "80:80"],
        ] {
            assert_eq!(
                several(twice),
                Err("port 80/tcp is published more than once".to_owned())
            );
        }
    }

    #[test]
    fn host_bits_are_named() {
        assert_eq!(
            host_bits("53:53/udp,from=10.0.0.0/8, 192.168.1.10/2,192.0.2.7"),
            ["from=192.168.1.10/2 has host bits, and admits all of 192.0.0.0/2"]
        );
    }
}
