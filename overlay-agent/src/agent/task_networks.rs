//! Keeps tasks on the networks of their service: they join its new networks, leave those that it has left, and are detached when it is
//! removed.
//!
//! Input: the managers' view, the endpoints of this node, time. Output: endpoints are attached, drained and detached.
//! Ends when this node leaves the swarm.

use std::{
    collections::{BTreeMap, BTreeSet},
    future,
    sync::Arc,
    time::Duration,
};

use overlay_api::{ApiError, types::AttachRequest};
use overlay_kernel::netlink::Namespace;
use overlay_model::{Attachment, ClusterView, NamespaceId, ServiceId, Vni};
use tokio::{
    sync::{Mutex, watch},
    task::JoinSet,
    time::MissedTickBehavior,
};
use tracing::{debug, error, info, warn};

use super::{Agent, Membership, drain};

/// Time between two checks for new endpoints and for failed changes.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The tasks that are being attached to the networks of their service, by service and name, once for each request.
#[derive(Debug, Default)]
pub(crate) struct Attaching(parking_lot::Mutex<Vec<(ServiceId, String)>>);

/// As long as this lives, a task's networks are left to the request that attaches it.
#[derive(Debug)]
pub(crate) struct AttachGuard<'a>(&'a Attaching, (ServiceId, String));

impl Attaching {
    pub(crate) fn begin(&self, service: ServiceId, name: &str) -> AttachGuard<'_> {
        let task = (service, name.to_owned());
        self.0.lock().push(task.clone());
        AttachGuard(self, task)
    }
}

impl Drop for AttachGuard<'_> {
    fn drop(&mut self) {
        let mut tasks = self.0.0.lock();
        if let Some(position) = tasks.iter().position(|task| *task == self.1) {
            tasks.swap_remove(position);
        }
    }
}

/// Networks that tasks of this node have to join and leave.
#[derive(Debug, Default, Eq, PartialEq)]
struct Changes {
    /// Endpoints to detach, and why.
    leave: Vec<(Arc<Attachment>, String)>,
    /// Endpoints whose task has to join one more network, and that network.
    join: Vec<(Arc<Attachment>, String)>,
}

/// The difference between the present endpoints and those that the view asks for. The endpoints in `leaving_ids` will
/// be detached in any case.
fn changes(
    view: &ClusterView,
    endpoints: &BTreeMap<String, Arc<Attachment>>,
    leaving_ids: &BTreeSet<String>,
    attaching: &[(ServiceId, String)],
) -> Changes {
    let mut changes = Changes::default();
    let mut tasks: BTreeMap<(ServiceId, NamespaceId), Vec<&Arc<Attachment>>> = BTreeMap::new();
    // After a restart the view may be older than the last endpoints.
    let known = endpoints
        .values()
        .filter(|endpoint| endpoint.service_index <= view.index);
    for endpoint in known {
        let Some(id) = endpoint.service else {
            continue;
        };
        let reason = match view.services.get(&id) {
            None => "its service was removed".to_owned(),
            Some(service) if !service.networks.contains_key(&endpoint.vni) => {
                format!("service {} left the network", service.name)
            }
            Some(_) => {
                if endpoint.follows_service {
                    let task = (id, endpoint.namespace);
                    tasks.entry(task).or_default().push(endpoint);
                }
                continue;
            }
        };
        changes.leave.push((Arc::clone(endpoint), reason));
    }
    // A task that leaves its last network is known only by the endpoints that it leaves.
    let mut leaving: BTreeMap<_, Vec<&Arc<Attachment>>> = BTreeMap::new();
    for (endpoint, _) in &changes.leave {
        leaving
            .entry((endpoint.service, endpoint.namespace))
            .or_default()
            .push(endpoint);
        if let Some(task) = task_of(endpoint) {
            tasks.entry(task).or_default();
        }
    }
    let mut pending: BTreeSet<(ServiceId, NamespaceId)> = BTreeSet::new();
    for ((id, namespace), present) in tasks {
        let Some(service) = view.services.get(&id) else {
            continue;
        };
        let leaving = leaving.remove(&(Some(id), namespace)).unwrap_or_default();
        let known: Vec<&Arc<Attachment>> = present.iter().copied().chain(leaving).collect();
        let is_attaching = attaching
            .iter()
            .any(|(service, name)| *service == id && known.iter().any(|it| it.name == *name));
        // The service has returned to a network that the task is still leaving. The task joins it again afterwards.
        let is_returning = present
            .iter()
            .any(|endpoint| leaving_ids.contains(&endpoint.id));
        if is_attaching || is_returning {
            pending.insert((id, namespace));
            continue;
        }
        let Some(first) = known.first() else {
            continue;
        };
        let here: BTreeSet<Vni> = present.iter().map(|endpoint| endpoint.vni).collect();
        let missing = service.networks.keys().filter(|vni| !here.contains(vni));
        for network in missing.filter_map(|vni| view.networks.get(vni)) {
            let network = network.network.name.clone();
            changes.join.push((Arc::clone(first), network));
        }
    }
    // Otherwise the task would be gone before it could follow.
    changes
        .leave
        .retain(|(endpoint, _)| task_of(endpoint).is_none_or(|task| !pending.contains(&task)));
    changes
}

