//! Detects kernel features.

use std::io;

use aya::{
    maps::MapType,
    programs::{ProgramError, ProgramType, SchedClassifier, TcAttachType},
    sys::{BpfHelper, is_helper_supported, is_map_supported, is_program_supported},
};
use nix::sys::utsname::uname;
use overlay_model::Attach;

use super::{Error, attach::cgroup, trials};

/// The first releases with all required features, one for each series.
const REQUIRED: &str = "5.15.163, 6.1.100, 6.3";

/// A device that every namespace has.
const LOOPBACK: &str = "lo";

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum AttachMode {
    Tcx,
    Clsact,
}

/// An optional feature that this kernel lacks.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct Missing {
    /// Its name, with the release that brought it.
    pub feature: &'static str,
    /// What its absence costs.
    pub costs: &'static str,
}

#[derive(Clone, Debug, Eq, PartialEq)]
pub struct Features {
    pub kernel: String,
    pub attach: AttachMode,
    /// Whether the kernel can decapsulate one family from the other.
    pub decap_l3: bool,
    /// What the socket programs can do; `None` if the kernel does not support them.
    pub sockets: Option<SocketHooks>,
    /// Whether the XDP program can be loaded: it needs support for frames of several buffers.
    pub xdp: bool,
    pub missing: Vec<Missing>,
}

/// What the socket programs can do.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub struct SocketHooks {
    /// Whether they can return an error number (Linux 5.18).
    pub can_explain: bool,
}

impl Features {
    /// Whether the kernel has this major and minor number, or later ones.
    pub fn is_at_least(&self, version: (u32, u32)) -> bool {
        release(&self.kernel) >= version
    }

    /// Probes the kernel. Fails if it lacks a required feature, or the requested way of attaching programs.
    pub fn probe(requested: Attach) -> Result<Self, Error> {
        let [kernel, version] = uname().map_or_else(
            |_never| Default::default(),
            |name| [name.release(), name.version()].map(|it| it.to_string_lossy().into_owned()),
        );
        if can_interrupt_programs(&kernel, &version) {
            return Err(Error::RealTime { kernel });
        }
        require(&kernel)?;
        let has_tcx = SchedClassifier::query_tcx(LOOPBACK, TcAttachType::Ingress).is_ok();
        let attach = match requested {
            Attach::Tcx if !has_tcx => {
                return Err(unsupported(&kernel, "TCX links", "6.6"));
            }
            Attach::Tcx | Attach::Auto if has_tcx => AttachMode::Tcx,
            Attach::Tcx | Attach::Auto | Attach::Clsact => AttachMode::Clsact,
        };
        let decap_l3 = tried("decapsulation", trials::decapsulation_across_families())?;
        let xdp = tried("XDP", trials::multi_buffer_xdp())?;

        let mut missing = Vec::new();
        if !has_tcx {
            missing.push(Missing {
                feature: "TCX links (Linux 6.6)",
                costs: "programs are attached as clsact filters, which other tools can delete; the audit restores them",
            });
        }
        if !decap_l3 {
            missing.push(Missing {
                feature: "decapsulation across address families (Linux 6.3)",
                costs: "IPv6 packets on an IPv4 underlay, and vice versa, are received through the kernel's vxlan \
                     device, which is slower",
            });
        }
        if !tried("tunnel source", trials::tunnel_source())? {
            missing.push(Missing {
                feature: "setting the source address of tunnelled packets (Linux 5.19)",
                costs: "encrypted packets, and others sent through the kernel's vxlan device, use the source address of \
                     the host's route; other nodes drop them unless that is this node's address",
            });
        }
        let sockets = match probe_sockets() {
            Ok(sockets) => Some(sockets),
            Err(missing_feature) => {
                missing.push(missing_feature);
                None
            }
        };
        Ok(Self {
            kernel,
            attach,
            decap_l3,
            sockets,
            xdp,
            missing,
        })
    }
}

/// Whether one program can interrupt another on the same processor, which would mix up their packets in the per-CPU
/// maps. Real-time kernels prevented that with a lock until Linux 6.18; their own patches (`-rt`) dropped it in 6.17.
/// `version` is what `uname -v` prints.
fn can_interrupt_programs(kernel: &str, version: &str) -> bool {
    let is_real_time = version.split_whitespace().any(|word| word == "PREEMPT_RT");
    let first = if kernel.contains("-rt") {
        (6, 17)
    } else {
        (6, 18)
    };
    is_real_time && release(kernel) >= first
}

