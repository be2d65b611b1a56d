//! The routing mesh is encrypted when Docker's is. Nodes encrypt it if the cluster's ingress network is encrypted, and that can
//! only be replaced while no service has a port in the mesh. So Docker's services lose theirs until then.

use overlay_api::ApiError;
use overlay_cluster::state::{Change, CreateNetwork, ENCRYPTED};
use overlay_docker::{
    defaults::NetworkDefaults,
    engine::{EngineNetwork, Listing},
};
use overlay_model::{ClusterNetwork, ClusterService, ClusterView, NetworkId, PublishMode};
use tracing::info;

use crate::{
    agent::Agent,
    member::{Access, host_routes},
    problems::Problem,
};

/// The label of an ingress network that is encrypted because Docker's is, with the ID of that.
const ENCRYPTED_FOR: &str = "overlay.docker.ingress";

/// Docker's ingress network.
#[derive(Clone, Debug, Eq, PartialEq)]
pub(super) enum Ingress {
    /// It may be encrypted.
    Unknown,
    Absent,
    Plain {
        id: String,
    },
    Encrypted {
        id: String,
    },
}

impl Ingress {
    /// `defaults` is `None` if they cannot be read.
    pub(super) fn of(all: &Listing<EngineNetwork>, defaults: Option<&NetworkDefaults>) -> Self {
        // A host lists the former one for a moment.
        let listed = all.objects.iter().filter(|it| it.is_ingress);
        let Some(found) = listed.max_by_key(|it| it.created_ns) else {
            return if all.unreadable.is_empty() {
                Self::Absent
            } else {
                Self::Unknown
            };
        };
        let id = found.id.clone();
        // Docker's driver encrypts whatever the value is.
        match defaults.map(|it| it.get(&found.driver, ENCRYPTED)) {
            _ if found.options.contains_key(ENCRYPTED) => Self::Encrypted { id },
            Some(Some(_)) => Self::Encrypted { id },
            // Docker lists neither driver nor options until it has allocated the network.
            Some(None) if !found.driver.is_empty() => Self::Plain { id },
            Some(None) | None => Self::Unknown,
        }
    }

    /// Whether the cluster's mesh would carry in cleartext what Docker's encrypts.
    pub(super) fn is_bypassed(&self, view: &ClusterView) -> bool {
        matches!(self, Self::Encrypted { .. }) && !is_encrypted(view)
    }

    /// Whether the cluster's mesh is only encrypted for a former network of Docker's, and only Docker's services depend on it.
    fn is_encrypted_in_vain(&self, view: &ClusterView) -> bool {
        let (Self::Plain { id }, Some(own)) = (self, own(view)) else {
            return false;
        };
        let mut others = view.services.values().filter(|it| !it.is_of_docker());
        // For the same network of Docker's, another manager may have other defaults.
        own.labels.get(ENCRYPTED_FOR).is_some_and(|it| it != id)
            && !others.any(|it| has_port(it) || it.networks.contains_key(&own.network.vni))
    }

    /// Whether the mesh may get further ports.
    pub(super) fn takes_ports(&self, view: &ClusterView) -> bool {
        match self {
            Self::Unknown | Self::Encrypted { .. } => is_encrypted(view),
            Self::Absent | Self::Plain { .. } => !self.is_encrypted_in_vain(view),
        }
    }

    /// The ingress network that the cluster should get, in place of the one that it has. `is_needed`: a service has a port for it.
    fn successor(&self, view: &ClusterView, is_needed: bool) -> Option<CreateNetwork> {
        let own = own(view);
        let is_due = match (self, own) {
            (Self::Unknown | Self::Absent, _) => false,
            (Self::Encrypted { .. }, _) => self.is_bypassed(view),
            (Self::Plain { .. }, Some(_)) => self.is_encrypted_in_vain(view),
            (Self::Plain { .. }, None) => is_needed,
        };
        if !is_due {
            return None;
        }
        let mut new = CreateNetwork::ingress(NetworkId::from_random(rand::random()), Vec::new());
        if let Some(own) = own.cloned() {
            (new.name, new.subnets) = (own.network.name, own.network.subnets);
            (new.gateways, new.ranges) = (own.network.gateways, own.ranges);
            (new.labels, new.options) = (own.labels, own.options);
        }
        if let Self::Encrypted { id } = self {
            new.labels.insert(ENCRYPTED_FOR.to_owned(), id.clone());
            new.options.insert(ENCRYPTED.to_owned(), String::new());
        } else {
            new.labels.remove(ENCRYPTED_FOR);
            new.options.remove(ENCRYPTED);
        }
        Some(new)
    }

