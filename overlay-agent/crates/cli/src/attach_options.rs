//! Combines `--network`, `--ip`, `--mac` and `--publish` into the settings of each interface.

use std::net::IpAddr;

use overlay_model::{MacAddress, PortSpec, PublishMode, publish};

use super::arguments::{AddressArguments, check_endpoint_name};

/// The default has no network: the service's networks are used.
#[derive(Clone, Debug, Default, Eq, PartialEq)]
pub(super) struct InterfaceSpec {
    pub(super) network: String,
    /// At most one per family.
    pub(super) addresses: Vec<IpAddr>,
    pub(super) mac: Option<MacAddress>,
    /// Additional DNS names in this network.
    pub(super) aliases: Vec<String>,
    /// Ports published on this node.
    pub(super) ports: Vec<PortSpec>,
}

impl InterfaceSpec {
    /// One network with the addresses from `--ip` and `--mac`.
    pub(super) fn new(network: String, typed: AddressArguments) -> Result<Self, String> {
        let mut spec = Self {
            network,
            ..Self::default()
        };
        spec.add_typed(typed)?;
        Ok(spec)
    }

    fn add_typed(&mut self, typed: AddressArguments) -> Result<(), String> {
        for address in typed.ip {
            self.add_address(address)?;
        }
        typed.mac.map_or(Ok(()), |mac| self.set_mac(mac))
    }

    /// The networks of `run`. `--ip` and `--mac` are only allowed with exactly one.
    pub(super) fn several(
        networks: &[String],
        typed: AddressArguments,
    ) -> Result<Vec<Self>, String> {
        let is_one = networks.len() == 1;
        if !is_one && (!typed.ip.is_empty() || typed.mac.is_some()) {
            return Err(
                "--ip and --mac require exactly one --network; for multiple networks use --network \
                 name=NETWORK,ip=ADDRESS"
                    .to_owned(),
            );
        }
        let parsed: Result<Vec<Self>, String> =
            networks.iter().map(|text| Self::parse(text)).collect();
        let mut specs = parsed?;
        for (index, spec) in specs.iter().enumerate() {
            if specs[..index]
                .iter()
                .any(|other| other.network == spec.network)
            {
                return Err(format!(
                    "network {} is specified more than once",
                    spec.network
                ));
            }
        }
        if let [spec] = specs.as_mut_slice() {
            spec.add_typed(typed)?;
        }
        Ok(specs)
    }

    /// Parses the values of `--publish`. Ingress mode is only allowed for services.
    pub(super) fn publish(&mut self, texts: &[String]) -> Result<(), String> {
        let specs = publish::several(texts, PublishMode::Host)?;
        if specs.iter().any(|spec| spec.mode == PublishMode::Ingress) {
            return Err(
                "mode=ingress is only supported for services; omit it, or publish the port with `overlay service \
                 create`"
                    .to_owned(),
            );
        }
        self.ports = specs;
        Ok(())
    }

    /// `NAME`, or pairs like `name=N,alias=B,ip=A,mac-address=M`.
    fn parse(text: &str) -> Result<Self, String> {
        let mut spec = Self::default();
        if !text.contains('=') {
            text.clone_into(&mut spec.network);
            return spec.named(text);
        }
        for pair in text.split(',') {
            let Some((key, value)) = pair.split_once('=') else {
                return Err(format!(
                    "invalid field `{pair}` in `{text}`: expected a key=value pair such as ip=10.1.0.5"
                ));
            };
            match key {
                "name" => value.clone_into(&mut spec.network),
                "alias" => {
                    check_endpoint_name(value).map_err(|error| format!("alias: {error}"))?;
                    spec.aliases.push(value.to_owned());
                }
                "ip" | "ip6" => {
                    let address = value.parse();
                    spec.add_address(address.map_err(|error| format!("`{value}`: {error}"))?)?;
                }
                "mac" | "mac-address" => {
                    let mac: Result<MacAddress, _> = value.parse();
                    spec.set_mac(mac.map_err(|error| error.to_string())?)?;
                }
                _ => {
                    return Err(format!(
                        "unknown key `{key}` in `{text}`: expected name, alias, ip, ip6 or mac-address"
                    ));
                }
            }
        }
        spec.named(text)
    }

    fn named(self, text: &str) -> Result<Self, String> {
        if self.network.is_empty() {
            Err(format!(
                "missing network name in `{text}`; use --network NETWORK or name=NETWORK"
            ))
        } else {
            Ok(self)
        }
    }

