//! What a signal means for a task's connections. Pure.

use nix::sys::signal::Signal;

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub(super) enum Meaning {
    /// The container is asked to end. It may still go on.
    Ending,
    /// Its stop signal is SIGCONT, which does nothing, so that its connections can end before it gets SIGTERM.
    DrainFirst,
    Nothing,
}

/// `stop_signal` is the container's, as typed: empty, a number, or a name with or without `SIG`.
pub(super) fn meaning(signal: u8, stop_signal: &str) -> Meaning {
    let name = stop_signal.to_ascii_uppercase();
    let named = format!("SIG{}", name.trim_start_matches("SIG"))
        .parse::<Signal>()
        .ok();
    let stop = named.or_else(|| Signal::try_from(name.parse::<i32>().ok()?).ok());
    match Signal::try_from(i32::from(signal)) {
        Ok(Signal::SIGCONT) if stop == Some(Signal::SIGCONT) => Meaning::DrainFirst,
        Ok(Signal::SIGINT | Signal::SIGKILL | Signal::SIGTERM) => Meaning::Ending,
        Ok(signal) if stop == Some(signal) => Meaning::Ending,
        Ok(_) | Err(_) => Meaning::Nothing,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn other_signals_than_the_usual_ones_only_count_as_the_stop_signal() {
        for (signal, stop_signal, expected) in [
            (15, "", Meaning::Ending),
            (15, "SIGCONT", Meaning::Ending),
            (3, "", Meaning::Nothing),
            (3, "SIGQUIT", Meaning::Ending),
            (28, "winch", Meaning::Ending),
            (10, "10", Meaning::Ending),
            (1, "SIGQUIT", Meaning::Nothing),
            (18, "", Meaning::Nothing),
            (18, "CONT", Meaning::DrainFirst),
        ] {
            assert_eq!(
                meaning(signal, stop_signal),
                expected,
                "{signal} {stop_signal}"
            );
        }
    }
}
