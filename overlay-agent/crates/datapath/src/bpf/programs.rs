//! The programs that are pinned, and whether they are those that this agent would load.

use std::collections::BTreeMap;

use aya::programs::{
    CgroupSock, CgroupSockAddr, CgroupSockAttachType, ProgramError, ProgramInfo, SchedClassifier,
    Xdp, cgroup_sock_addr::CgroupSockAddrAttachType,
};
use aya_obj::programs::XdpAttachType;
use overlay_common::abi::{map, program};
use zerocopy::IntoBytes as _;

use super::{
    DatapathConfig, Error, Pins,
    attach::cgroup::SocketProgram,
    load::{self, ON_DEMAND, program_name},
    object,
    spec::Fnv,
    takeover,
};
use crate::control::{Program, SocketCall};

/// The programs in the kernel.
#[derive(Debug)]
pub(super) struct Programs {
    devices: BTreeMap<Program, SchedClassifier>,
    sockets: BTreeMap<SocketCall, SocketProgram>,
    driver: Option<Xdp>,
    /// The generation whose flow tables they use as well.
    earlier_flows: Option<Pins>,
}

impl Programs {
    /// Loads the programs for this configuration. Those of an earlier agent are used again if they are the same, over
    /// the same maps: the verifier takes nearly all of the time of a start. With `earlier_flows`, the programs also use
    /// the flow tables of that generation.
    pub(super) fn load(
        pins: &Pins,
        config: &DatapathConfig,
        earlier_flows: Option<&Pins>,
    ) -> Result<Self, Error> {
        let stored = pins.fingerprint();
        let is_filled = stored.is_some();
        let fingerprint = || fingerprint(pins, config, earlier_flows.is_some());
        let are_same = stored.is_some_and(|stored| fingerprint().is_ok_and(|now| now == stored));
        if !are_same {
            load::load(pins, config, earlier_flows)?;
            if !is_filled {
                takeover::fill(pins, &config.limits)?;
            }
            pins.set_fingerprint(&fingerprint()?)?;
        }
        Self::open(pins, config, earlier_flows)
    }

    /// Loads a TC program unless it is there; returns whether it did.
    pub(super) fn add(
        &mut self,
        program: Program,
        pins: &Pins,
        config: &DatapathConfig,
    ) -> Result<bool, Error> {
        if self.devices.contains_key(&program) {
            return Ok(false);
        }
        let earlier_flows = self.earlier_flows.as_ref();
        let fingerprint = || fingerprint(pins, config, earlier_flows.is_some());
        let was_intact = fingerprint().is_ok_and(|now| Some(now) == pins.fingerprint());
        load::load_some(pins, config, earlier_flows, &[program])?;
        // Otherwise the next start has to load all programs.
        if was_intact {
            pins.set_fingerprint(&fingerprint()?)?;
        }
        self.devices.insert(program, of_device(pins, program)?);
        Ok(true)
    }

    fn open(
        pins: &Pins,
        config: &DatapathConfig,
        earlier_flows: Option<&Pins>,
    ) -> Result<Self, Error> {
        let sockets = |call| {
            let name = program_name(Program::Socket(call));
            let pin = pins.program(name);
            let opened = match attach_type(call) {
                Some(kind) => CgroupSockAddr::from_pin(pin, kind).map(SocketProgram::Address),
                None => CgroupSock::from_pin(pin, CgroupSockAttachType::SockRelease)
                    .map(SocketProgram::End),
            };
            Ok((call, opened.map_err(failed(name))?))
        };
        let driver = || {
            let pin = pins.program(program::XDP_UNDERLAY);
            Xdp::from_pin(pin, XdpAttachType::Interface).map_err(failed(program::XDP_UNDERLAY))
        };
        let calls = SocketCall::ALL.into_iter();
        Ok(Self {
            devices: Program::OF_DEVICES
                .into_iter()
                .filter(|program| is_expected(pins, *program))
                .map(|program| Ok((program, of_device(pins, program)?)))
                .collect::<Result<_, Error>>()?,
            sockets: calls
                .filter(|_| config.sockets.is_some())
                .map(sockets)
                .collect::<Result<_, Error>>()?,
            driver: config.xdp.then(driver).transpose()?,
            earlier_flows: earlier_flows.cloned(),
        })
    }

