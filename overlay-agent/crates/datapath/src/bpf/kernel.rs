//! The data plane in the kernel, as `control` sees it.

use std::{
    cell::RefCell,
    collections::BTreeMap,
    net::IpAddr,
    path::{Path, PathBuf},
};

use overlay_model::{Vni, chain};
use tracing::{debug, warn};

use super::{
    AttachMode, DatapathConfig, Error, Meters, Pins,
    attach::{cgroup, clsact, netkit, pinned, tcx, xdp},
    cache::Cache,
    epochs::{self, RuleEpochs},
    map_name,
    maps::Maps,
    program_name,
    programs::{Programs, pinned_programs},
    takeover,
    uninstall::{self, remove_filters},
};
use crate::control::{
    Datapath, Hook, Inspect, Key, OperationError, Program, Row, Table, TrafficControl,
};

/// Reads the data plane through its pins, while another object writes it.
#[derive(Debug)]
pub struct KernelInspector {
    maps: Maps,
    pins: Pins,
    program_ids: BTreeMap<Program, u32>,
    mode: AttachMode,
    traffic: RefCell<Box<dyn TrafficControl>>,
}

impl KernelInspector {
    /// Opens what is pinned now. Must be opened again after the programs were loaded again.
    pub fn open(
        pins: &Pins,
        mode: AttachMode,
        traffic: Box<dyn TrafficControl>,
    ) -> Result<Self, Error> {
        Ok(Self {
            maps: Maps::open(pins)?,
            pins: pins.clone(),
            program_ids: pinned_programs(pins)?,
            mode,
            traffic: RefCell::new(traffic),
        })
    }

    /// The longest block around an address, as the programs look it up.
    pub fn block_around(&self, vni: Vni, address: IpAddr) -> Result<Option<Row>, OperationError> {
        self.maps
            .block_around(vni, address)
            .map_err(|error| failed("read", map_name(Table::Block), error))
    }
}

impl Inspect for KernelInspector {
    fn get(&self, key: &Key) -> Result<Option<Row>, OperationError> {
        self.maps
            .get(key)
            .map_err(|error| failed("read", entry(key), error))
    }

    fn rows(&self, table: Table, visit: &mut dyn FnMut(Row)) -> Result<u64, OperationError> {
        self.maps
            .rows(table, visit)
            .map_err(|error| failed("read", map_name(table), error))
    }

    fn is_attached(&self, hook: Hook) -> Result<bool, OperationError> {
        let Some(program_id) = self.program_ids.get(&hook.program).copied() else {
            return Ok(false);
        };
        let is_attached = match (hook.program, self.mode) {
            (Program::Socket(_), _) => cgroup::is_attached(&self.pins.link(hook), program_id),
            (Program::XdpUnderlay, _) => xdp::is_attached(&self.pins.link(hook), program_id),
            (_, AttachMode::Tcx) => {
                match tcx::is_attached(hook.ifindex, hook.program.direction(), program_id) {
                    Ok(false) if hook.program == Program::FromContainer => {
                        netkit::is_attached(&self.pins.link(hook), program_id)
                    }
                    is_attached => is_attached,
                }
            }
            (_, AttachMode::Clsact) => {
                let traffic = &mut **self.traffic.borrow_mut();
                clsact::is_attached(traffic, hook, &self.program_ids)
            }
        };
        is_attached.map_err(|error| failed("look up", attachment(hook), error))
    }
}

/// Loads, attaches and writes.
#[derive(Debug)]
pub struct KernelDatapath {
    inspector: KernelInspector,
    programs: Programs,
    pins: Pins,
    config: DatapathConfig,
    /// The tables of the earlier generation, whose programs may still be attached. They are written as well, because
    /// both generations share the tables that did not change, and these must fit the others.
    earlier: Option<Maps>,
    meters: Meters,
    cache: Cache,
    epochs: RuleEpochs,
    is_in_batch: bool,
    added_qdiscs: PathBuf,
    run_dir: PathBuf,
}

impl KernelDatapath {
    /// Loads the programs over the pinned maps, unless they are loaded already. Attached programs keep running in
    /// their old version until they are attached again. `run_dir` gets the records of what must be removed at
    /// uninstallation.
    pub fn load(
        pins: Pins,
        config: DatapathConfig,
        mode: AttachMode,
        traffic: Box<dyn TrafficControl>,
        run_dir: &Path,
    ) -> Result<Self, Error> {
        let earlier_flows = takeover::earlier_flows(&pins)?;
        let programs = Programs::load(&pins, &config, earlier_flows.as_ref())?;
        takeover::end_direct_routing(&pins)?;
        let earlier = pins.earlier()?;
        let inspector = KernelInspector::open(&pins, mode, traffic)?;
        let mut endpoints = BTreeMap::new();
        inspector.maps.rows(Table::Interface, &mut |row| {
            if let Row::Interface(ifindex, entry) = row {
                endpoints.insert(ifindex, entry.vni);
            }
        })?;
        let mut meters = Meters::open(&pins)?;
        meters.adopt(&endpoints)?;
        let mut published = Vec::new();
        inspector.maps.rows(Table::Port, &mut |row| {
            if let Row::Port(key, _) = row {
                published.push(key.ports());
            }
        })?;
        Ok(Self {
            // Tables with another layout cannot be opened. Their programs see the state before this start.
            earlier: earlier.first().and_then(|pins| Maps::open(pins).ok()),
            inspector,
            programs,
            meters,
            cache: Cache::open(&pins, published)?,
            epochs: RuleEpochs::open(&pins)?,
            is_in_batch: false,
            pins,
            config,
            added_qdiscs: uninstall::added_qdiscs(run_dir),
            run_dir: run_dir.to_owned(),
        })
    }

