//! Agents on hosts with Docker. Its socket is only a file, and the tests make the calls that Docker makes.

use std::{fs, path::PathBuf};

use overlay_tests::{Host, Swarm, api::Api, swarm::Role};
use serde_json::json;

/// Lets a host's agent find Docker. Returns the socket of its driver.
fn add_docker(swarm: &mut Swarm, place: usize) -> PathBuf {
    let directory = swarm.session().directory();
    let engine = directory.join("docker.sock");
    let driver = directory.join(format!("driver-{place}.sock"));
    fs::write(&engine, "").expect("a file");
    let host = swarm.host_mut(place);
    let config = fs::read_to_string(host.config_file()).expect("a configuration");
    let docker = json!({"enabled": true, "driver": driver, "engine": engine});
    fs::write(host.config_file(), format!("{config}\ndocker: {docker}")).expect("written");
    host.restart_agent().expect("restarted");
    driver
}

fn assert_listens(host: &Host, ports: [u16; 2]) {
    let sockets = host.namespace().exec("ss", &["-Hltn"]).expect("sockets");
    for port in ports {
        assert!(sockets.contains(&format!(":{port} ")), "{port}: {sockets}");
    }
}

#[test]
fn dockers_networks_get_subnets_of_the_swarms_pools_on_a_worker() {
    let mut swarm = Swarm::apart(&["a", "w"]).expect("hosts");
    let driver = Api::new(&add_docker(&mut swarm, 1));
    let pools = "--default-addr-pool=172.28.0.0/16 --default-addr-pool=fd00:28::/48";
    let init: Vec<&str> = ["swarm", "init"]
        .into_iter()
        .chain(pools.split(' '))
        .collect();
    swarm[0].overlay(&init).expect("a swarm");
    swarm.join(1, Role::Worker).expect("a worker");

    for (call, subnet) in [
        (json!({}), "172.28.1.0/24"),
        (json!({"V6": true}), "fd00:28::/64"),
    ] {
        let answer = driver.post("/IpamDriver.RequestPool", &call);

        assert_eq!(answer.expect("an answer")["Pool"], subnet);
    }
}

#[test]
fn a_restored_manager_avoids_dockers_ports_unless_the_nodes_look_for_it_there() {
    let mut swarm = Swarm::apart(&["a", "n"]).expect("hosts");
    swarm.init(0).expect("a swarm");
    let file = swarm.session().directory().join("swarm.backup");
    let file = file.to_str().expect("a path");
    swarm[0]
        .overlay(&["swarm", "backup", file])
        .expect("a backup");
    let leave = ["swarm", "leave", "--force"];
    swarm[0].overlay(&leave).expect("no manager");

    for (place, port) in [(0, 2377), (1, 2378)] {
        add_docker(&mut swarm, place);
        let host = &swarm[place];
        let restored = host.overlay(&["swarm", "init", "--restore", file]);
        restored.expect("a restored swarm");
        assert_listens(host, [port, 7947]);

        let address = host.machine().address().to_string();
        let relocated = host.overlay(&["swarm", "relocate", "--advertise-addr", &address]);
        relocated.expect("the same address");
        assert_listens(host, [port, 7947]);
        host.overlay(&leave).expect("no manager");
    }
}
