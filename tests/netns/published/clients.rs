//! Published ports that are open to some clients only.

use std::time::Duration;

use overlay_tests::{Counters, traffic::any};

use super::Scene;

#[test]
fn only_clients_that_may_use_a_port_reach_it() {
    let scene = Scene::new().expect("a scene");
    let from: Vec<String> = scene
        .addresses
        .iter()
        .map(|(_, client)| format!(",from={client}"))
        .collect();
    let from = from.concat();
    let open = format!("8080:80{from}");
    let long = "10000-20000:10000-20000/udp,from=203.0.113.0/24,from=2001:db8:ffff::/48";
    scene
        .attach(&[&open, "8081:81,from=203.0.113.0/24", long])
        .expect("attached");

    let [counted] = Counters::during([&scene.host], || {
        for (node, client) in scene.addresses.clone() {
            scene.exchange(node, client, (8080, 80))?;
        }
        Ok(())
    })
    .expect("allowed");
    assert_eq!(counted.drop("client-not-allowed"), 0, "{counted:?}");

    for (node, _) in scene.addresses.clone() {
        let [counted] = Counters::during([&scene.host], || {
            let limit = Duration::from_millis(300);
            scene
                .client
                .udp(any(node, 0), limit)?
                .send_to(b"hello", (node, 15_000))?;
            anyhow::ensure!(
                scene.client.connect((node, 8081), limit).is_err(),
                "{node} answers"
            );
            Ok(())
        })
        .expect("not allowed");
        assert!(
            counted.drop("client-not-allowed") >= 2,
            "{node}: {counted:?}"
        );
    }
}
