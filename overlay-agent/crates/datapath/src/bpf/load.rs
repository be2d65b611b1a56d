//! Loading the programs for one configuration.

use std::{collections::HashMap, panic, path::Path, thread};

use aya::{
    Ebpf, EbpfLoader, VerifierLogLevel,
    pin::PinError,
    programs::{
        CgroupSock, CgroupSockAddr, Program as InObject, ProgramError, SchedClassifier, Xdp,
    },
};
use overlay_common::{
    abi::{self, map, program},
    address::Address,
    cache::SLOTS,
    config::Config,
    flow::quota,
};
use overlay_model::{EncryptionMark, Limits};

use super::{Error, Pins, SocketHooks, cache, object, processors, spec};
use crate::control::{Program, SocketCall};

/// What the programs are loaded with.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
#[expect(
    clippy::struct_excessive_bools,
    reason = "each is a setting of its own"
)]
pub struct DatapathConfig {
    /// This node's data-path address.
    pub address: std::net::IpAddr,
    pub tunnel_ifindex: u32,
    pub port: u16,
    pub lane_port: u16,
    /// First and last outer source port.
    pub source_ports: (u16, u16),
    /// One of this many drops of a reason becomes an event; 0: none.
    pub event_sample: u32,
    /// Whether VXLAN is left to the vxlan device.
    pub kernel_vxlan: bool,
    /// Whether the kernel can decapsulate one family from the other.
    pub decap_l3: bool,
    /// Our part of packet marks.
    pub mark: EncryptionMark,
    /// What the socket programs can do; `None`: they are not loaded.
    pub sockets: Option<SocketHooks>,
    /// Whether containers' sockets are redirected from virtual addresses.
    pub container_sockets: bool,
    /// Whether packets to virtual addresses are balanced.
    pub packet_lb: bool,
    /// Whether the XDP program is loaded.
    pub xdp: bool,
    pub limits: Limits,
}

impl DatapathConfig {
    /// The object's global.
    pub(super) fn encode(&self, has_earlier_flows: bool) -> Config {
        let own = Address::from(self.address);
        let (local_ipv4, local_ipv6) = match self.address {
            std::net::IpAddr::V4(_) => (own, Address::UNSPECIFIED),
            std::net::IpAddr::V6(_) => (Address::UNSPECIFIED, own),
        };
        let queue_length = quota::queue_length(self.limits.flows, self.limits.new_flows);
        let (shards, shard_length) = quota::shards(queue_length);
        Config {
            local_ipv4,
            local_ipv6,
            tunnel_ifindex: self.tunnel_ifindex,
            event_sample: self.event_sample,
            port: self.port,
            source_port_first: self.source_ports.0,
            source_port_last: self.source_ports.1,
            decap_l3: u16::from(self.decap_l3),
            mark: self.mark.outbound(),
            set_retval: u16::from(self.sockets.is_some_and(|hooks| hooks.can_explain)),
            packet_lb: u16::from(self.packet_lb),
            earlier_flows: u16::from(has_earlier_flows),
            kernel_vxlan: u16::from(self.kernel_vxlan),
            container_sockets: u16::from(self.container_sockets),
            cache_ticks: cache::lifetime_ticks(),
            flows: self.limits.flows,
            shards,
            shard_length,
            flow_batch: quota::batch(self.limits.flows, processors::present()),
            lane_port: self.lane_port,
            _reserved: [0; 3],
        }
    }
}

/// The programs that are only loaded for the first device that needs them: many hosts have none.
pub(super) const ON_DEMAND: [Program; 4] = [
    Program::FromLayer3,
    Program::ToContainer,
    Program::FromBridged,
    Program::ToBridged,
];

