use std::time::Duration;

use overlay_model::TaskState;
use serde_json::json;
use tokio::time::{self, timeout};

use super::*;
use crate::agent::docker::fake::FakeDocker;

/// Runs a test beside a follower.
async fn following(docker: &FakeDocker, inventory: &Inventory, test: impl AsyncFnOnce(&mut Feed)) {
    let mut follower = Follower::new(inventory, &docker.engine);
    let mut feed = follower.feed();
    tokio::select! {
        error = follower.run(|_| {}) => panic!("{error}"),
        ended = timeout(Duration::from_mins(2), test(&mut feed)) => ended.unwrap(),
    }
}

/// The next changes, in words.
async fn next<const N: usize>(feed: &mut Feed) -> [String; N] {
    let mut changes = Vec::new();
    for _ in 0..N {
        changes.push(match feed.next().await.unwrap() {
            Change::Created(it) => format!("created {}", it.id),
            Change::Inspected { container, .. } => format!("inspected {}", container.id),
            Change::Unreadable(id, _) => format!("unreadable {id}"),
            Change::Health(id) => format!("health {id}"),
            Change::Signalled(id, _) => format!("signalled {id}"),
            Change::Ended(id) => format!("ended {id}"),
            Change::Removed(id) => format!("removed {id}"),
            Change::Listed(_) => "listed".to_owned(),
        });
    }
    changes.try_into().unwrap()
}

/// Makes the next list due.
async fn skip_interval() {
    time::pause();
    time::advance(Duration::from_secs(16)).await;
    time::resume();
}

#[tokio::test]
async fn a_containers_life_takes_one_inspection() {
    let (docker, inventory) = (FakeDocker::start().await, Inventory::default());
    following(&docker, &inventory, async |feed| {
        assert_eq!(next(feed).await, ["listed"]);

        docker.put("web", "created");
        docker.send("web", "create");
        assert_eq!(next(feed).await, ["created web"]);
        docker.send("web", "connect");
        docker.put("web", "running");
        docker.send("web", "start");
        assert_eq!(next(feed).await, ["inspected web"]);
        let web = inventory.in_namespace(Path::new("/netns/web")).unwrap();

        docker.send("web", "health_status: unhealthy");
        assert_eq!(next(feed).await, ["health web"]);
        assert_eq!(inventory.get(&web.id).unwrap().health, TaskState::Unhealthy);
        skip_interval().await;
        assert_eq!(next(feed).await, ["listed"]);

        docker.send("web", "disconnect");
        docker.send("web", "die");
        assert_eq!(next(feed).await, ["ended web"]);
        assert_eq!(inventory.in_namespace(&web.namespace), None);
    })
    .await;

    assert_eq!(docker.requests(), ["web/json"]);
}

#[tokio::test]
async fn locked_containers_delay_no_event_and_no_other_container() {
    let (docker, inventory) = (FakeDocker::start().await, Inventory::default());
    for id in ["db1", "db2", "db3", "db4", "db5"] {
        docker.put(id, "running");
        docker.state.lock().locked.insert(id.to_owned());
    }
    docker.put("web", "running");
    following(&docker, &inventory, async |feed| {
        assert_eq!(next(feed).await, ["listed", "inspected web"]);

        docker.state.lock().locked.insert("web".to_owned());
        docker.send("web", "connect");
        docker.send("web", "health_status: healthy");
        docker.send("db1", "create");

        assert_eq!(next(feed).await, ["health web", "created db1"]);
    })
    .await;
}

#[tokio::test]
async fn the_next_list_makes_up_for_lost_events_and_failed_inspections() {
    let (docker, inventory) = (FakeDocker::start().await, Inventory::default());
    for id in ["ended", "failing", "renamed", "unchanged"] {
        docker.put(id, "running");
    }
    docker.state.lock().failing.insert("failing".to_owned());
    following(&docker, &inventory, async |feed| {
        assert!(
            next::<5>(feed)
                .await
                .contains(&"unreadable failing".to_owned())
        );

        docker.put("ended", "exited");
        docker.change("renamed", |it| it["Name"] = json!("/other"));
        skip_interval().await;
        next::<5>(feed).await;
    })
    .await;

    let names: Vec<_> = inventory
        .running()
        .iter()
        .map(|it| it.name.clone())
        .collect();
    assert_eq!(names, ["failing", "other", "unchanged"]);
    assert_eq!(docker.requests().len(), 4 + 3);
}

#[tokio::test]
async fn namespaces_and_tasks_stay_known_until_the_next_connection_has_listed_them() {
    let (docker, inventory) = (FakeDocker::start().await, Inventory::default());
    let (task, gone) = (ContainerId::new("task"), Path::new("/netns/gone"));
    docker.put("gone", "running");
    docker.put("task", "running");
    docker.change("task", |it| {
        let labels = json!({"com.docker.swarm.service.id": "s1", "com.docker.swarm.task.id": "t1"});
        (it["Name"], it["Config"]) = (json!("/web.1.t1"), json!({"Labels": labels}));
    });
    following(&docker, &inventory, async |feed| {
        next::<3>(feed).await;
    })
    .await;
    docker.put("gone", "exited");
    docker.change("task", |it| it["Name"] = json!("/renamed"));

    drop(Follower::new(&inventory, &docker.engine));
    assert!(inventory.get(&task).is_none() && inventory.in_namespace(gone).is_some());
    following(&docker, &inventory, async |feed| {
        assert_eq!(next(feed).await, ["listed", "inspected task"]);
    })
    .await;

    assert_eq!(inventory.in_namespace(gone), None);
    assert_eq!(
        inventory.get(&task).unwrap().swarm_service.as_deref(),
        Some("s1")
    );
}
