//! The eBPF object, embedded in the agent's binary so that only one file has to be installed.

use std::{borrow::Cow, env, fs, path::PathBuf, thread, time::Duration};

use aya::Ebpf;
use aya_log::EbpfLogger;
use overlay_files::FileError;
use overlay_model::chain;
use tracing::warn;

/// The ELF object that `cargo xtask build-ebpf` makes of overlay-ebpf.
const OBJECT: &[u8] =
    aya::include_bytes_aligned!(concat!(env!("CARGO_MANIFEST_DIR"), "/bpf/overlay.o"));

const LOG_INTERVAL: Duration = Duration::from_millis(50);

/// The object of `cargo xtask build-ebpf --log`, which only a debug build takes instead.
fn logging() -> Option<PathBuf> {
    cfg!(debug_assertions)
        .then(|| env::var_os("OVERLAY_LOGGING_OBJECT"))?
        .map(PathBuf::from)
}

pub(super) fn read() -> Result<Cow<'static, [u8]>, FileError> {
    let Some(path) = logging() else {
        return Ok(OBJECT.into());
    };
    Ok(fs::read(&path)
        .map_err(FileError::of("read", &path))?
        .into())
}

/// Changes whenever the programs must be loaded again. Those that log only do so to the process that has loaded them.
pub(super) fn identity() -> Cow<'static, [u8]> {
    logging().map_or(OBJECT.into(), |_| {
        std::process::id().to_ne_bytes().to_vec().into()
    })
}

/// Passes the lines of a logging object on to the agent's log, for as long as the process runs.
pub(super) fn show_log(ebpf: &mut Ebpf) {
    match logging().map(|_| EbpfLogger::init(ebpf)) {
        None => {}
        Some(Ok(mut logger)) => drop(thread::spawn(move || {
            loop {
                logger.flush();
                thread::sleep(LOG_INTERVAL);
            }
        })),
        Some(Err(error)) => warn!(
            error = chain(&error),
            "could not read the log of the eBPF programs"
        ),
    }
}
