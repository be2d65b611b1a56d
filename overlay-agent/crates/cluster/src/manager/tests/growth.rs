//! A manager's data does not grow with the number of objects that have come and gone.

use std::collections::BTreeMap;

use overlay_model::{EndpointMode, ServiceId};

use super::*;
use crate::{
    consensus::{Compaction, Options, begin_alone},
    state::{Command, CreateService},
};

/// Creates a network and a service, leases a block, and removes all of it.
fn cycle(number: u128, node: NodeId) -> [Change; 5] {
    let (network, service) = (
        NetworkId::from_random(number),
        ServiceId::from_random(number),
    );
    let name = format!("n{number:06}");
    let spec = CreateService {
        id: service,
        name: format!("s{number:06}"),
        networks: vec![network],
        mode: EndpointMode::Vip,
        ports: Vec::new(),
        drain_s: 0,
        health: None,
        labels: BTreeMap::new(),
        options: BTreeMap::new(),
    };
    let families = BTreeSet::from([Family::Ipv4]);
    [
        Change::CreateNetwork(Box::new(CreateNetwork::new(network, &name))),
        Change::CreateService(Box::new(spec)),
        Change::LeaseBlocks {
            node,
            network,
            families,
        },
        Change::RemoveService { service },
        Change::RemoveNetwork {
            network,
            endpoints: 0,
        },
    ]
}

#[tokio::test]
async fn neither_the_state_nor_its_file_grows_after_thousands_of_networks_and_services() {
    let directory = tempfile::tempdir_in("/dev/shm").unwrap();
    let (manager, _) = founded(&directory).await;
    let (node, mut state) = (
        manager.consensus().id(),
        manager.consensus().with_state(State::clone),
    );
    manager.consensus().shutdown().await;
    let mut index = 1_000_000;
    let mut sizes = Vec::new();
    for round in 0..3 {
        for change in (0..6_000).flat_map(|number| cycle(round * 6_000 + number, node)) {
            index += 1;
            state
                .apply(index, Command::new(random_bits(), NOW, change))
                .unwrap();
        }
        sizes.push(state.snapshot().unwrap().len());
    }
    assert!(
        sizes
            .iter()
            .all(|size| size.abs_diff(sizes[0]) < 4096 && *size < 2 << 20),
        "{sizes:?}"
    );

    // Twenty compactions, with that state.
    let file = manager.consensus().path().to_owned();
    std::fs::remove_file(&file).unwrap();
    let options = Options {
        compaction: Compaction {
            every: 100,
            keep: 25,
        },
        ..options(directory.path(), node, host(1).control)
    };
    begin_alone(
        directory.path(),
        &options.vault,
        (node, options.address),
        1,
        (index, &state),
    )
    .unwrap();
    let manager = alone(Start::Restart, options).await;
    for change in (20_000..20_400).flat_map(|number| cycle(number, node)) {
        manager.decide(change).await.unwrap();
        let length = file.metadata().unwrap().len();
        assert!(length < 20 << 20, "{length} bytes");
    }
    manager.consensus().shutdown().await;
}