/// The task of an endpoint that follows its service.
fn task_of(endpoint: &Attachment) -> Option<(ServiceId, NamespaceId)> {
    let service = endpoint.service.filter(|_| endpoint.follows_service)?;
    Some((service, endpoint.namespace))
}

/// Keeps the networks of tasks in sync with their services, whenever this node is a member of a swarm. Never ends.
pub(crate) async fn sync(agent: Arc<Agent>) {
    let Ok(lifecycle) = agent.lifecycle() else {
        return future::pending().await;
    };
    let mut memberships = lifecycle.subscribe();
    loop {
        let view = memberships
            .borrow_and_update()
            .as_ref()
            .map(|access| access.view.clone());
        let run = async {
            if let Some(view) = view {
                let agent = Arc::clone(&agent);
                TaskNetworks { agent, view }.run().await;
            }
            future::pending::<()>().await;
        };
        tokio::select! {
            () = run => {}
            // `agent` holds the sender.
            _changed = memberships.changed() => {}
        }
    }
}

struct TaskNetworks {
    agent: Arc<Agent>,
    view: watch::Receiver<Arc<ClusterView>>,
}

impl TaskNetworks {
    async fn run(mut self) {
        let mut check = tokio::time::interval(CHECK_INTERVAL);
        check.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // Failures that were logged already.
        let mut failed: BTreeSet<(String, String)> = BTreeSet::new();
        // Each endpoint drains first; nothing waits for that.
        let mut leaving: JoinSet<String> = JoinSet::new();
        let detach_lock = Arc::new(Mutex::new(()));
        let mut leaving_ids: BTreeSet<String> = BTreeSet::new();
        loop {
            tokio::select! {
                changed = self.view.changed() => if changed.is_err() { return },
                Some(left) = leaving.join_next() => match left {
                    Ok(id) => {
                        leaving_ids.remove(&id);
                        // Thousands may leave at once: one look after the last is enough.
                        if !leaving.is_empty() {
                            continue;
                        }
                    }
                    Err(error) => error!(%error, "BUG: a task panicked while detaching an endpoint"),
                },
                _ = check.tick() => {}
            }
            let view = self.view.borrow_and_update().clone();
            let Ok(plane) = self.agent.plane() else {
                return;
            };
            // No attach begins or ends between the two.
            let (attaching, endpoints) = {
                let attaching = self.agent.attaching.0.lock();
                let directory = plane.shared.directory();
                // Docker decides about its own containers.
                let ours = directory.iter().filter(|it| !it.is_dockers);
                let ours =
                    ours.filter_map(|it| Some((it.id.clone(), Arc::clone(directory.get(&it.id)?))));
                (attaching.clone(), ours.collect())
            };
            let changes = changes(&view, &endpoints, &leaving_ids, &attaching);
            // Tasks join new networks before they leave old ones, so that they always have a network.
            let mut incomplete: BTreeSet<(ServiceId, NamespaceId)> = BTreeSet::new();
            for (sibling, network) in changes.join {
                let key = (sibling.id.clone(), network.clone());
                match self.join(&sibling, network, view.index).await {
                    Ok(()) => {
                        failed.remove(&key);
                    }
                    Err(error) => {
                        incomplete.extend(task_of(&sibling));
                        let network = key.1.clone();
                        if failed.insert(key) {
                            warn!(%error, endpoint = sibling.name, network, "could not attach the task to a new network of its service; will retry");
                        }
                    }
                }
            }
            for (endpoint, reason) in changes.leave {
                if task_of(&endpoint).is_some_and(|task| incomplete.contains(&task)) {
                    continue;
                }
                if leaving_ids.insert(endpoint.id.clone()) {
                    let (agent, view) = (Arc::clone(&self.agent), Arc::clone(&view));
                    let detach_lock = Arc::clone(&detach_lock);
                    leaving.spawn(async move {
                        leave(&agent, &view, &endpoint, &reason, &detach_lock).await;
                        endpoint.id.clone()
                    });
                }
            }
        }
    }

