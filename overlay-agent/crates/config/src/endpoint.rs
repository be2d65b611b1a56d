//! Endpoints with exact addresses: entries of the configuration and lines of separate files.

use std::{
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
};

use overlay_model::{self as model, Exact, MacAddress, Network, Vni};

use super::{
    network::{check_host, locate},
    node::find,
    problem::{Location, Problem, ValueErrors},
    typed,
};

/// A parsed file of endpoints.
pub(super) struct EndpointFile {
    /// Index of its node in the configuration.
    pub(super) node: usize,
    pub(super) path: PathBuf,
    pub(super) text: String,
}

/// An endpoint and its location in the configuration.
struct Found {
    endpoint: Endpoint,
    node: usize,
    at: At,
}

#[derive(Clone, Copy)]
struct Endpoint {
    address: model::OverlayAddress,
    /// Its Ethernet address, if that is not derived from the IP address.
    mac: Option<MacAddress>,
}

#[derive(Clone, Copy, Eq, PartialEq, Ord, PartialOrd)]
enum At {
    /// Index in the node's list.
    Entry(usize),
    /// Line in the node's file.
    Line(usize),
}

/// Maximum number of errors reported for one file.
const MAX_ERRORS: usize = 100;

/// Checks all endpoints. `addresses` are those of the nodes, in the order of the file.
pub(super) fn check_all(
    nodes: &[typed::Node],
    addresses: &[IpAddr],
    files: &[EndpointFile],
    networks: &BTreeMap<&str, &Network>,
    errors: &mut ValueErrors,
) -> BTreeMap<model::OverlayAddress, Exact> {
    let mut all = Vec::new();
    for (node, typed) in nodes.iter().enumerate() {
        for (index, entry) in typed.endpoints.iter().enumerate() {
            let text = (entry.network.as_str(), entry.address.as_str());
            let endpoint = endpoint(text, entry.mac.as_deref(), networks);
            let endpoint = endpoint.map_err(|problem| problem.at_key(entry_key(typed, index)));
            let at = At::Entry(index);
            let endpoint = errors.keep(endpoint);
            all.extend(endpoint.map(|endpoint| Found { endpoint, node, at }));
        }
    }
    for file in files {
        read_lines(file, networks, &mut all, errors);
    }
    reject_duplicates(&mut all, nodes, files, networks, errors);
    let exact = all.into_iter().map(|found| {
        let Endpoint { address, mac } = found.endpoint;
        let node = addresses[found.node];
        (address, Exact { node, mac })
    });
    exact.collect()
}

fn entry_key(node: &typed::Node, index: usize) -> String {
    format!("cluster.nodes[{}].endpoints[{index}]", node.name)
}

fn line_location(path: &Path, line: usize) -> Location {
    let path = path.to_owned();
    Location::Line { path, line }
}

fn read_lines(
    file: &EndpointFile,
    networks: &BTreeMap<&str, &Network>,
    all: &mut Vec<Found>,
    errors: &mut ValueErrors,
) {
    let most = errors.len() + MAX_ERRORS;
    for (index, text) in file.text.lines().enumerate() {
        let content = text.split('#').next().unwrap_or_default();
        let mut fields = content.split_whitespace();
        let Some(network) = fields.next() else {
            continue;
        };
        let endpoint = match (fields.next(), fields.next(), fields.next()) {
            (Some(address), mac, None) => endpoint((network, address), mac, networks),
            (None, ..) | (Some(_), _, Some(_)) => Err(Problem::NotAnEndpoint {
                line: content.trim().to_owned(),
            }),
        };
        let line = index + 1;
        let endpoint = endpoint.map_err(|problem| problem.at(line_location(&file.path, line)));
        if let Some(endpoint) = errors.keep(endpoint) {
            all.push(Found {
                endpoint,
                node: file.node,
                at: At::Line(line),
            });
        } else if errors.len() >= most {
            return;
        }
    }
}

/// Parses an endpoint. `text` is the network's name and the address.
fn endpoint(
    text: (&str, &str),
    mac: Option<&str>,
    networks: &BTreeMap<&str, &Network>,
) -> Result<Endpoint, Problem> {
    let network = find(text.0, networks)?;
    let address: IpAddr = text
        .1
        .parse()
        .map_err(|_unparsable| Problem::NotAnAddress {
            text: text.1.to_owned(),
            example: "10.1.0.200 or \"fd00:1::200\"",
        })?;
    let (index, net) = locate(address, &network.subnets)?;
    check_host(address, net)?;
    if network.gateways[index] == address {
        return Err(Problem::AtGateway { address, net });
    }
    let mac = mac.map(parse_mac).transpose()?;
    let vni = network.vni;
    let address = model::OverlayAddress { vni, address };
    Ok(Endpoint { address, mac })
}

fn parse_mac(text: &str) -> Result<MacAddress, Problem> {
    let mac: MacAddress = text.parse()?;
    if mac.is_unicast() {
        Ok(mac)
    } else {
        Err(Problem::MacNotUnicast {
            mac: text.to_owned(),
        })
    }
}

/// Refuses duplicates; sorts the endpoints by network and address.
fn reject_duplicates(
    all: &mut [Found],
    nodes: &[typed::Node],
    files: &[EndpointFile],
    networks: &BTreeMap<&str, &Network>,
    errors: &mut ValueErrors,
) {
    let most = errors.len() + MAX_ERRORS;
    all.sort_unstable_by_key(|found| (found.endpoint.address, found.node, found.at));
    for two in all.windows(2) {
        let [first, second] = [&two[0], &two[1]];
        let model::OverlayAddress { vni, address } = second.endpoint.address;
        if first.endpoint.address != second.endpoint.address {
            continue;
        }
        let problem = Problem::EndpointTwice {
            address,
            network: network_name(vni, networks),
            other: match location(first, nodes, files) {
                Location::Key(key) => key,
                Location::Line { path, line } => format!("{}, line {line}", path.display()),
            },
        };
        errors.add(problem.at(location(second, nodes, files)));
        if errors.len() >= most {
            return;
        }
    }
}

fn network_name(vni: Vni, networks: &BTreeMap<&str, &Network>) -> String {
    let network = networks.values().find(|network| network.vni == vni);
    network.map_or_else(|| vni.to_string(), |network| network.name.clone())
}

fn location(found: &Found, nodes: &[typed::Node], files: &[EndpointFile]) -> Location {
    let file = files.iter().find(|file| file.node == found.node);
    match (found.at, file) {
        (At::Line(line), Some(file)) => line_location(&file.path, line),
        (At::Entry(index) | At::Line(index), _) => {
            Location::Key(entry_key(&nodes[found.node], index))
        }
    }
}