/// Loads the programs and replaces the pins of their older versions. Maps that are pinned are used again, the others are
/// created. With `earlier_flows`, the programs also use the flow tables of that generation.
pub(super) fn load(
    pins: &Pins,
    config: &DatapathConfig,
    earlier_flows: Option<&Pins>,
) -> Result<(), Error> {
    let is_wanted = |program: &Program| match *program {
        Program::Socket(_) => config.sockets.is_some(),
        Program::XdpUnderlay => config.xdp,
        Program::FromLayer3 | Program::ToContainer | Program::FromBridged | Program::ToBridged => {
            pins.program(program_name(*program)).exists()
        }
        Program::FromContainer
        | Program::FromUnderlay
        | Program::FromTunnel
        | Program::FromHost
        | Program::FromDns
        | Program::ToUnderlay => true,
    };
    let (wanted, unwanted): (Vec<_>, Vec<_>) = Program::all().partition(is_wanted);
    for name in map::OF_PATHS {
        overlay_files::remove(&pins.map(name))?;
    }
    load_some(pins, config, earlier_flows, &wanted)?;
    for program in unwanted {
        overlay_files::remove(&pins.program(program_name(program)))?;
    }
    Ok(())
}

/// Loads these programs, over the maps that the others have.
pub(super) fn load_some(
    pins: &Pins,
    config: &DatapathConfig,
    earlier_flows: Option<&Pins>,
    programs: &[Program],
) -> Result<(), Error> {
    let load = |log_level| {
        let mut object = open(pins, config, earlier_flows, log_level)?;
        load_all(&mut object, pins, programs)
    };
    // The verifier's log is enabled only after a failure: writing it takes longer than the check itself.
    match load(VerifierLogLevel::DISABLE) {
        Err(Error::Verifier { .. }) => load(VerifierLogLevel::default()),
        loaded => loaded,
    }
}

/// The object with its maps.
fn open(
    pins: &Pins,
    config: &DatapathConfig,
    earlier_flows: Option<&Pins>,
    log_level: VerifierLogLevel,
) -> Result<Ebpf, Error> {
    let specs = spec::maps(&config.limits);
    let globals = config.encode(earlier_flows.is_some());
    let mut loader = EbpfLoader::new();
    loader
        .override_global(abi::CONFIG, &globals, true)
        .default_map_pin_directory(pins.maps())
        .verifier_log_level(log_level);
    for spec in &specs {
        if let Some(capacity) = spec.capacity {
            loader.map_max_entries(spec.name, capacity);
        }
    }
    loader.map_max_entries(map::CACHE, SLOTS * processors::present());
    loader.map_max_entries(
        map::RELAY,
        processors::lru_capacity(1024, processors::present()),
    );
    if let Some(path) = earlier_flows
        .map(|pins| pins.map(map::FLOW))
        .filter(|path| path.exists())
    {
        loader.map_pin_path(map::EARLIER_FLOW, path);
    }
    let mut ebpf = loader
        .load(&object::read()?)
        .map_err(|source| Error::Object { source })?;
    for spec in &specs {
        spec.check(&pins.map_info(spec.name)?)?;
    }
    object::show_log(&mut ebpf);
    Ok(ebpf)
}

/// Loads programs in parallel, because the verifier uses one processor for each.
fn load_all(ebpf: &mut Ebpf, pins: &Pins, programs: &[Program]) -> Result<(), Error> {
    let mut in_object: HashMap<&str, &mut InObject> = ebpf.programs_mut().collect();
    thread::scope(|scope| {
        let mut loads = Vec::new();
        for &program in programs {
            let name = program_name(program);
            let found = in_object.remove(name);
            let found = found.ok_or(Error::NoProgram { program: name })?;
            loads.push(scope.spawn(move || load_one(pins, program, found)));
        }
        let joined = loads.into_iter().map(|load| match load.join() {
            Ok(outcome) => outcome,
            Err(panic) => panic::resume_unwind(panic),
        });
        joined.collect()
    })
}