    async fn join(
        &self,
        sibling: &Attachment,
        network: String,
        index: u64,
    ) -> Result<(), ApiError> {
        let Some(service) = sibling.service else {
            return Ok(());
        };
        let netns = match Namespace::find(&sibling.netns, sibling.namespace) {
            Ok(Some(namespace)) => namespace.name().into(),
            Ok(None) | Err(_) => sibling.netns.clone(),
        };
        let request = AttachRequest {
            netns,
            network,
            name: sibling.name.clone(),
            ..AttachRequest::default()
        };
        let membership = Membership {
            service,
            joins_all_networks: true,
            index,
        };
        let made = self
            .agent
            .attach_beside(sibling, request, Some(membership))
            .await?;
        info!(
            endpoint = made.name,
            network = made.network,
            "attached the task to a new network of its service"
        );
        Ok(())
    }
}

/// Detaches an endpoint. It is drained first, unless its service is gone: then nobody can reach it.
async fn leave(
    agent: &Agent,
    view: &ClusterView,
    endpoint: &Arc<Attachment>,
    reason: &str,
    detach_lock: &Mutex<()>,
) {
    let service = endpoint.service;
    if service.is_some_and(|service| view.services.contains_key(&service))
        && let Ok(plane) = agent.plane()
        && let Err(error) = drain(&plane, view, std::slice::from_ref(endpoint)).await
    {
        debug!(%error, endpoint = endpoint.name, "could not drain the endpoint");
    }
    // One at a time: thousands in the owner's queue would delay the failover of other services for minutes.
    let _guard = detach_lock.lock().await;
    match agent.detach(endpoint.id.clone(), None).await {
        Ok(_) => {
            info!(
                endpoint = endpoint.name,
                network = endpoint.network,
                reason,
                "detached"
            );
        }
        Err(error) => {
            debug!(%error, endpoint = endpoint.name, "could not detach the endpoint; will retry");
        }
    }
}

#[cfg(test)]
mod tests {
    use overlay_datapath::control::planner::testing::{network, service};
    use overlay_model::ClusterService;

    use super::*;
    use crate::testing::{attachment, blue};

    fn red() -> Vni {
        Vni::try_from(u32::from(blue()) + 1).unwrap()
    }

    /// Networks `blue` and `red`, and service 1 on some of them.
    fn view(networks: &[Vni]) -> ClusterView {
        let service = ClusterService {
            networks: networks.iter().map(|vni| (*vni, Vec::new())).collect(),
            ..service(1, blue(), "10.1.0.250")
        };
        ClusterView {
            networks: [("blue", blue()), ("red", red())]
                .map(|(name, vni)| (vni, network(name, vni, "10.1.0.0/24")))
                .into(),
            services: [(service.id, Arc::new(service))].into(),
            ..ClusterView::default()
        }
    }

    fn task(number: u8, follows: bool) -> Attachment {
        Attachment {
            service: Some(ServiceId::from_random(1)),
            follows_service: follows,
            ..attachment(number)
        }
    }

