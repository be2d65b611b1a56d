//! Tests of valid and invalid configurations.

mod acceptance;
mod check;
mod documentation;
mod endpoint_files;
mod refusals;

use std::path::Path;

use overlay_model::{Desired, chain};

use super::{Cluster, Settings, SettingsError, StaticCluster};

/// Two nodes and a network with both families; tests replace parts of it.
const CLUSTER: &str = r#"
node: a
cluster:
  mode: static
  nodes:
    - name: a
      address: 192.0.2.1
      blocks: {blue: [10.1.0.0/26, "fd00:1::/120"]}
    - name: b
      address: 192.0.2.2
      blocks: {blue: [10.1.0.64/26]}
      endpoints: [{network: blue, address: 10.1.0.200, mac: "02:42:0a:01:00:c8"}]
  networks:
    - {name: blue, vni: 4096, subnets: [10.1.0.0/24, "fd00:1::/64"]}
"#;

fn parse(text: &str) -> Result<Settings, SettingsError> {
    Settings::parse(text, Path::new("agent.yaml"), "/data", "/run")
}

/// The cluster of a static configuration.
fn cluster(settings: &Settings) -> &StaticCluster {
    match &settings.cluster {
        Cluster::Static(cluster) => cluster,
        Cluster::Swarm(swarm) => panic!("{swarm:?}"),
    }
}

/// Its nodes and networks.
fn desired(settings: &Settings) -> &Desired {
    &cluster(settings).desired
}

/// An error with all its causes, as the agent prints it.
fn message_of(error: &SettingsError) -> String {
    chain(error)
}

/// `CLUSTER` with one part replaced.
fn with(part: &str, replacement: &str) -> String {
    assert!(CLUSTER.contains(part), "{part} is not in the example");
    CLUSTER.replacen(part, replacement, 1)
}
