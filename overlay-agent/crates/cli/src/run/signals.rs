//! Receives the signals that are forwarded to the command.

use std::{collections::VecDeque, fs, io};

use nix::{libc::SI_KERNEL, sys::signal::Signal};
use signal_hook::iterator::{backend::SignalDelivery, exfiltrator::WithRawSiginfo};
use tokio::{io::AsyncReadExt as _, net::UnixStream};

const FORWARDED: [Signal; 7] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
    Signal::SIGUSR1,
    Signal::SIGUSR2,
    Signal::SIGWINCH,
];

/// What a terminal sends to every process of its foreground group, the command included.
const FROM_TERMINAL: [Signal; 3] = [Signal::SIGINT, Signal::SIGQUIT, Signal::SIGWINCH];

/// Signals that terminate a command without a handler.
const FATAL: [Signal; 4] = [
    Signal::SIGHUP,
    Signal::SIGINT,
    Signal::SIGQUIT,
    Signal::SIGTERM,
];

/// Signals as they arrive.
pub(super) struct Signals {
    /// Its socket gets a byte for each signal.
    delivery: SignalDelivery<UnixStream, WithRawSiginfo>,
    queued: VecDeque<Signal>,
}

impl Signals {
    /// Installs the handlers. An ignored signal (such as SIGHUP under `nohup`) stays ignored, also for the command.
    pub(super) fn listen() -> io::Result<Self> {
        let ignored = ignored()?;
        let numbers = FORWARDED.map(|signal| signal as i32).into_iter();
        let numbers = numbers.filter(|number| ignored >> (number - 1) & 1 == 0);
        let (read, write) = UnixStream::pair()?;
        Ok(Self {
            delivery: SignalDelivery::with_pipe(read, write, WithRawSiginfo, numbers)?,
            queued: VecDeque::new(),
        })
    }

    /// Consumes the signals received before the command starts. Returns the first fatal one.
    pub(super) fn before_start(&mut self) -> Option<Signal> {
        let pending = self.delivery.pending();
        let mut signals = pending.filter_map(|info| Signal::try_from(info.si_signo).ok());
        signals.find(|signal| FATAL.contains(signal))
    }

    /// The next signal that the command has not received directly.
    pub(super) async fn next(&mut self) -> io::Result<Signal> {
        loop {
            if let Some(signal) = self.queued.pop_front() {
                return Ok(signal);
            }
            self.delivery.get_read_mut().read_u8().await?;
            self.queued
                .extend(self.delivery.pending().filter_map(|info| {
                    let signal = Signal::try_from(info.si_signo).ok()?;
                    let is_from_terminal =
                        info.si_code == SI_KERNEL && FROM_TERMINAL.contains(&signal);
                    (!is_from_terminal).then_some(signal)
                }));
        }
    }
}

/// Signals that this process ignores, as bits.
fn ignored() -> io::Result<u64> {
    let status = fs::read_to_string("/proc/self/status")?;
    let mut lines = status.lines();
    let mask = lines.find_map(|line| line.strip_prefix("SigIgn:"));
    let parsed = mask.map(|mask| u64::from_str_radix(mask.trim(), 16));
    match parsed {
        Some(Ok(bits)) => Ok(bits),
        Some(Err(_)) | None => Err(io::Error::other("SigIgn not found in /proc/self/status")),
    }
}
