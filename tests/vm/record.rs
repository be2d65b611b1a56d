//! Compares the kernel's treatment of the programs with the record in `kernels.json`.

use std::{collections::BTreeMap, env, fs, path::Path, process::Command, thread};

use aya::{
    EbpfLoader,
    programs::{Program, ProgramInfo},
};
use nix::unistd::gettid;
use overlay_common::{abi, address::Address, config::Config};
use overlay_tests::process;
use serde::{Deserialize, Serialize};

use crate::kernel;

/// Environment variable: the directory for the record of this run, which is then not compared.
const VARIABLE: &str = "OVERLAY_RECORD";

/// The most instructions that the verifier of any kernel may process in a program, in the [`worst`] configuration. The kernel
/// allows a million, but an agent's first start waits for them. If a change needs more, it must save them elsewhere.
fn ceiling(program: &str) -> u32 {
    match program {
        "from_container" => 225_000,
        "from_underlay" => 138_000,
        "from_tunnel" => 110_000,
        // Besides a policy, it has the whole path of a published port's replies.
        "from_bridged" => 72_000,
        "from_layer3" => 59_000,
        "to_container" | "to_bridged" => 23_000,
        "from_host" | "xdp_underlay" => 17_000,
        _ if program.starts_with("sock_connect") || program.starts_with("sock_sendmsg") => 17_000,
        _ => 3000,
    }
}

/// The kernel with whose branches those of older kernels are compared.
const REFERENCE: (u32, u32) = (6, 12);

/// The record of a kernel. `cargo xtask test vm --record` collects the records.
#[derive(Debug, Default, Deserialize, Serialize)]
pub(crate) struct Kernel {
    /// The kernel's release string.
    pub(crate) release: String,
    /// Why the agent refuses the kernel.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) refused: Option<String>,
    /// How programs are attached.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) attach: String,
    /// Features that the doctor reports as missing.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lacks: Vec<String>,
    /// Number of instructions that the verifier processes in each program.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) instructions: BTreeMap<String, u32>,
    /// Number of conditional jumps that the verifier leaves in all programs, for each kind of node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) branches: BTreeMap<String, usize>,
}