    /// Renews the epochs of the flow cache and of the rules only at [`Self::end_batch`], instead of after each write. That
    /// saves three of the four system calls for each route.
    pub fn begin_batch(&mut self) {
        self.is_in_batch = true;
    }

    pub fn end_batch(&mut self) -> Result<(), Error> {
        self.is_in_batch = false;
        self.epochs.renew_all().and(self.cache.clear())
    }

    /// Ends the takeover from an earlier agent with other maps, once all hooks have the new programs: copies the flows
    /// that the earlier programs have added meanwhile, and removes their maps. True if the programs were loaded anew and
    /// have to be attached again.
    pub fn complete_takeover(&mut self) -> Result<bool, Error> {
        self.earlier = None;
        takeover::complete(&self.pins, &self.config.limits)?;
        let before = self.inspector.program_ids.clone();
        self.load_for(self.config)?;
        Ok(self.inspector.program_ids != before)
    }

    /// Detaches what an earlier agent attached in the other mode. Until then the programs of both run one after the
    /// other, and the first one decides.
    pub fn detach_other_mode(&mut self) -> Result<(), Error> {
        match self.inspector.mode {
            AttachMode::Tcx if self.added_qdiscs.exists() => {
                let traffic = &mut **self.inspector.traffic.get_mut();
                remove_filters(&self.run_dir, traffic).map(drop)
            }
            AttachMode::Tcx => Ok(()),
            AttachMode::Clsact => {
                let links = self.pins.pinned_links()?;
                links
                    .iter()
                    .filter(|hook| Program::OF_DEVICES.contains(&hook.program))
                    .try_for_each(|hook| pinned::detach(&self.pins.link(*hook)))
            }
        }
    }
}

impl KernelDatapath {
    fn load_for(&mut self, config: DatapathConfig) -> Result<(), Error> {
        self.programs = Programs::load(&self.pins, &config, None)?;
        self.inspector.program_ids = pinned_programs(&self.pins)?;
        self.config = config;
        Ok(())
    }

    /// Ends what the programs have derived from an entry, which is `row` now.
    fn note_change(&mut self, key: &Key, row: Option<&Row>) -> Result<(), Error> {
        if self.is_in_batch {
            return Ok(());
        }
        let maps = &self.inspector.maps;
        self.epochs
            .renew(epochs::concerned(key, row, |key| maps.get(key))?)?;
        self.cache.clear()
    }

    fn write_earlier(&mut self, write: impl FnOnce(&mut Maps) -> Result<(), Error>) {
        if let Some(Err(error)) = self.earlier.as_mut().map(write) {
            debug!(
                error = chain(&error),
                "could not update the previous agent's maps"
            );
        }
    }

    fn attach_to_device(&mut self, hook: Hook) -> Result<(), Error> {
        if self.programs.add(hook.program, &self.pins, &self.config)? {
            self.inspector.program_ids = pinned_programs(&self.pins)?;
        }
        let name = program_name(hook.program);
        let traffic = &mut **self.inspector.traffic.get_mut();
        let program = self.programs.of_device(hook.program)?;
        match self.inspector.mode {
            AttachMode::Tcx => {
                let pin = self.pins.link(hook);
                if hook.program == Program::FromContainer
                    && netkit::attach(program, name, hook, &pin)?
                {
                    return Ok(());
                }
                tcx::attach(program, name, hook, &pin)
            }
            AttachMode::Clsact => {
                // The other devices are ours or a container's, and their qdiscs go with them.
                let is_foreign = matches!(
                    hook.program,
                    Program::FromUnderlay | Program::FromLayer3 | Program::ToUnderlay
                );
                let added_qdiscs = is_foreign.then_some(self.added_qdiscs.as_path());
                clsact::attach(traffic, program, name, hook, added_qdiscs)
            }
        }
    }
}

impl Inspect for KernelDatapath {
    fn get(&self, key: &Key) -> Result<Option<Row>, OperationError> {
        self.inspector.get(key)
    }

    fn rows(&self, table: Table, visit: &mut dyn FnMut(Row)) -> Result<u64, OperationError> {
        self.inspector.rows(table, visit)
    }

    fn is_attached(&self, hook: Hook) -> Result<bool, OperationError> {
        self.inspector.is_attached(hook)
    }
}

