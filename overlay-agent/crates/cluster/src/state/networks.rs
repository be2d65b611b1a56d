//! Networks: how they are created, found and removed.

use std::collections::BTreeMap;

use ipnet::IpNet;
use overlay_model::{ClusterNetwork, NetworkId, NodeId, Vni, is_name, policy};
use serde::{Deserialize, Serialize};

use super::{
    ChangeRefusal, Cluster, CreateNetwork, Family, Reply, definition, entry::Entry, history::Touch,
    leases::LeaseTable,
};

/// The name of the network that carries traffic from published ports.
pub(super) const INGRESS: &str = "ingress";

/// Names that Docker reserves.
const PREDEFINED: [&str; 4] = ["bridge", "default", "host", "none"];

/// The first VNI that is assigned automatically, as in Docker.
const FIRST_VNI: u32 = 4096;

/// A network and the leases of its addresses.
#[derive(Clone, Debug, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct NetworkRecord {
    pub(super) network: ClusterNetwork,
    pub(super) leases: LeaseTable,
    /// The worker that has created it; `None`: a manager.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) creator: Option<NodeId>,
}

/// All networks, by identifier, name and VNI.
#[derive(Clone, Debug, Default, Eq, PartialEq, Serialize, Deserialize)]
pub(super) struct Networks {
    records: BTreeMap<Vni, NetworkRecord>,
    by_id: BTreeMap<NetworkId, Vni>,
    by_name: BTreeMap<String, Vni>,
}

impl Networks {
    pub(super) fn iter(&self) -> impl Iterator<Item = (Vni, &NetworkRecord)> {
        self.records.iter().map(|(vni, record)| (*vni, record))
    }

    pub(super) fn records_mut(&mut self) -> impl Iterator<Item = &mut NetworkRecord> {
        self.records.values_mut()
    }

    pub(super) fn get(&self, vni: Vni) -> Option<&NetworkRecord> {
        self.records.get(&vni)
    }

    pub(super) fn get_mut(&mut self, vni: Vni) -> Option<&mut NetworkRecord> {
        self.records.get_mut(&vni)
    }

    /// The network that carries traffic from published ports.
    pub(super) fn ingress(&self) -> Option<Vni> {
        let mut all = self.iter();
        let (vni, _) = all.find(|(_, record)| record.network.ingress)?;
        Some(vni)
    }

    pub(super) fn by_id(&self, id: NetworkId) -> Option<&NetworkRecord> {
        self.get(*self.by_id.get(&id)?)
    }

    pub(super) fn by_name(&self, name: &str) -> Option<&NetworkRecord> {
        self.get(*self.by_name.get(name)?)
    }

    pub(super) fn by_id_mut(
        &mut self,
        id: NetworkId,
    ) -> Result<(Vni, &mut NetworkRecord), ChangeRefusal> {
        let vni = self.by_id.get(&id).copied();
        vni.and_then(|vni| Some((vni, self.records.get_mut(&vni)?)))
            .ok_or_else(|| no_network(id.to_string()))
    }

    /// Every subnet, with its network.
    pub(super) fn subnets(&self) -> impl Iterator<Item = (IpNet, &ClusterNetwork)> {
        self.records.values().flat_map(|record| {
            let subnets = record.network.network.subnets.iter();
            subnets.map(|subnet| (*subnet, &record.network))
        })
    }

    /// Finds a network by identifier, otherwise by name, otherwise by the unique beginning of its identifier.
    pub(super) fn find(&self, text: &str) -> Result<&ClusterNetwork, ChangeRefusal> {
        let by_id = text.parse().ok().and_then(|id| self.by_id(id));
        if let Some(record) = by_id.or_else(|| self.by_name(text)) {
            return Ok(&record.network);
        }
        let has_prefix = |id: &NetworkId| !text.is_empty() && id.to_string().starts_with(text);
        let candidates: Vec<NetworkId> = self.by_id.keys().copied().filter(has_prefix).collect();
        match candidates.as_slice() {
            [only] => self.by_id(*only).map(|record| &record.network),
            [] => None,
            several => {
                return Err(ChangeRefusal::AmbiguousNetwork {
                    network: text.to_owned(),
                    count: several.len(),
                });
            }
        }
        .ok_or_else(|| no_network(text.to_owned()))
    }

    /// The requested VNI, if no other network has it, or the smallest free one.
    pub(super) fn choose_vni(&self, wanted: Option<Vni>) -> Result<Vni, ChangeRefusal> {
        if let Some(vni) = wanted {
            return match self.get(vni) {
                None => Ok(vni),
                Some(other) => Err(ChangeRefusal::VniTaken {
                    vni,
                    other: other.network.network.name.clone(),
                }),
            };
        }
        let numbers = self.records.keys().map(|vni| u32::from(*vni));
        let taken = numbers.skip_while(|number| *number < FIRST_VNI);
        let free = taken
            .zip(FIRST_VNI..)
            .find(|(taken, next)| taken != next)
            .map(|(_, next)| next);
        let behind_all = || {
            self.records
                .keys()
                .next_back()
                .map_or(0, |vni| u32::from(*vni) + 1)
                .max(FIRST_VNI)
        };
        Vni::try_from(free.unwrap_or_else(behind_all)).map_err(|_none_left| ChangeRefusal::NoVni)
    }

