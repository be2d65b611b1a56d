//! The calls of Docker to its network and address drivers, in JSON with Docker's keys.
//!
//! Docker leaves out what it does not know, or sends an empty text or `null`; both mean the same. Addresses come with
//! the prefix length of their subnet.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use ipnet::IpNet;
use overlay_model::{MacAddress, PortRequest, PortSpec, Protocol, PublishMode};
use serde::{Deserialize, Deserializer, Serialize, de::DeserializeOwned};
use serde_json::Value;

const INTERNAL: &str = "com.docker.network.internal";
const GENERIC: &str = "com.docker.network.generic";
const PORTS: &str = "com.docker.network.portmap";
const INTERFACE_NAME: &str = "com.docker.network.endpoint.ifname";
const ADDRESS_TYPE: &str = "RequestAddressType";
const GATEWAY: &str = "com.docker.network.gateway";

/// Asks for a range of addresses for a network.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestPool {
    #[serde(deserialize_with = "maybe")]
    pool: Option<IpNet>,
    #[serde(deserialize_with = "maybe")]
    sub_pool: Option<IpNet>,
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
    /// Whether the addresses are IPv6.
    pub v6: bool,
}

impl RequestPool {
    /// The subnet; `None`: any free one.
    pub fn subnet(&self) -> Option<IpNet> {
        let given = self.pool.filter(|pool| !pool.addr().is_unspecified());
        given.map(|pool| pool.trunc())
    }

    /// The prefix length of a free subnet, as in `--subnet 0.0.0.0/26`; `None`: the default.
    pub fn prefix_length(&self) -> Option<u8> {
        let length = self.pool.map(|pool| pool.prefix_len());
        length.filter(|length| *length > 0)
    }

    /// `--ip-range`. Docker takes one that is larger than the subnet for all of it.
    pub fn range(&self) -> Option<IpNet> {
        let (subnet, range) = (self.subnet()?, self.sub_pool?.trunc());
        (!range.contains(&subnet)).then_some(range)
    }
}

/// A range of addresses.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Pool {
    /// Names the range in later calls.
    #[serde(rename = "PoolID")]
    pub id: String,
    pub pool: IpNet,
}

/// Asks for one address.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct RequestAddress {
    /// The range, as [`Pool::id`].
    #[serde(rename = "PoolID")]
    pub pool: String,
    /// The address; `None`: any free one.
    #[serde(deserialize_with = "maybe")]
    pub address: Option<IpAddr>,
    #[serde(deserialize_with = "nullable")]
    options: BTreeMap<String, Value>,
}

impl RequestAddress {
    /// Whether it is for the gateway of the network.
    pub fn is_for_gateway(&self) -> bool {
        let kind = self.options.get(ADDRESS_TYPE);
        kind.is_some_and(|kind| kind == GATEWAY)
    }
}

/// An address with the prefix length of its subnet.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Address {
    pub address: IpNet,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ReleaseAddress {
    /// The range, as [`Pool::id`].
    #[serde(rename = "PoolID")]
    pub pool: String,
    #[serde(deserialize_with = "maybe")]
    pub address: Option<IpAddr>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CreateNetwork {
    /// Docker's identifier.
    #[serde(rename = "NetworkID")]
    pub id: String,
    #[serde(rename = "IPv4Data", deserialize_with = "nullable")]
    ipv4: Vec<AddressRange>,
    #[serde(rename = "IPv6Data", deserialize_with = "nullable")]
    ipv6: Vec<AddressRange>,
    #[serde(deserialize_with = "nullable")]
    options: BTreeMap<String, Value>,
}

/// The addresses of a network, of one family.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq)]
#[serde(rename_all = "PascalCase", default)]
pub struct AddressRange {
    /// The address space that the IPAM driver reported.
    pub address_space: String,
    #[serde(deserialize_with = "maybe")]
    pub pool: Option<IpNet>,
    #[serde(deserialize_with = "maybe")]
    pub gateway: Option<IpNet>,
    /// Addresses that no container gets, by name.
    #[serde(deserialize_with = "nullable")]
    pub aux_addresses: BTreeMap<String, IpNet>,
}

impl CreateNetwork {
    /// Its address ranges, IPv4 first.
    pub fn ranges(&self) -> impl Iterator<Item = &AddressRange> {
        self.ipv4.iter().chain(&self.ipv6)
    }

    /// Whether outside access is disabled.
    pub fn is_internal(&self) -> bool {
        self.options.get(INTERNAL) == Some(&Value::Bool(true))
    }

    /// The options of `docker network create --opt`.
    pub fn options(&self) -> BTreeMap<String, String> {
        read(&self.options, GENERIC)
    }
}

/// A new network of Docker's swarm.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct AllocateNetwork {
    /// Docker's identifier, the same on every host.
    #[serde(rename = "NetworkID")]
    pub id: String,
    /// The options of `docker network create --opt`.
    #[serde(deserialize_with = "nullable")]
    pub options: BTreeMap<String, String>,
}