fn require(kernel: &str) -> Result<(), Error> {
    let unsupported = |feature| unsupported(kernel, feature, REQUIRED);
    let helper = BpfHelper::BPF_FUNC_redirect_peer;
    let has_redirect_peer = is_helper_supported(ProgramType::SchedClassifier, helper);
    if !has_redirect_peer.map_err(|source| probe_failed("redirect_peer", source))? {
        return Err(unsupported(
            "redirection into a container (bpf_redirect_peer)",
        ));
    }
    let has_ring_buffer = is_map_supported(MapType::RingBuf)
        .map_err(|source| probe_failed("ring buffer", source.into()))?;
    if !has_ring_buffer {
        return Err(unsupported("the BPF ring buffer"));
    }
    if !tried("unwritten stack", trials::unwritten_stack())? {
        return Err(unsupported("eBPF programs that read unwritten stack"));
    }
    if !tried("encapsulation", trials::ethernet_encapsulation())? {
        return Err(unsupported("encapsulation of whole Ethernet frames"));
    }
    Ok(())
}

fn tried(program: &'static str, outcome: io::Result<bool>) -> Result<bool, Error> {
    outcome.map_err(|source| probe_failed(program, source.into()))
}

/// Socket programs need a cgroup2 hierarchy to attach to, and cookies of network namespaces.
fn probe_sockets() -> Result<SocketHooks, Missing> {
    const COSTS: &str = "services are load-balanced per packet only, and host processes can reach published ports only through other \
         nodes' addresses";
    let missing_feature = |feature| Missing {
        feature,
        costs: COSTS,
    };
    if !is_program_supported(ProgramType::CgroupSockAddr).unwrap_or(false) {
        return Err(missing_feature("socket programs (CONFIG_CGROUP_BPF)"));
    }
    if !trials::namespace_cookies() {
        return Err(missing_feature("network namespace cookies (Linux 5.14)"));
    }
    if cgroup::root().is_err() {
        return Err(missing_feature("a mountable cgroup2 hierarchy"));
    }
    let helper = BpfHelper::BPF_FUNC_set_retval;
    let can_explain = is_helper_supported(ProgramType::CgroupSockAddr, helper);
    Ok(SocketHooks {
        can_explain: can_explain.unwrap_or(false),
    })
}

fn unsupported(kernel: &str, feature: &'static str, since: &'static str) -> Error {
    Error::Unsupported {
        feature,
        kernel: kernel.to_owned(),
        since,
    }
}

fn probe_failed(program: &'static str, source: ProgramError) -> Error {
    if matches!(&source, ProgramError::SyscallError(call) if call.io_error.raw_os_error() == Some(nix::libc::EPERM))
    {
        return Error::Forbidden { source };
    }
    Error::Program {
        operation: "probe the kernel with",
        program,
        source,
    }
}

/// Major and minor number.
fn release(kernel: &str) -> (u32, u32) {
    let mut numbers = kernel.split(|c: char| !c.is_ascii_digit());
    let mut next = || {
        numbers
            .next()
            .and_then(|digits| digits.parse().ok())
            .unwrap_or(0)
    };
    (next(), next())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_time_kernels_are_refused_from_the_release_that_lets_programs_interrupt_each_other() {
        let real_time = "#1 SMP PREEMPT_RT Debian 6.18.15-1 (2026-02-27)";
        for (kernel, version, is_refused) in [
            ("6.18.15+deb13-rt-amd64", real_time, true),
            ("7.0.1", real_time, true),
            ("6.17.5-rt7", real_time, true),
            ("6.17.5", real_time, false),
            ("6.12.57+deb13-rt-amd64", real_time, false),
            (
                "6.18.15+deb13-amd64",
                "#1 SMP PREEMPT_DYNAMIC Debian",
                false,
            ),
        ] {
            assert_eq!(
                can_interrupt_programs(kernel, version),
                is_refused,
                "{kernel}"
            );
        }
        let kernel = "7.0.1".to_owned();
        let message = Error::RealTime { kernel }.to_string();
        assert!(
            message.contains("7.0.1") && message.contains("PREEMPT_RT"),
            "{message}"
        );
    }

    #[test]
    fn releases_are_compared_by_number() {
        assert_eq!(release("6.18.44-fc-v669"), (6, 18));
        assert_eq!(release("6.1.0-28-amd64"), (6, 1));
        assert_eq!(release("5.13"), (5, 13));
        assert!(release("6.10.1") > release("6.6.0"));
        assert_eq!(release(""), (0, 0));
    }
}
