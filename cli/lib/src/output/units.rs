//! Formatting of times, durations and lists.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The last second representable in RFC 3339: the end of the year 9999.
const MAX_TIMESTAMP: u64 = 253_402_300_799;

/// Replaces an empty string with a dash.
pub(crate) fn or_dash(text: String) -> String {
    if text.is_empty() { "-".to_owned() } else { text }
}

/// Joins names into one cell.
pub(crate) fn list(names: &[String]) -> String {
    names.join(",")
}

/// Formats a boolean as `yes` or `no`.
pub(crate) fn yes_no(yes: bool) -> &'static str {
    if yes { "yes" } else { "no" }
}

/// Formats an optional number of seconds. Empty for `None`.
pub(crate) fn seconds(seconds: Option<u64>) -> String {
    seconds.map_or_else(String::new, duration)
}

/// Formats seconds in the two largest units: `2d 23h`.
pub(crate) fn duration(seconds: u64) -> String {
    const UNITS: [(u64, &str); 4] = [(86_400, "d"), (3_600, "h"), (60, "m"), (1, "s")];
    let largest = UNITS.iter().position(|(size, _)| seconds >= *size).unwrap_or(UNITS.len() - 1);
    let mut rest = seconds;
    let mut parts = Vec::new();
    for (size, unit) in &UNITS[largest..UNITS.len().min(largest + 2)] {
        let count = rest / size;
        rest %= size;
        if count > 0 || parts.is_empty() {
            parts.push(format!("{count}{unit}"));
        }
    }
    parts.join(" ")
}

/// Formats a round-trip time in milliseconds. Empty for `None`.
pub(crate) fn rtt(microseconds: Option<u32>) -> String {
    microseconds.map_or_else(String::new, |us| format!("{:.1}ms", f64::from(us) / 1000.0))
}

/// Formats a Unix timestamp as RFC 3339.
pub(crate) fn instant(seconds: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(seconds.min(MAX_TIMESTAMP));
    humantime::format_rfc3339_seconds(time).to_string()
}

/// Formats a Unix timestamp with its distance from `now`.
pub(crate) fn relative(seconds: u64, now: SystemTime) -> String {
    let now = now.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
    let gap = |from: u64, to: u64| duration(to - from);
    let seconds = seconds.min(MAX_TIMESTAMP);
    let distance = if seconds >= now {
        format!("in {}", gap(now, seconds))
    } else {
        format!("{} ago", gap(seconds, now))
    };
    format!("{} ({distance})", instant(seconds))
}

/// The text of `value`, or nothing.
pub(crate) fn optional(value: Option<impl ToString>) -> String {
    value.map_or_else(String::new, |value| value.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_shown_absolute_and_relative() {
        let now = UNIX_EPOCH + Duration::from_secs(1_700_000_000);
        assert_eq!(relative(1_700_003_600, now), "2023-11-14T23:13:20Z (in 1h)");
        assert_eq!(relative(1_699_999_940, now), "2023-11-14T22:12:20Z (1m ago)");
    }

    #[test]
    fn a_duration_has_two_units_at_most() {
        for (seconds, text) in [
            (0, "0s"),
            (59, "59s"),
            (3_600, "1h"),
            (3_661, "1h 1m"),
            (7_775_999, "89d 23h"),
            (86_405, "1d"),
        ] {
            assert_eq!(duration(seconds), text);
        }
    }

    #[test]
    fn a_time_from_the_network_cannot_panic() {
        assert_eq!(instant(u64::MAX), "9999-12-31T23:59:59Z");
        assert!(relative(u64::MAX, UNIX_EPOCH).starts_with("9999"));
    }

    #[test]
    fn unknown_values_are_empty() {
        assert_eq!((seconds(None), rtt(None)), (String::new(), String::new()));
        assert_eq!((seconds(Some(90)), rtt(Some(1234))), ("1m 30s".into(), "1.2ms".into()));
    }
}