/// Writes the record, if requested.
pub(crate) fn keep(record: &Kernel) {
    if let Some(directory) = env::var_os(VARIABLE) {
        let path = Path::new(&directory).join(&record.release);
        let text = serde_json::to_string(record).expect("JSON");
        fs::write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}

/// The record of a kernel, found by the first two numbers of its version.
fn recorded((major, minor): (u32, u32)) -> Kernel {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("vm/kernels.json");
    let text = fs::read_to_string(&path);
    let text = text.unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let mut kernels: BTreeMap<String, Kernel> = serde_json::from_str(&text).expect("records");
    let kernel = kernels.remove(&format!("{major}.{minor}"));
    kernel.unwrap_or_else(|| {
        panic!(
            "nothing is recorded of Linux {major}.{minor}: run `cargo xtask test vm --record`, and commit {}",
            path.display()
        )
    })
}

/// A node with IPv4 where every option is on. Only what an upgrade needs for a moment is off.
fn usual() -> Config {
    Config {
        local_ipv4: Address::from_v4([192, 0, 2, 1]),
        local_ipv6: Address::UNSPECIFIED,
        tunnel_ifindex: 1,
        event_sample: 1,
        port: 4789,
        source_port_first: 32768,
        source_port_last: 60999,
        decap_l3: u16::from(kernel::has_mixed_decapsulation()),
        set_retval: 1,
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
        mark: 0xe500_0000,
    }
}

/// A node with IPv6 during an upgrade. The verifier can skip no code there.
fn worst() -> Config {
    Config {
        local_ipv4: Address::UNSPECIFIED,
        local_ipv6: Address::from_v6([0x20; 16]),
        earlier_flows: 1,
        ..usual()
    }
}

/// Number of instructions that the verifier processes in each program of the object.
fn instructions() -> BTreeMap<String, u32> {
    of_programs(worst(), |info| {
        info.verified_instruction_count()
            .expect("counted since Linux 5.16")
    })
}

/// The verifier removes branches that it finds no way to. Linux 6.1 can miss a way, if a function decides by one value
/// before and after a call. Then the program loads, and does something else.
fn branches() -> BTreeMap<String, usize> {
    let is_recorded = kernel::release() == REFERENCE && env::var_os(VARIABLE).is_some();
    if kernel::release() >= REFERENCE && !is_recorded {
        return BTreeMap::new();
    }
    let [ipv4, ipv6] = [usual(), worst()].map(|config| Config {
        decap_l3: 0,
        ..config
    });
    let count = |info: &ProgramInfo| {
        // bpftool would take seconds to read the kernel's symbols.
        let dump = format!(
            "mount --bind /dev/null /proc/kallsyms && bpftool prog dump xlated id {}",
            info.id()
        );
        let listing = process::run(Command::new("unshare").args(["--mount", "sh", "-c", &dump]));
        let listing = listing.expect("a listing");
        // The kernel's own code, as for lookups in maps, tests these registers.
        let is_ours = |rest: &&str| !rest.starts_with("0 ") && !rest.starts_with("11 ");
        listing.split(") if r").skip(1).filter(is_ours).count()
    };
    thread::scope(|scope| {
        let kinds = [("IPv4", ipv4), ("IPv6, during an upgrade", ipv6)];
        let counts = kinds.map(|(kind, config)| {
            scope.spawn(move || (kind.to_owned(), of_programs(config, count).values().sum()))
        });
        counts.map(|count| count.join().expect("counted")).into()
    })
}

/// Loads all programs of the object, and reads something about each.
fn of_programs<T>(config: Config, read: impl Fn(&ProgramInfo) -> T) -> BTreeMap<String, T> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../overlay-agent/crates/datapath/bpf/overlay.o");
    let bytes = fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    let pins = &format!("/sys/fs/bpf/record-{}", gettid());
    fs::create_dir_all(pins).expect("a directory");
    let mut object = EbpfLoader::new()
        .override_global(abi::CONFIG, &config, true)
        .default_map_pin_directory(pins)
        .load(&bytes)
        .expect("the object");
    let mut found = BTreeMap::new();
    for (name, program) in object.programs_mut() {
        let loaded = if let Program::SchedClassifier(program) = program {
            program.load().and_then(|()| program.info())
        } else if let Program::CgroupSockAddr(program) = program {
            program.load().and_then(|()| program.info())
        } else if let Program::CgroupSock(program) = program {
            program.load().and_then(|()| program.info())
        } else if let Program::Xdp(program) = program {
            program.load().and_then(|()| program.info())
        } else {
            panic!("{name} is of a type that nobody loads here")
        };
        let info = loaded.unwrap_or_else(|error| panic!("{name}: {error}"));
        found.insert(name.to_owned(), read(&info));
    }
    drop(object);
    fs::remove_dir_all(pins).expect("removed");
    found
}

/// For machines of which nothing is recorded.
#[test]
fn every_program_loads_as_machine_code() {
    let sizes = of_programs(usual(), ProgramInfo::size_jitted);

    assert!(sizes.len() > abi::program::SOCKET.len(), "{sizes:?}");
    assert!(sizes.values().all(|size| *size > 0), "{sizes:?}");
}

#[test]
fn the_verifier_stays_below_its_ceiling_and_keeps_all_branches() {
    let mut lacks = Vec::new();
    if !kernel::has_tcx() {
        lacks.push("TCX links (Linux 6.6)".to_owned());
    }
    if !kernel::has_mixed_decapsulation() {
        lacks.push("decapsulation across families (Linux 6.3)".to_owned());
    }
    let attach = if kernel::has_tcx() { "tcx" } else { "clsact" };
    // Another test checks that the agent finds the same.
    let now = Kernel {
        release: kernel::name(),
        refused: None,
        attach: attach.to_owned(),
        lacks,
        instructions: instructions(),
        branches: branches(),
    };
    assert!(now.instructions.len() >= 4, "{now:?}");
    for (program, count) in &now.instructions {
        assert!(*count <= ceiling(program), "{program} needs {count}");
    }
    if env::var_os(VARIABLE).is_some() {
        keep(&now);
        return;
    }

    let before = recorded(kernel::release());

    if kernel::release() < REFERENCE {
        assert_eq!(
            now.branches,
            recorded(REFERENCE).branches,
            "if the programs have changed, run `cargo xtask test vm --record`; if that does not help, this kernel removes \
             code that is needed (CONTRIBUTING.md, The verifier)"
        );
    }
    assert_eq!(now.attach, before.attach);
    assert_eq!(now.lacks, before.lacks);
    let names = |kernel: &Kernel| kernel.instructions.keys().cloned().collect::<Vec<_>>();
    assert_eq!(names(&now), names(&before), "record it anew");
}