/// Names a network.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct DeleteNetwork {
    /// Docker's identifier.
    #[serde(rename = "NetworkID")]
    pub id: String,
}

/// Prepares the endpoint of a container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct CreateEndpoint {
    /// Docker's identifier of the network.
    #[serde(rename = "NetworkID")]
    pub network: String,
    /// Docker's identifier of the endpoint, 64 hexadecimal digits.
    #[serde(rename = "EndpointID")]
    pub id: String,
    #[serde(deserialize_with = "nullable")]
    pub interface: Interface,
    #[serde(deserialize_with = "nullable")]
    options: BTreeMap<String, Value>,
}

impl CreateEndpoint {
    /// The name that the user chose for the interface, as with Compose's `interface_name`.
    pub fn interface_name(&self) -> Option<String> {
        Some(read::<String>(&self.options, INTERFACE_NAME)).filter(|name| !name.is_empty())
    }
}

/// The addresses of an endpoint. In an answer, only those that Docker did not know.
#[derive(Clone, Debug, Default, Deserialize, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Interface {
    #[serde(deserialize_with = "maybe", skip_serializing_if = "Option::is_none")]
    pub address: Option<IpNet>,
    #[serde(
        rename = "AddressIPv6",
        deserialize_with = "maybe",
        skip_serializing_if = "Option::is_none"
    )]
    pub ipv6: Option<IpNet>,
    #[serde(deserialize_with = "maybe", skip_serializing_if = "Option::is_none")]
    pub mac_address: Option<MacAddress>,
}

/// The answer to [`CreateEndpoint`].
#[derive(Clone, Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Created {
    /// What the driver chose.
    pub interface: Interface,
}

/// Connects a container.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Join {
    /// Docker's identifier of the network.
    #[serde(rename = "NetworkID")]
    pub network: String,
    /// Docker's identifier of the endpoint.
    #[serde(rename = "EndpointID")]
    pub id: String,
    /// Path of the container's network namespace. Docker up to 26 makes it later.
    pub sandbox_key: String,
    #[serde(deserialize_with = "nullable")]
    options: BTreeMap<String, Value>,
}

impl Join {
    /// The ports of `docker run --publish`, which the container's gateway publishes.
    pub fn ports(&self) -> Vec<PortRequest> {
        PortBinding::requests(&read::<Vec<PortBinding>>(&self.options, PORTS))
    }
}

/// How Docker finishes the container's interface.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct Joined {
    /// The interface that Docker moves into the container.
    pub interface_name: InterfaceName,
    /// The gateway, through which Docker may lead the container's default route.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub gateway: Option<IpAddr>,
    /// The same for IPv6.
    #[serde(rename = "GatewayIPv6", skip_serializing_if = "Option::is_none")]
    pub gateway_ipv6: Option<IpAddr>,
    /// Stops Docker from adding its own gateway network if there is no gateway.
    pub disable_gateway_service: bool,
}

#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct InterfaceName {
    /// Its name on the host; empty: it is in the container already.
    pub src_name: String,
    /// The beginning of its name in the container; Docker adds a number.
    pub dst_prefix: String,
    /// Its whole name in the container. Older versions of Docker ignore it, and use the prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub dst_name: Option<String>,
}

/// Names an endpoint.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default)]
pub struct EndpointCall {
    /// Docker's identifier of the network.
    #[serde(rename = "NetworkID")]
    pub network: String,
    /// Docker's identifier of the endpoint.
    #[serde(rename = "EndpointID")]
    pub id: String,
}

/// The container's connections from and to outside go through this endpoint from now on.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct ProgramExternalConnectivity {
    /// Docker's identifier of the endpoint.
    #[serde(rename = "EndpointID")]
    pub id: String,
    #[serde(deserialize_with = "nullable")]
    options: BTreeMap<String, Value>,
}

impl ProgramExternalConnectivity {
    /// The ports of `docker run --publish`.
    pub fn ports(&self) -> Vec<PortRequest> {
        PortBinding::requests(&read::<Vec<PortBinding>>(&self.options, PORTS))
    }
}