    fn insert(&mut self, record: NetworkRecord) {
        let network = &record.network.network;
        self.by_id.insert(record.network.id, network.vni);
        self.by_name.insert(network.name.clone(), network.vni);
        self.records.insert(network.vni, record);
    }

    fn remove(&mut self, vni: Vni) {
        if let Some(record) = self.records.remove(&vni) {
            self.by_id.remove(&record.network.id);
            self.by_name.remove(&record.network.network.name);
        }
    }
}

impl Cluster {
    pub(super) fn create_network(
        &mut self,
        entry: &mut Entry,
        spec: &CreateNetwork,
    ) -> Result<Reply, ChangeRefusal> {
        self.check_names(spec)?;
        let network = definition::define(spec, self, entry)?;
        let leases = LeaseTable::new(&network, &spec.kept);
        let (id, vni) = (network.id, network.network.vni);
        self.had_ingress |= network.ingress;
        self.networks.insert(NetworkRecord {
            network,
            leases,
            creator: spec.creator,
        });
        entry.touch([Touch::Network(vni)]);
        Ok(Reply::Network { id, vni })
    }

    pub(super) fn update_network(
        &mut self,
        entry: &mut Entry,
        id: NetworkId,
        options: BTreeMap<String, Option<String>>,
    ) -> Result<(), ChangeRefusal> {
        let (vni, record) = self.networks.by_id_mut(id)?;
        if let Some((option, value)) = options
            .iter()
            .find(|(it, _)| !ClusterNetwork::is_changeable(it) || entry.has_former_rules)
        {
            return Err(ChangeRefusal::NetworkOption {
                option: option.clone(),
                value: value.clone().unwrap_or_default(),
                problem: format!(
                    "only these options can be changed: {}, {}",
                    policy::OPTIONS.join(", "),
                    ClusterNetwork::DIRECT_ROUTING
                ),
            });
        }
        for (option, value) in options {
            match value {
                Some(value) => record.network.options.insert(option, value),
                None => record.network.options.remove(&option),
            };
        }
        entry.touch([Touch::Network(vni)]);
        Ok(())
    }

    pub(super) fn remove_network(
        &mut self,
        entry: &mut Entry,
        id: NetworkId,
        endpoints: u64,
    ) -> Result<(), ChangeRefusal> {
        let (vni, record) = self.networks.by_id_mut(id)?;
        let network = || record.network.network.name.clone();
        if record.network.ingress {
            if let Some(service) = self.services.depending_on_ingress(vni) {
                return Err(ChangeRefusal::IngressInUse {
                    service: service.name.clone(),
                });
            }
        } else if let Some(service) = self.services.on(vni) {
            return Err(ChangeRefusal::NetworkOfService {
                network: network(),
                service: service.name.clone(),
            });
        }
        if endpoints > 0 {
            return Err(ChangeRefusal::NetworkInUse {
                network: network(),
                endpoints,
            });
        }
        let leases = record.leases.iter();
        entry.touch(leases.map(|holding| Touch::Lease(vni, holding.block)));
        entry.touch([Touch::Network(vni)]);
        self.networks.remove(vni);
        Ok(())
    }

    fn check_names(&self, spec: &CreateNetwork) -> Result<(), ChangeRefusal> {
        let name = &spec.name;
        if !is_name(name) {
            let name = name.chars().take(64).collect();
            return Err(ChangeRefusal::NetworkName { name });
        }
        if PREDEFINED.contains(&name.as_str()) {
            let name = name.clone();
            return Err(ChangeRefusal::PredefinedName { name });
        }
        if self.networks.by_name(name).is_some() {
            let name = name.clone();
            return Err(ChangeRefusal::NetworkExists { name });
        }
        if spec.ingress {
            if let Some(present) = self
                .networks
                .ingress()
                .and_then(|vni| self.networks.get(vni))
            {
                let network = present.network.network.name.clone();
                return Err(ChangeRefusal::IngressPresent { network });
            }
            if spec.attachable {
                return Err(ChangeRefusal::IngressAttachable);
            }
        }
        if let Some(other) = self.networks.by_id(spec.id) {
            return Err(ChangeRefusal::NetworkIdTaken {
                id: spec.id.to_string(),
                other: other.network.network.name.clone(),
            });
        }
        for (what, keys) in [("label", &spec.labels), ("option", &spec.options)] {
            if keys.contains_key("") {
                let what = what.to_owned();
                return Err(ChangeRefusal::NoKey { what });
            }
        }
        Ok(())
    }
}

impl CreateNetwork {
    /// A network with the next IPv4 subnet from the default pools, and no options.
    pub(crate) fn new(id: NetworkId, name: &str) -> Self {
        Self {
            id,
            name: name.to_owned(),
            subnets: Vec::new(),
            ranges: Vec::new(),
            gateways: Vec::new(),
            kept: Vec::new(),
            families: [Family::Ipv4].into(),
            internal: false,
            attachable: false,
            ingress: false,
            labels: BTreeMap::new(),
            options: BTreeMap::new(),
            host_routes: Vec::new(),
            creator: None,
        }
    }

    /// The default ingress network: as in Docker the first subnet of the first pool that overlaps none of
    /// `host_routes`.
    pub fn ingress(id: NetworkId, host_routes: Vec<IpNet>) -> Self {
        Self {
            ingress: true,
            host_routes,
            ..Self::new(id, INGRESS)
        }
    }
}

fn no_network(network: String) -> ChangeRefusal {
    ChangeRefusal::NoNetwork { network }
}
