//! Managers whose logs are damaged, whose disks are full, or whose files are encrypted.

use std::{fs, time::Duration};

use overlay_model::Role;
use tokio::time::sleep;

use super::{swarm::of_three, world::World};
use crate::{lock::Key, state::Change, writes::Faults};

impl World {
    /// Whether a file of a host contains a text.
    fn has_stored(&self, number: u64, text: &str) -> bool {
        let mut left = vec![self.data_dir(number).to_owned()];
        while let Some(path) = left.pop() {
            if path.is_dir() {
                left.extend(path.read_dir().unwrap().map(|entry| entry.unwrap().path()));
            } else if String::from_utf8_lossy(&fs::read(path).unwrap()).contains(text) {
                return true;
            }
        }
        false
    }
}

async fn damage(world: &mut World, number: u64) {
    world.stop(number).await;
    fs::write(world.disk(number).log(), "damaged").unwrap();
    world.start(number).await;
}

#[tokio::test(start_paused = true)]
async fn each_of_two_or_three_managers_gets_a_new_log_and_keeps_the_damaged_one() {
    for managers in [2, 3] {
        let mut world = of_three().await;
        if managers == 2 {
            world.set_role(3, Role::Worker).await.unwrap();
        }
        // The second round has snapshots, and begins with another leader.
        for round in 0..2 {
            for number in 1..=managers {
                world.converged().await.unwrap();
                for more in 0..=round * 70 {
                    world
                        .create_network(&format!("n{round}-{number}-{more}"))
                        .await
                        .unwrap();
                }
                let before = world.converged().await.unwrap();

                damage(&mut world, number).await;

                assert_eq!(world.converged().await.unwrap().networks, before.networks);
                let kept = world.disk(number).set_aside();
                assert_eq!(kept.len(), round + 1);
                assert_eq!(fs::read(&kept[0]).unwrap(), b"damaged");
            }
        }
        world.create_network("new").await.unwrap();
        world.end().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_log_stays_in_place_while_the_others_have_no_majority() {
    let mut world = of_three().await;
    world.stop(2).await;

    damage(&mut world, 3).await;
    sleep(Duration::from_mins(1)).await;

    let fault = world.node(3).unwrap().role_fault().unwrap();
    assert!(
        fault.is_log_lost && fault.cause.contains("is damaged"),
        "{fault:?}"
    );
    assert_eq!(fs::read(world.disk(3).log()).unwrap(), b"damaged");
    world.start(2).await;
    world.converged().await.unwrap();
    assert_eq!(world.node(3).unwrap().role_fault(), None);
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_node_starts_without_any_write() {
    let mut world = of_three().await;
    world.set_role(3, Role::Worker).await.unwrap();
    world.converged().await.unwrap();
    for number in [2, 3] {
        world.stop(number).await;
        fs::remove_file(world.disk(number).directory().join("node.json")).unwrap();
        let full = Faults::new(world.data_dir(number), || true);

        assert!(world.start(number).await);

        assert!(world.node(number).unwrap().is_known());
        drop(full);
        world.converged().await.unwrap();
    }
    sleep(Duration::from_secs(10)).await;
    assert!(
        world.disk(3).node().unwrap().is_some(),
        "the write is repeated"
    );
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_new_manager_of_a_locked_swarm_never_stores_a_key_in_cleartext() {
    let mut world = of_three().await;
    world.set_role(3, Role::Worker).await.unwrap();
    world.converged().await.unwrap();
    let key = Key::new([7; 32]);
    let set = |key: Option<Key>| Change::SetAutolock { key };
    // A manager that copies the log passes through these.
    for earlier in [Some(Key::new([1; 32])), None, Some(key.clone())] {
        world.change(set(earlier)).await.unwrap();
    }
    world.host(4);
    world.join(4, Role::Manager).await.unwrap();
    world.set_role(3, Role::Manager).await.unwrap();

    for _look in 0..100 {
        for number in [3, 4] {
            assert!(!world.has_stored(number, "SWMTKN"), "{number}");
        }
        sleep(Duration::from_millis(20)).await;
    }
    world.converged().await.unwrap();
    for number in 1..=4 {
        world.stop(number).await;
        for secret in ["SWMTKN", "PRIVATE KEY", "\"keys\""] {
            assert!(!world.has_stored(number, secret), "{secret} on {number}");
        }
        assert!(!world.start(number).await);
        assert!(!world.disk(number).unlock(&Key::new([1; 32])).unwrap());
        assert!(world.disk(number).unlock(&key).unwrap());
        assert!(world.start(number).await);
        world.converged().await.unwrap();
    }

    world.change(set(None)).await.unwrap();
    sleep(Duration::from_secs(1)).await;
    for number in 1..=4 {
        world.stop(number).await;
        assert!(world.start(number).await);
        assert!(world.has_stored(number, "SWMTKN"));
    }
    world.converged().await.unwrap();
    world.end().await;
}

#[tokio::test(start_paused = true)]
async fn a_manager_that_was_set_back_notices_it_or_its_worker_takes_the_whole_state() {
    for has_overtaken in [false, true] {
        let mut world = World::new();
        world.host(1);
        world.host(2);
        world.init(1).await;
        world.join(2, Role::Worker).await.unwrap();
        world.converged().await.unwrap();
        world.stop(1).await;
        let files = [
            world.disk(1).log(),
            world.disk(1).directory().join("view.json"),
        ];
        let snapshot = files.each_ref().map(|file| fs::read(file).unwrap());
        world.start(1).await;
        world.create_network("lost").await.unwrap();
        world.converged().await.unwrap();
        world.stop(1).await;
        sleep(Duration::from_mins(1)).await;

        for (file, content) in files.iter().zip(snapshot) {
            fs::write(file, content).unwrap();
        }
        world.start(1).await;
        for number in (0..5).filter(|_| has_overtaken) {
            world
                .create_network(&format!("new-{number}"))
                .await
                .unwrap();
        }
        sleep(Duration::from_secs(30)).await;

        let manager = world.node(1).unwrap().managing().unwrap().manager;
        if has_overtaken {
            let [ours, theirs] = [1, 2].map(|it| world.node(it).unwrap().view().borrow().clone());
            assert_eq!(ours, theirs);
        } else {
            assert_eq!(manager.node_ahead(), world.id(2));
        }
        drop(manager);
        world.end().await;
    }
}
