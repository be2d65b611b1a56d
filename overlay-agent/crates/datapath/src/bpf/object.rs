//! The eBPF object, embedded in the agent's binary so that only one file has to be installed.

/// The ELF object that `cargo xtask build-ebpf` makes of overlay-ebpf.
pub(super) const OBJECT: &[u8] =
    aya::include_bytes_aligned!(concat!(env!("CARGO_MANIFEST_DIR"), "/bpf/overlay.o"));