    /// A TC program.
    pub(super) fn of_device(&mut self, program: Program) -> Result<&mut SchedClassifier, Error> {
        let found = self.devices.get_mut(&program);
        found.ok_or(Error::NoProgram {
            program: program_name(program),
        })
    }

    /// A socket program, which is loaded only if sockets are balanced.
    pub(super) fn sockets(&mut self, call: SocketCall) -> Result<&mut SocketProgram, Error> {
        let found = self.sockets.get_mut(&call);
        found.ok_or(Error::NoProgram {
            program: program_name(Program::Socket(call)),
        })
    }

    /// The XDP program, which is loaded only if the configuration asks for it.
    pub(super) fn driver(&mut self) -> Result<&mut Xdp, Error> {
        self.driver.as_mut().ok_or(Error::NoProgram {
            program: program::XDP_UNDERLAY,
        })
    }
}

fn of_device(pins: &Pins, program: Program) -> Result<SchedClassifier, Error> {
    let name = program_name(program);
    SchedClassifier::from_pin(pins.program(name)).map_err(failed(name))
}

/// Whether a program is pinned, or every host needs it.
fn is_expected(pins: &Pins, program: Program) -> bool {
    let is_essential = Program::OF_DEVICES.contains(&program) && !ON_DEMAND.contains(&program);
    is_essential || pins.program(program_name(program)).exists()
}

/// The kernel's numbers of the pinned programs.
pub(super) fn pinned_programs(pins: &Pins) -> Result<BTreeMap<Program, u32>, Error> {
    let is_there = |program: &Program| is_expected(pins, *program);
    let number = |program| {
        let name = program_name(program);
        let info = ProgramInfo::from_pin(pins.program(name));
        Ok((program, info.map_err(failed(name))?.id()))
    };
    Program::all().filter(is_there).map(number).collect()
}

/// A hash of what the pinned programs were made from, and of the kernel's numbers of programs and maps. These numbers
/// are unique, so it changes if any of them was replaced.
fn fingerprint(
    pins: &Pins,
    config: &DatapathConfig,
    has_earlier_flows: bool,
) -> Result<String, Error> {
    let mut hash = Fnv::new();
    hash.write(&object::identity());
    hash.write(config.encode(has_earlier_flows).as_bytes());
    hash.write(&[config.sockets.is_some().into(), config.xdp.into()]);
    for id in pinned_programs(pins)?.into_values() {
        hash.write(&id.to_ne_bytes());
    }
    for map in map::ALL {
        hash.write(&pins.map_info(map)?.id().to_ne_bytes());
    }
    Ok(hash.text())
}

/// `None` if the call has no address.
fn attach_type(call: SocketCall) -> Option<CgroupSockAddrAttachType> {
    Some(match call {
        SocketCall::Connect4 => CgroupSockAddrAttachType::Connect4,
        SocketCall::Connect6 => CgroupSockAddrAttachType::Connect6,
        SocketCall::Sendmsg4 => CgroupSockAddrAttachType::UDPSendMsg4,
        SocketCall::Sendmsg6 => CgroupSockAddrAttachType::UDPSendMsg6,
        SocketCall::Recvmsg4 => CgroupSockAddrAttachType::UDPRecvMsg4,
        SocketCall::Recvmsg6 => CgroupSockAddrAttachType::UDPRecvMsg6,
        SocketCall::Getpeername4 => CgroupSockAddrAttachType::GetPeerName4,
        SocketCall::Getpeername6 => CgroupSockAddrAttachType::GetPeerName6,
        SocketCall::Bind4 => CgroupSockAddrAttachType::Bind4,
        SocketCall::Bind6 => CgroupSockAddrAttachType::Bind6,
        SocketCall::Close => return None,
    })
}

fn failed(program: &'static str) -> impl FnOnce(ProgramError) -> Error {
    move |source| Error::Program {
        operation: "open",
        program,
        source,
    }
}
