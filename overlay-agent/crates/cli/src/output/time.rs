//! RFC 3339 timestamps in UTC.

use time::UtcDateTime;

/// `2025-11-22T15:00:00Z` for seconds since 1970.
pub(super) fn seconds(unix_s: u64) -> String {
    format!("{}Z", without_zone(unix_s))
}

/// `2025-11-22T15:00:00.000000007Z` for nanoseconds since 1970.
pub(super) fn nanoseconds(unix_ns: u64) -> String {
    let (seconds, rest) = (unix_ns / 1_000_000_000, unix_ns % 1_000_000_000);
    format!("{}.{rest:09}Z", without_zone(seconds))
}

/// `15:00:00Z`, likewise.
pub(crate) fn clock(unix_ns: u64) -> String {
    let text = seconds(unix_ns / 1_000_000_000);
    text.split_once('T')
        .map_or_else(String::new, |(_date, time)| time.to_owned())
}

/// Saturates at the end of the year 9999, the last that RFC 3339 can express.
fn without_zone(unix_s: u64) -> String {
    let moment = i64::try_from(unix_s)
        .ok()
        .and_then(|seconds| UtcDateTime::from_unix_timestamp(seconds).ok())
        .unwrap_or(UtcDateTime::MAX);
    let (hour, minute, second) = moment.as_hms();
    format!("{}T{hour:02}:{minute:02}:{second:02}", moment.date())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn known_moments() {
        for (unix_s, text) in [
            (0, "1970-01-01T00:00:00Z"),
            (951_782_399, "2000-02-28T23:59:59Z"),
            (951_782_400, "2000-02-29T00:00:00Z"),
            (951_868_800, "2000-03-01T00:00:00Z"),
            (1_763_823_600, "2025-11-22T15:00:00Z"),
            (4_107_542_399, "2100-02-28T23:59:59Z"),
            (4_107_542_400, "2100-03-01T00:00:00Z"),
            (u64::MAX, "9999-12-31T23:59:59Z"),
        ] {
            assert_eq!(seconds(unix_s), text);
        }
        assert_eq!(nanoseconds(1_000_000_007), "1970-01-01T00:00:01.000000007Z");
        assert_eq!(clock(3_725_000_000_007), "01:02:05Z");
    }
}
