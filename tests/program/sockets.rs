//! Socket programs: the verifier accepts them with every configuration.

use std::path::Path;

use aya::{EbpfLoader, programs::Program};
use overlay_common::{abi, address::Address, config::Config};

use crate::fixture;

fn config(set_retval: u16) -> Config {
    Config {
        local_ipv4: Address::UNSPECIFIED,
        local_ipv6: Address::UNSPECIFIED,
        tunnel_ifindex: 1,
        event_sample: 1,
        port: 4789,
        source_port_first: 32_768,
        source_port_last: 60_999,
        decap_l3: 0,
        set_retval,
        packet_lb: 1,
        earlier_flows: 0,
        kernel_vxlan: 0,
        container_sockets: 1,
        cache_ticks: 25,
        flows: 524_288,
        shards: 256,
        shard_length: 256,
        flow_batch: 64,
        lane_port: 7946,
        _reserved: [0; 3],
        mark: overlay_common::encryption::MARK,
    }
}

fn load(set_retval: u16) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../overlay-agent/crates/datapath/bpf/overlay.o");
    let bytes = std::fs::read(&path).expect("the object; run `cargo xtask build-ebpf`");
    let pins = fixture::pin_directory();
    let mut object = EbpfLoader::new()
        .override_global(abi::CONFIG, &config(set_retval), true)
        .default_map_pin_directory(&pins)
        .load(&bytes)
        .expect("load the object");
    for name in abi::program::SOCKET {
        let program = object.program_mut(name).expect(name);
        let loaded = if let Program::CgroupSockAddr(program) = program {
            program.load()
        } else if let Program::CgroupSock(program) = program {
            program.load()
        } else {
            panic!("{name} is no program of sockets")
        };
        if let Err(error) = loaded {
            panic!("{name}: {error:?}");
        }
    }
    std::fs::remove_dir_all(&pins).expect("remove the pins");
}

#[test]
fn the_verifier_takes_the_programs_where_they_can_say_why_they_refuse() {
    load(1);
}

#[test]
fn the_verifier_takes_the_programs_where_they_cannot() {
    load(0);
}
