//! Calculates and formats rates.

use std::time::Duration;

/// A counter's increase per second. A counter that has decreased is assumed to have restarted at zero.
pub(super) fn per_second(before: u64, now: u64, elapsed: Duration) -> u64 {
    let grown = now.checked_sub(before).unwrap_or(now);
    let microseconds = elapsed.as_micros().max(1);
    let rate = (u128::from(grown) * 1_000_000 + microseconds / 2) / microseconds;
    u64::try_from(rate).unwrap_or(u64::MAX)
}

/// The number with only its first two digits, so that rates that hardly change look and sort the same.
pub(super) fn rounded(number: u64) -> u64 {
    let mut unit = 1;
    while number / unit >= 100 {
        unit *= 10;
    }
    number / unit * unit
}

/// `0`, `95`, `1.2k`, `34M`: at most four characters.
pub(super) fn short(number: u64) -> String {
    let number = rounded(number);
    let mut unit = 1;
    let mut letter = "";
    for next in ["k", "M", "G", "T", "P", "E"] {
        if number / unit < 1000 {
            break;
        }
        unit *= 1000;
        letter = next;
    }
    let whole = number / unit;
    match number % unit * 10 / unit {
        0 => format!("{whole}{letter}"),
        tenths => format!("{whole}.{tenths}{letter}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_rate_is_growth_over_time() {
        for (before, now, milliseconds, rate) in [
            (100, 100, 1000, 0),
            (100, 350, 500, 500),
            (0, 3, 2000, 2),
            // Samples are never taken a second apart to the microsecond.
            (0, 1, 1020, 1),
            // The counter began again.
            (1000, 30, 1000, 30),
            (0, u64::MAX, 1, u64::MAX),
            (5, 5, 0, 0),
        ] {
            let elapsed = Duration::from_millis(milliseconds);
            assert_eq!(per_second(before, now, elapsed), rate, "{before} to {now}");
        }
    }

    #[test]
    fn rates_have_two_digits() {
        for (number, text) in [
            (0, "0"),
            (99, "99"),
            (101, "100"),
            (999, "990"),
            (1000, "1k"),
            (1299, "1.2k"),
            (34_567_890, "34M"),
            (999_999_999, "990M"),
            (u64::MAX, "18E"),
        ] {
            assert_eq!(short(number), text);
        }
    }
}