    /// Gives the cluster an ingress network like this one. Returns whether it has changed anything.
    pub(super) async fn follow(
        &self,
        (agent, access): (&Agent, &Access),
        is_needed: bool,
    ) -> Result<bool, ApiError> {
        let view = access.view.borrow().clone();
        let Some(mut new) = self.successor(&view, is_needed) else {
            return Ok(false);
        };
        match own(&view) {
            Some(own) => agent.remove_unused(own).await?,
            None => new.host_routes = host_routes()?,
        }
        let encrypted = new.options.contains_key(ENCRYPTED);
        access.change(Change::CreateNetwork(Box::new(new))).await?;
        info!(encrypted, "created the ingress network anew, like Docker's");
        Ok(true)
    }

    /// For every node: only its own dockerd may have the option, as a default.
    pub(super) fn problem(&self, view: &ClusterView) -> Option<Problem> {
        (self.is_bypassed(view) && view.services.values().any(|it| has_port(it))).then(|| {
            Problem::new(
                "Docker's ingress network is encrypted on this node, but this driver's routing mesh is not",
                "run `overlay doctor` on a manager, and give every dockerd the same default-network-opts",
            )
        })
    }
}

fn own(view: &ClusterView) -> Option<&ClusterNetwork> {
    view.networks.values().find(|it| it.ingress)
}

fn is_encrypted(view: &ClusterView) -> bool {
    own(view).is_some_and(|it| it.encrypted)
}

fn has_port(service: &ClusterService) -> bool {
    let mut ports = service.ports.iter();
    ports.any(|it| it.mode == PublishMode::Ingress)
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::network;

    use super::*;
    use crate::testing::blue;

    fn listed(driver: &str, options: &[&str]) -> Listing<EngineNetwork> {
        let options = options.iter().map(|it| ((*it).to_owned(), "0".to_owned()));
        let network = EngineNetwork {
            id: "first".to_owned(),
            driver: driver.to_owned(),
            is_ingress: true,
            options: options.collect(),
            ..EngineNetwork::default()
        };
        Listing {
            objects: vec![network],
            unreadable: Vec::new(),
        }
    }

    fn both(id: &str) -> [Ingress; 2] {
        let id = id.to_owned();
        [Ingress::Plain { id: id.clone() }, Ingress::Encrypted { id }]
    }

    fn view(new: Option<CreateNetwork>) -> ClusterView {
        let mut own = network("mesh", blue(), "10.7.0.0/24");
        own.ingress = true;
        if let Some(new) = new {
            (own.encrypted, own.labels) = (new.options.contains_key(ENCRYPTED), new.labels);
            own.options = new.options;
        }
        ClusterView {
            networks: [(blue(), own)].into(),
            ..ClusterView::default()
        }
    }

    #[test]
    fn dockers_ingress_is_only_plain_if_nothing_may_encrypt_it() {
        let flag = ["--default-network-opt=overlay=encrypted="];
        let [none, some] = [&[][..], &flag].map(|it| NetworkDefaults::parse(it, "").unwrap());
        let [plain, encrypted] = both("first");

        for (all, defaults, expected) in [
            (listed("overlay", &[]), Some(&none), &plain),
            (listed("overlay", &[ENCRYPTED]), None, &encrypted),
            (listed("overlay", &[]), Some(&some), &encrypted),
            (listed("overlay", &[]), None, &Ingress::Unknown),
            (listed("", &[]), Some(&none), &Ingress::Unknown),
        ] {
            assert_eq!(Ingress::of(&all, defaults), *expected);
        }
    }

    #[test]
    fn the_clusters_ingress_follows_each_new_one_of_docker() {
        let [plain, encrypted] = both("first");
        assert_eq!(plain.successor(&view(None), true), None);

        let new = encrypted.successor(&view(None), false).unwrap();

        assert_eq!(new.name, "mesh");
        assert_eq!(new.subnets, ["10.7.0.0/24".parse().unwrap()]);
        let view = view(Some(new));
        let [next_plain, next_encrypted] = both("second");
        for same in [plain, next_encrypted, Ingress::Absent, Ingress::Unknown] {
            assert_eq!(same.successor(&view, true), None, "{same:?}");
        }
        assert!(!next_plain.takes_ports(&view));
        let next = next_plain.successor(&view, false).unwrap();
        assert!(next.options.is_empty() && next.labels.is_empty());
    }
}