fn load_one(pins: &Pins, program: Program, found: &mut InObject) -> Result<(), Error> {
    if program == Program::Socket(SocketCall::Close) {
        let socket: &mut CgroupSock = typed(program, found)?;
        let outcome = socket.load();
        replace_pin(pins, program, outcome, |path| socket.pin(path))
    } else if let Program::Socket(_) = program {
        let socket: &mut CgroupSockAddr = typed(program, found)?;
        let outcome = socket.load();
        replace_pin(pins, program, outcome, |path| socket.pin(path))
    } else if program == Program::XdpUnderlay {
        let driver: &mut Xdp = typed(program, found)?;
        let outcome = driver.load();
        replace_pin(pins, program, outcome, |path| driver.pin(path))
    } else {
        let classifier: &mut SchedClassifier = typed(program, found)?;
        let outcome = classifier.load();
        replace_pin(pins, program, outcome, |path| classifier.pin(path))
    }
}

/// A program of the object, with the type that it must have.
fn typed<'a, T>(program: Program, found: &'a mut InObject) -> Result<&'a mut T, Error>
where
    &'a mut T: TryFrom<&'a mut InObject>,
{
    let program = program_name(program);
    found
        .try_into()
        .map_err(|_another_type| Error::NoProgram { program })
}

/// Pins a loaded program in the place of its older version.
fn replace_pin(
    pins: &Pins,
    program: Program,
    loaded: Result<(), ProgramError>,
    pin: impl FnOnce(&Path) -> Result<(), PinError>,
) -> Result<(), Error> {
    let name = program_name(program);
    if let Err(ProgramError::LoadError {
        io_error,
        verifier_log,
    }) = loaded
    {
        return Err(Error::Verifier {
            program: name,
            log: end_of(&verifier_log.to_string()),
            source: io_error,
        });
    }
    loaded.map_err(|source| Error::Program {
        operation: "load",
        program: name,
        source,
    })?;
    let path = pins.program(name);
    overlay_files::remove(&path)?;
    pin(&path).map_err(|source| Error::Pin { path, source })
}

/// The lines of a verifier's log that give the reason. Thousands of others lead there.
fn end_of(log: &str) -> String {
    const LINES: usize = 8;
    let mut lines: Vec<&str> = log.trim_end().lines().collect();
    // Newer kernels end with statistics of each function.
    lines.retain(|line| !line.starts_with("subprog "));
    lines[lines.len().saturating_sub(LINES)..].join("\n")
}

/// A program's name in the object.
pub fn program_name(program: Program) -> &'static str {
    match program {
        Program::FromContainer => program::FROM_CONTAINER,
        Program::FromUnderlay => program::FROM_UNDERLAY,
        Program::FromTunnel => program::FROM_TUNNEL,
        Program::FromHost => program::FROM_HOST,
        Program::FromDns => program::FROM_DNS,
        Program::ToUnderlay => program::TO_UNDERLAY,
        Program::FromLayer3 => program::FROM_LAYER3,
        Program::ToContainer => program::TO_CONTAINER,
        Program::FromBridged => program::FROM_BRIDGED,
        Program::ToBridged => program::TO_BRIDGED,
        Program::XdpUnderlay => program::XDP_UNDERLAY,
        Program::Socket(call) => match call {
            SocketCall::Connect4 => program::CONNECT4,
            SocketCall::Connect6 => program::CONNECT6,
            SocketCall::Sendmsg4 => program::SENDMSG4,
            SocketCall::Sendmsg6 => program::SENDMSG6,
            SocketCall::Recvmsg4 => program::RECVMSG4,
            SocketCall::Recvmsg6 => program::RECVMSG6,
            SocketCall::Getpeername4 => program::GETPEERNAME4,
            SocketCall::Getpeername6 => program::GETPEERNAME6,
            SocketCall::Bind4 => program::BIND4,
            SocketCall::Bind6 => program::BIND6,
            SocketCall::Close => program::RELEASE,
        },
    }
}
