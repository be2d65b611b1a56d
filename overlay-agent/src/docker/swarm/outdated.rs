//! A network of Docker's swarm can change under the same ID: it gets another subnet if Docker has lost the former one, and dockerd's
//! defaults may begin to encrypt it. The cluster cannot change a network, so it removes its copy and makes another.

use std::collections::BTreeMap;

use overlay_api::ApiError;
use overlay_cluster::state::{Change, ENCRYPTED, ServiceEdit, encrypted};
use overlay_model::{ClusterNetwork, ClusterService};

use crate::{agent::Agent, member::claims_in};

/// Changes nothing while anybody uses the network. Docker's services keep their settings, and return to the next copy by themselves.
pub(super) async fn remove(agent: &Agent, known: &ClusterNetwork) -> Result<(), ApiError> {
    let (access, plane, vni) = (agent.access()?, agent.plane()?, known.network.vni);
    if !claims_in(&access, &plane.shared, &[vni].into())
        .await
        .is_empty()
    {
        return Err(ApiError::conflict("it is in use")
            .with_help("stop its containers, such as with `docker service scale SERVICE=0`, and start them again"));
    }
    let view = access.view.borrow().clone();
    let services = view
        .services
        .values()
        .filter(|it| it.networks.contains_key(&vni));
    if let Some(own) = services.clone().find(|it| !it.is_of_docker()) {
        return Err(ApiError::conflict(format!("service {} uses it", own.name))
            .with_help("remove that service from the network"));
    }
    for service in services {
        let mut edit = Box::new(ServiceEdit {
            remove_networks: vec![known.id],
            ..ServiceEdit::default()
        });
        let mut fixed = service.fixed_vips().into_iter();
        if fixed.any(|it| known.network.subnet_of(it).is_some()) {
            edit.options
                .insert(ClusterService::VIP.to_owned(), String::new());
        }
        let service = service.id;
        access
            .change(Change::UpdateService { service, edit })
            .await?;
    }
    agent.remove_unused(known).await
}

/// Gives the next copy the encryption of the former one, and what `overlay network update` has set there.
pub(super) fn keep_protection(
    former: &BTreeMap<String, String>,
    options: &mut BTreeMap<String, String>,
) {
    options.retain(|key, _| !ClusterNetwork::is_changeable(key));
    let changeable = former
        .iter()
        .filter(|(key, _)| ClusterNetwork::is_changeable(key));
    options.extend(changeable.map(|(key, value)| (key.clone(), value.clone())));
    if encrypted(former) == Ok(true) {
        options.insert(ENCRYPTED.to_owned(), true.to_string());
    }
    if encrypted(options) != Ok(false) {
        options.remove(ClusterNetwork::DIRECT_ROUTING);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
        let pairs = pairs.iter();
        pairs
            .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
            .collect()
    }

    #[test]
    fn the_next_copy_is_no_less_protected() {
        let former = options(&[("allow-from", "none"), (ENCRYPTED, "")]);
        let mut next = options(&[("policy", "audit"), ("multicast", "true")]);

        keep_protection(&former, &mut next);

        let expected = [
            ("allow-from", "none"),
            (ENCRYPTED, "true"),
            ("multicast", "true"),
        ];
        assert_eq!(next, options(&expected));
    }

    #[test]
    fn a_copy_that_becomes_encrypted_loses_its_direct_routing() {
        let mut next = options(&[(ENCRYPTED, "yes")]);

        keep_protection(&options(&[("direct-routing", "true")]), &mut next);

        assert_eq!(next, options(&[(ENCRYPTED, "yes")]));
    }
}