impl Datapath for KernelDatapath {
    fn put(&mut self, row: &Row) -> Result<(), OperationError> {
        // If the earlier table is full, its programs do without the entry until they are replaced.
        self.write_earlier(|earlier| earlier.put(row));
        let mut write = || {
            if let Row::Port(key, _) = row {
                self.cache.expect(key.ports())?;
            }
            self.inspector.maps.put(row)?;
            self.note_change(&row.key(), Some(row))
        };
        write().map_err(|error| failed("write", entry(&row.key()), error))?;
        if let Row::Interface(ifindex, entry) = row {
            warn_uncounted(*ifindex, self.meters.begin(*ifindex, entry.vni));
        }
        Ok(())
    }

    fn remove(&mut self, key: &Key) -> Result<(), OperationError> {
        self.write_earlier(|earlier| earlier.remove(key));
        self.inspector
            .maps
            .remove(key)
            .and_then(|()| self.note_change(key, None))
            .map_err(|error| failed("remove", entry(key), error))?;
        if let Key::Interface(ifindex) = key {
            warn_uncounted(*ifindex, self.meters.end(*ifindex));
        }
        Ok(())
    }

    fn purge(&mut self, table: Table) -> Result<u64, OperationError> {
        self.inspector
            .maps
            .purge(table)
            .and_then(|count| {
                self.epochs
                    .renew_all()
                    .and(self.cache.clear())
                    .map(|()| count)
            })
            .map_err(|error| failed("purge", map_name(table), error))
    }

    fn attach(&mut self, hook: Hook) -> Result<(), OperationError> {
        let attached = match hook.program {
            Program::Socket(call) => self.programs.sockets(call).and_then(|program| {
                cgroup::attach(program, program_name(hook.program), &self.pins.link(hook))
            }),
            Program::XdpUnderlay => self.programs.driver().and_then(|program| {
                let name = program_name(hook.program);
                xdp::attach(program, name, hook.ifindex, &self.pins.link(hook))
            }),
            Program::FromContainer
            | Program::FromUnderlay
            | Program::FromTunnel
            | Program::FromHost
            | Program::FromDns
            | Program::ToUnderlay
            | Program::ToContainer
            | Program::FromBridged
            | Program::ToBridged
            | Program::FromLayer3 => self.attach_to_device(hook),
        };
        attached.map_err(|error| failed("attach", attachment(hook), error))
    }

    fn detach(&mut self, hook: Hook) -> Result<(), OperationError> {
        let detached = match (hook.program, self.inspector.mode) {
            (Program::Socket(_) | Program::XdpUnderlay, _) | (_, AttachMode::Tcx) => {
                pinned::detach(&self.pins.link(hook))
            }
            (_, AttachMode::Clsact) => {
                let traffic = &mut **self.inspector.traffic.get_mut();
                clsact::detach(traffic, hook, &self.inspector.program_ids)
            }
        };
        detached.map_err(|error| failed("detach", attachment(hook), error))
    }

    fn hooks(&self) -> Result<Vec<Hook>, OperationError> {
        let pinned = self.pins.pinned_links();
        let hooks = match self.inspector.mode {
            AttachMode::Tcx => pinned,
            AttachMode::Clsact => pinned.and_then(|mut hooks| {
                hooks.retain(|hook| !Program::OF_DEVICES.contains(&hook.program));
                let traffic = &mut **self.inspector.traffic.borrow_mut();
                hooks.extend(filters(traffic, &self.inspector.program_ids)?);
                Ok(hooks)
            }),
        };
        hooks.map_err(|error| failed("list", "attached programs", error))
    }

    fn retarget(&mut self, tunnel_ifindex: u32) -> Result<(), OperationError> {
        let config = DatapathConfig {
            tunnel_ifindex,
            ..self.config
        };
        self.load_for(config).map_err(|error| {
            let object = format!("vxlan device {tunnel_ifindex}");
            failed("load the programs for", object, error)
        })
    }
}

/// An endpoint works without counters.
fn warn_uncounted(ifindex: u32, outcome: Result<(), Error>) {
    if let Err(error) = outcome {
        warn!(
            error = chain(&error),
            ifindex, "could not update the endpoint's traffic counters"
        );
    }
}

/// Our filters on every device.
fn filters(
    traffic: &mut dyn TrafficControl,
    ids: &BTreeMap<Program, u32>,
) -> Result<Vec<Hook>, Error> {
    let mut hooks = Vec::new();
    for ifindex in traffic.devices()? {
        for program in Program::OF_DEVICES {
            let hook = Hook { program, ifindex };
            let filters = clsact::ours(traffic, hook, ids)?;
            hooks.extend(filters.first().map(|_| hook));
        }
    }
    Ok(hooks)
}

fn entry(key: &Key) -> String {
    format!("{} {key}", map_name(key.table()))
}

fn attachment(hook: Hook) -> String {
    format!("{} on {}", program_name(hook.program), hook.location())
}

fn failed(operation: &'static str, object: impl std::fmt::Display, error: Error) -> OperationError {
    OperationError::new(operation, object, error.kind(), error)
}
