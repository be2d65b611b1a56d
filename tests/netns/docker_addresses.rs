//! The addresses of Docker's containers when they end. The test makes the calls that Docker makes.

use std::fs;

use overlay_tests::api::Api;
use serde_json::{Value, json};

use crate::idle::Idle;

const POOL: &str = "10.2.0.0/24";

struct Docker(Api);

impl Docker {
    fn call(&self, path: &str, body: &Value) -> Value {
        let answer = self.0.post(path, body).expect("an answer");
        assert!(
            answer["Err"].is_null() && answer["Error"].is_null(),
            "{path}: {answer}"
        );
        answer
    }

    /// Returns the container's address, and the name of its interface.
    fn start(&self, id: &str) -> (String, String) {
        let given = self.call("/IpamDriver.RequestAddress", &json!({"PoolID": POOL}));
        let endpoint = json!({
            "NetworkID": "1",
            "EndpointID": id.repeat(64),
            "Interface": given,
            "SandboxKey": "/proc/none",
        });
        self.call("/NetworkDriver.CreateEndpoint", &endpoint);
        let joined = self.call("/NetworkDriver.Join", &endpoint);
        let address = given["Address"].as_str().expect("an address");
        let interface = joined["InterfaceName"]["SrcName"].as_str().expect("a name");
        (
            address.trim_end_matches("/24").to_owned(),
            interface.to_owned(),
        )
    }

    fn clean_up(&self, id: &str, address: &str) {
        let endpoint = json!({"NetworkID": "1", "EndpointID": id.repeat(64)});
        self.call("/NetworkDriver.Leave", &endpoint);
        self.call("/NetworkDriver.DeleteEndpoint", &endpoint);
        let address = json!({"PoolID": POOL, "Address": address});
        self.call("/IpamDriver.ReleaseAddress", &address);
    }
}

#[test]
fn the_address_of_a_container_that_ended_while_the_agent_was_down_rests() {
    let mut idle = Idle::new();
    let [driver, engine] = ["driver.sock", "none"].map(|name| idle.session.directory().join(name));
    let host = &mut idle.host;
    let config = fs::read_to_string(host.config_file()).expect("a configuration");
    let docker = json!({"enabled": true, "driver": driver, "engine": engine});
    fs::write(host.config_file(), format!("{config}\ndocker: {docker}")).expect("written");
    host.start_agent().expect("started");
    let docker = Docker(Api::new(&driver));
    let network = json!({
        "NetworkID": "1",
        "IPv4Data": [{"AddressSpace": "overlay", "Pool": POOL}],
        "Options": {"com.docker.network.generic": {"overlay.network": "red"}},
    });
    docker.call("/NetworkDriver.CreateNetwork", &network);
    let (address, _) = docker.start("a");

    host.restart_agent().expect("restarted");
    docker.clean_up("a", &address);
    let (again, interface) = docker.start("b");
    assert_eq!(again, address, "a container that restarts keeps it");

    host.stop_agent().expect("stopped");
    let deleted = host.namespace().ip(&[format!("link delete {interface}")]);
    deleted.expect("as in a reboot");
    host.start_agent().expect("started");
    docker.clean_up("b", &address);

    assert_ne!(docker.start("c").0, address);
}