/// A published port as Docker describes it.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(crate) struct PortBinding {
    /// The protocol's number in IP headers.
    pub(crate) proto: u8,
    pub(crate) port: u16,
    /// `0.0.0.0` and `::` stand for the addresses of their own family.
    #[serde(rename = "HostIP", deserialize_with = "maybe")]
    pub(crate) address: Option<IpAddr>,
    /// 0: any free one.
    pub(crate) host_port: u16,
    /// If greater than `host_port`: any free one up to this.
    pub(crate) host_port_end: u16,
}

impl PortBinding {
    /// Those that choose from a range come last, so that they take no other's port.
    pub(crate) fn requests(bindings: &[Self]) -> Vec<PortRequest> {
        let requests = bindings.iter().filter_map(Self::request);
        let (choosing, others): (Vec<_>, Vec<_>) =
            requests.partition(|request| request.among.is_some());
        let others = PortSpec::joined(others.into_iter().map(|request| request.spec));
        let others = others.into_iter().map(PortRequest::from);
        others.chain(choosing).collect()
    }

    fn request(&self) -> Option<PortRequest> {
        let first = Some(self.host_port).filter(|port| *port != 0);
        let among = first
            .filter(|first| *first < self.host_port_end)
            .map(|first| first..=self.host_port_end);
        let spec = PortSpec {
            protocol: match self.proto {
                6 => Protocol::Tcp,
                17 => Protocol::Udp,
                132 => Protocol::Sctp,
                _ => return None,
            },
            published: first.filter(|_| among.is_none()),
            target: self.port,
            mode: PublishMode::Host,
            address: self.address,
            following: 0,
            from: BTreeSet::new(),
        };
        Some(PortRequest { spec, among })
    }
}

/// One of Docker's options; its default if it is missing or of another kind.
fn read<T: Default + DeserializeOwned>(options: &BTreeMap<String, Value>, key: &str) -> T {
    let value = options.get(key).cloned();
    let value = value.and_then(|value| serde_json::from_value(value).ok());
    value.unwrap_or_default()
}

/// A text that may be empty.
fn maybe<'de, T, D>(deserializer: D) -> Result<Option<T>, D::Error>
where
    T: std::str::FromStr<Err: std::fmt::Display>,
    D: Deserializer<'de>,
{
    let text = Option::<String>::deserialize(deserializer)?.unwrap_or_default();
    if text.is_empty() {
        return Ok(None);
    }
    let value = text.parse();
    value
        .map(Some)
        .map_err(|error| serde::de::Error::custom(format!("`{text}`: {error}")))
}