    fn add_address(&mut self, address: IpAddr) -> Result<(), String> {
        let same = |other: &&IpAddr| other.is_ipv4() == address.is_ipv4();
        if let Some(other) = self.addresses.iter().find(same) {
            return Err(format!(
                "{other} and {address} are in the same address family; an endpoint can have only one address per \
                 family"
            ));
        }
        self.addresses.push(address);
        Ok(())
    }

    fn set_mac(&mut self, mac: MacAddress) -> Result<(), String> {
        if !mac.is_unicast() {
            return Err(format!(
                "{mac} is a multicast or zero address; use a unicast address such as 02:42:0a:01:00:05"
            ));
        }
        self.mac = Some(mac);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn beside(ip: &[&str], mac: Option<&str>) -> AddressArguments {
        AddressArguments {
            ip: ip.iter().map(|text| text.parse().unwrap()).collect(),
            mac: mac.map(|text| text.parse().unwrap()),
        }
    }

    fn several(networks: &[&str], typed: AddressArguments) -> Result<Vec<InterfaceSpec>, String> {
        let networks: Vec<String> = networks.iter().map(|&text| text.to_owned()).collect();
        InterfaceSpec::several(&networks, typed)
    }

    #[test]
    fn addresses_beside_belong_to_the_only_network() {
        let typed = beside(&["10.1.0.5", "fd00::5"], Some("02:00:00:00:00:05"));

        let specs = several(&["blue"], typed).unwrap();

        assert_eq!(specs[0].network, "blue");
        assert_eq!(specs[0].addresses.len(), 2);
        assert_eq!(specs[0].mac, Some(MacAddress([2, 0, 0, 0, 0, 5])));
    }

    #[test]
    fn pairs_choose_addresses_for_each_network() {
        let typed = beside(&[], None);
        let blue =
            "name=blue,alias=db,ip=10.1.0.5,ip6=fd00::5,alias=sql,mac-address=02:00:00:00:00:05";

        let specs = several(&[blue, "red"], typed).unwrap();

        assert_eq!(specs[0].network, "blue");
        assert_eq!(specs[0].aliases, ["db", "sql"]);
        assert_eq!(specs[0].addresses.len(), 2);
        assert_eq!(specs[1].network, "red");
        assert_eq!(specs[1].mac, None);
    }

    #[test]
    fn ports_are_published_by_the_node_itself() {
        let mut spec = InterfaceSpec::new("blue".to_owned(), beside(&[], None)).unwrap();

        spec.publish(&["8080:80".to_owned()]).unwrap();

        assert_eq!(spec.ports[0].published, Some(8080));
        assert_eq!(spec.ports[0].mode, PublishMode::Host);
        let error = spec.publish(&["target=80,mode=ingress".to_owned()]);
        assert!(
            error
                .unwrap_err()
                .starts_with("mode=ingress is only supported for services")
        );
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for (networks, ip, message) in [
            (
                &["blue", "red"][..],
                &["10.1.0.5"][..],
                "--ip and --mac require exactly one --network; for multiple networks use --network \
                 name=NETWORK,ip=ADDRESS",
            ),
            (
                &["blue", "blue"],
                &[],
                "network blue is specified more than once",
            ),
            (
                &[""],
                &[],
                "missing network name in ``; use --network NETWORK or name=NETWORK",
            ),
            (
                &["ip=10.1.0.5"],
                &[],
                "missing network name in `ip=10.1.0.5`; use --network NETWORK or name=NETWORK",
            ),
            (
                &["name=blue,10.1.0.5"],
                &[],
                "invalid field `10.1.0.5` in `name=blue,10.1.0.5`: expected a key=value pair such as ip=10.1.0.5",
            ),
            (
                &["name=blue,gw-priority=1"],
                &[],
                "unknown key `gw-priority` in `name=blue,gw-priority=1`: expected name, alias, ip, ip6 or \
                 mac-address",
            ),
            (
                &["name=blue,ip=ten"],
                &[],
                "`ten`: invalid IP address syntax",
            ),
            (
                &["name=blue,mac=03:00:00:00:00:05"],
                &[],
                "03:00:00:00:00:05 is a multicast or zero address; use a unicast address such \
                 as 02:42:0a:01:00:05",
            ),
            (
                &["name=blue,ip=10.1.0.6"],
                &["10.1.0.5"],
                "10.1.0.6 and 10.1.0.5 are in the same address family; an endpoint can have only one address per \
                 family",
            ),
        ] {
            assert_eq!(several(networks, beside(ip, None)), Err(message.to_owned()));
        }
    }
}