    fn changes_of(view: &ClusterView, endpoints: &[Attachment]) -> (Vec<String>, Vec<String>) {
        changes_while(view, endpoints, &BTreeSet::new())
    }

    fn changes_while(
        view: &ClusterView,
        endpoints: &[Attachment],
        leaving_ids: &BTreeSet<String>,
    ) -> (Vec<String>, Vec<String>) {
        let all = endpoints.iter().cloned();
        let all = all.map(|one| (one.id.clone(), Arc::new(one))).collect();
        let Changes { leave, join } = changes(view, &all, leaving_ids, &[]);
        let leave = leave
            .into_iter()
            .map(|(one, _)| format!("{} {}", one.name, one.vni));
        let join = join
            .into_iter()
            .map(|(one, network)| format!("{} {network}", one.name));
        (leave.collect(), join.collect())
    }

    #[test]
    fn nothing_moves_where_all_is_well() {
        let other = attachment(2);

        let changed = changes_of(&view(&[blue()]), &[task(1, true), other]);

        assert_eq!(changed, (vec![], vec![]));
    }

    #[test]
    fn tasks_follow_into_new_networks_unless_they_chose_theirs() {
        let both = view(&[blue(), red()]);

        let (leave, join) = changes_of(&both, &[task(1, true), task(2, false)]);

        assert!(leave.is_empty());
        assert_eq!(join, ["c1 red"]);
    }

    #[test]
    fn a_task_that_is_being_attached_is_left_alone() {
        let new = task(1, true);
        let attaching = Attaching::default();
        let guards = [1, 1].map(|_| attaching.begin(ServiceId::from_random(1), &new.name));
        let all = [(new.id.clone(), Arc::new(new))].into();
        let is_left_alone = |networks: &[Vni]| {
            let attaching = attaching.0.lock().clone();
            changes(&view(networks), &all, &BTreeSet::new(), &attaching) == Changes::default()
        };

        for guard in guards {
            assert!(is_left_alone(&[blue(), red()]) && is_left_alone(&[red()]));
            drop(guard);
        }
        assert!(!is_left_alone(&[blue(), red()]));
    }

    #[test]
    fn a_service_that_moves_takes_its_tasks_along() {
        let (leave, join) = changes_of(&view(&[red()]), &[task(1, true), task(2, false)]);

        assert_eq!(leave, [format!("c1 {}", blue()), format!("c2 {}", blue())]);
        assert_eq!(join, ["c1 red"]);
    }

    #[test]
    fn a_task_keeps_its_new_network_until_it_is_back_on_the_one_that_it_is_leaving() {
        let old = task(1, true);
        let new = Attachment {
            id: "new".to_owned(),
            vni: red(),
            ..old.clone()
        };
        let leaving_ids = BTreeSet::from([old.id.clone()]);
        let back = view(&[blue()]);

        let meanwhile = changes_while(&back, &[old, new.clone()], &leaving_ids);
        let (leave, join) = changes_of(&back, &[new]);

        assert_eq!(meanwhile, (vec![], vec![]));
        assert_eq!(join, ["c1 blue"]);
        assert_eq!(leave, [format!("c1 {}", red())]);
    }

    #[test]
    fn a_view_from_before_a_task_says_nothing_about_it() {
        let old = ClusterView {
            services: BTreeMap::new(),
            index: 6,
            ..view(&[])
        };
        let new = Attachment {
            service_index: 7,
            ..task(1, true)
        };

        assert_eq!(
            changes_of(&old, std::slice::from_ref(&new)),
            (vec![], vec![])
        );
        let (leave, _) = changes_of(&ClusterView { index: 7, ..old }, &[new]);
        assert_eq!(leave.len(), 1);
    }

    #[test]
    fn tasks_of_a_removed_service_go() {
        let none = ClusterView {
            services: BTreeMap::new(),
            ..view(&[])
        };

        let (leave, join) = changes_of(&none, &[task(1, true), task(2, false), attachment(3)]);

        assert_eq!((leave.len(), join.len()), (2, 0));
    }
}