/// A value that may be `null`.
fn nullable<'de, T, D>(deserializer: D) -> Result<T, D::Error>
where
    T: Default + Deserialize<'de>,
    D: Deserializer<'de>,
{
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use serde_json::{from_str, from_value, json, to_value};

    use super::*;

    #[test]
    fn a_network_is_read_as_docker_28_tells_it() {
        let call: CreateNetwork = from_str(
            r#"{"NetworkID": "f2e8", "Options": {"com.docker.network.enable_ipv4": true,
            "com.docker.network.internal": true, "com.docker.network.generic": {"overlay.network": "blue"}},
            "IPv4Data": [{"AddressSpace": "overlay", "AuxAddresses": {"r1": "10.51.0.9/24"},
            "Gateway": "10.51.0.254/24", "Pool": "10.51.0.0/24"}], "IPv6Data": []}"#,
        )
        .unwrap();

        let range = call.ranges().next().unwrap();
        assert_eq!(range.pool, "10.51.0.0/24".parse().ok());
        assert_eq!(range.gateway, "10.51.0.254/24".parse().ok());
        assert!(range.aux_addresses.contains_key("r1"));
        assert_eq!(
            call.options().get("overlay.network").map(String::as_str),
            Some("blue")
        );
        assert!(call.is_internal());
    }

    #[test]
    fn what_docker_leaves_out_or_empty_is_absent() {
        let network: CreateNetwork =
            from_str(r#"{"NetworkID": "1", "Options": null, "IPv4Data": null}"#).unwrap();
        let endpoint: CreateEndpoint = from_str(
            r#"{"NetworkID": "1", "EndpointID": "2", "Interface": {"Address": "10.50.0.2/24", "AddressIPv6": "",
            "MacAddress": ""}, "Options": {}}"#,
        )
        .unwrap();
        let address: RequestAddress =
            from_str(r#"{"PoolID": "10.51.0.0/24", "Address": "", "Options": null}"#).unwrap();

        assert!(!network.is_internal());
        assert_eq!(network.ranges().count(), 0);
        assert_eq!(endpoint.interface.address, "10.50.0.2/24".parse().ok());
        assert_eq!(endpoint.interface.mac_address, None);
        assert_eq!(address.address, None);
        assert!(!address.is_for_gateway());
    }

    #[test]
    fn published_ports_keep_protocol_address_and_port() {
        let call: ProgramExternalConnectivity = from_str(
            r#"{"EndpointID": "2", "Options": {"com.docker.network.portmap": [
            {"Proto": 6, "IP": "", "Port": 80, "HostIP": "", "HostPort": 9000, "HostPortEnd": 9000},
            {"Proto": 17, "Port": 53, "HostIP": "192.0.2.1", "HostPort": 0},
            {"Proto": 17, "Port": 54, "HostIP": "0.0.0.0", "HostPort": 54}]}}"#,
        )
        .unwrap();

        let ports: Vec<String> = call
            .ports()
            .into_iter()
            .map(|port| port.spec.at(32768).to_string())
            .collect();

        assert_eq!(
            ports,
            [
                "*:9000->80/tcp",
                "0.0.0.0:54->54/udp",
                "192.0.2.1:32768->53/udp"
            ]
        );
    }

    fn ports(bindings: &[Value]) -> Vec<PortRequest> {
        let call = json!({"Options": {PORTS: bindings}});
        from_value::<ProgramExternalConnectivity>(call)
            .unwrap()
            .ports()
    }

    #[test]
    fn a_range_for_one_port_is_a_choice() {
        let ports = ports(&[
            json!({"Proto": 6, "Port": 80, "HostPort": 8000, "HostPortEnd": 8010}),
            json!({"Proto": 6, "Port": 81, "HostPort": 8000, "HostPortEnd": 8000}),
        ]);

        let read = ports
            .into_iter()
            .map(|port| (port.spec.published, port.among));
        assert!(read.eq([(Some(8000), None), (None, Some(8000..=8010))]));
    }

    #[test]
    fn a_long_range_is_one_request_for_each_family() {
        let of_both = |port: u16| {
            ["0.0.0.0", "::"]
                .map(|at| json!({"Proto": 17, "Port": port, "HostIP": at, "HostPort": port}))
        };

        let ports = ports(&(100..=199).flat_map(of_both).collect::<Vec<_>>());

        let shown: Vec<String> = ports
            .iter()
            .map(|port| port.spec.at(0).to_string())
            .collect();
        assert_eq!(
            shown,
            ["0.0.0.0:100-199->100-199/udp", "[::]:100-199->100-199/udp"]
        );
    }

    #[test]
    fn a_request_for_a_pool_names_a_subnet_or_only_its_size() {
        let net = |text: &str| text.parse::<IpNet>().ok();
        for (pool, sub_pool, subnet, range) in [
            (
                "10.9.0.0/24",
                "10.9.0.130/25",
                "10.9.0.0/24",
                "10.9.0.128/25",
            ),
            ("10.9.0.5/24", "10.9.0.0/16", "10.9.0.0/24", ""),
            ("0.0.0.0/26", "", "", ""),
            ("::/80", "", "", ""),
        ] {
            let call: RequestPool = from_value(json!({"Pool": pool, "SubPool": sub_pool})).unwrap();

            assert_eq!(
                (call.subnet(), call.range()),
                (net(subnet), net(range)),
                "{pool}"
            );
            assert_eq!(call.prefix_length(), net(pool).map(|net| net.prefix_len()));
        }
        let any: RequestPool = from_value(json!({"Pool": "0.0.0.0/0"})).unwrap();
        assert_eq!(any.prefix_length(), None);
    }

    #[test]
    fn an_endpoint_may_name_its_interface() {
        for (options, name) in [
            (json!({INTERFACE_NAME: "lan0", PORTS: []}), Some("lan0")),
            (json!({INTERFACE_NAME: ""}), None),
            (Value::Null, None),
        ] {
            let call: CreateEndpoint = from_value(json!({"Options": options})).unwrap();

            assert_eq!(call.interface_name().as_deref(), name);
        }
    }

    #[test]
    fn answers_have_dockers_keys() {
        let joined = Joined {
            interface_name: InterfaceName {
                src_name: String::new(),
                dst_prefix: "eth".to_owned(),
                dst_name: Some("lan0".to_owned()),
            },
            gateway: Some([10, 0, 1, 1].into()),
            ..Joined::default()
        };
        let created = Created {
            interface: Interface {
                mac_address: "02:42:0a:00:01:02".parse().ok(),
                ..Interface::default()
            },
        };

        assert_eq!(
            to_value(joined).unwrap(),
            json!({"InterfaceName": {"SrcName": "", "DstPrefix": "eth", "DstName": "lan0"},
                "Gateway": "10.0.1.1", "DisableGatewayService": false})
        );
        assert_eq!(
            to_value(created).unwrap(),
            json!({"Interface": {"MacAddress": "02:42:0a:00:01:02"}})
        );
    }
}
