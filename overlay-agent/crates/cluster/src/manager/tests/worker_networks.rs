//! Networks that workers create.

use super::*;

fn network(number: u128) -> CreateNetwork {
    CreateNetwork {
        attachable: true,
        ..CreateNetwork::new(NetworkId::from_random(number), &format!("n{number}"))
    }
}

async fn create(manager: &Manager, node: NodeId, spec: CreateNetwork) -> Result<(), ServerError> {
    let (role, id) = (Role::Worker, RequestId::from_random(1000 + spec.id.bits()));
    let request = ManagerRequest::Change(Box::new(Change::CreateNetwork(Box::new(spec))));
    manager
        .request(Caller { node, role }, id, request)
        .await
        .map(drop)
}

#[tokio::test]
async fn each_worker_has_a_limit_that_the_swarm_sets() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let one = manager.join(joining(2, Role::Worker).0).await.unwrap().node;
    let other = manager.join(joining(3, Role::Worker).0).await.unwrap().node;
    // All at once, and in the name of the other one.
    let asking = (1..=70).map(|number| {
        let creator = Some(other);
        create(
            &manager,
            one,
            CreateNetwork {
                creator,
                ..network(number)
            },
        )
    });
    let answers = futures_util::future::join_all(asking).await;

    assert_eq!(answers.iter().flatten().count(), 64);
    let made = (1..)
        .zip(&answers)
        .find(|(_, answer)| answer.is_ok())
        .unwrap()
        .0;
    create(&manager, one, network(made))
        .await
        .expect("a repeated request");
    let refused = create(&manager, one, network(100)).await.unwrap_err();
    assert!(refused.help.unwrap().contains("--worker-networks"));
    create(&manager, other, network(101)).await.unwrap();
    let (removed, endpoints) = (NetworkId::from_random(made), 0);
    manager
        .decide(Change::RemoveNetwork {
            network: removed,
            endpoints,
        })
        .await
        .unwrap();
    create(&manager, one, network(102)).await.unwrap();

    manager
        .decide(Change::SetWorkerNetworks { limit: 0 })
        .await
        .unwrap();
    let refused = create(&manager, other, network(103)).await.unwrap_err();
    assert_eq!(
        refused.error,
        "workers cannot create networks in this cluster"
    );
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_worker_gets_only_what_docker_needs() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let worker = manager.join(joining(2, Role::Worker).0).await.unwrap().node;
    let with = |subnets: &[&str]| CreateNetwork {
        subnets: subnets.iter().map(|net| net.parse().unwrap()).collect(),
        ..network(1)
    };
    let pair = |value: String| [("k".to_owned(), value)].into();

    for (spec, what) in [
        (with(&["10.128.0.0/9"]), "IPv4"),
        (with(&["10.1.0.0/16", "10.2.0.0/24"]), "IPv4"),
        (with(&["fd00::/48"]), "IPv6"),
        (with(&["::/0"]), "IPv6"),
        (
            CreateNetwork {
                labels: pair(String::new()),
                ..network(1)
            },
            "labels other than those of Docker Compose",
        ),
        (
            CreateNetwork {
                options: pair("v".repeat(4096)),
                ..network(1)
            },
            "options",
        ),
        (
            CreateNetwork {
                kept: vec![[10, 0, 1, 9].into(); 257],
                ..network(1)
            },
            "reserved",
        ),
    ] {
        let refused = create(&manager, worker, spec).await.unwrap_err();
        assert!(
            refused.kind == ErrorKind::Forbidden && refused.error.contains(what),
            "{refused}"
        );
    }
    create(&manager, worker, with(&["10.1.0.0/16", "fd00::/56"]))
        .await
        .unwrap();
    manager.consensus().shutdown().await;
}

#[tokio::test]
async fn a_worker_removes_only_its_own_networks() {
    let directory = tempfile::tempdir().unwrap();
    let (manager, _) = founded(&directory).await;
    let one = manager.join(joining(2, Role::Worker).0).await.unwrap().node;
    let other = manager.join(joining(3, Role::Worker).0).await.unwrap().node;
    let of_compose = CreateNetwork {
        labels: [("com.docker.compose.project".to_owned(), "app".to_owned())].into(),
        ..network(1)
    };
    create(&manager, one, of_compose).await.unwrap();
    let remove = async |node| {
        let (network, endpoints) = (NetworkId::from_random(1), 0);
        let request =
            ManagerRequest::Change(Box::new(Change::RemoveNetwork { network, endpoints }));
        let (role, id) = (Role::Worker, RequestId::from_random(7));
        manager.request(Caller { node, role }, id, request).await
    };

    let refused = remove(other).await.unwrap_err();
    remove(one).await.unwrap();

    assert!(refused.error.contains("that it has created"), "{refused}");
    manager.consensus().shutdown().await;
}
