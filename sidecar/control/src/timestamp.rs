//! Timestamp formatting for messages.

use std::time::{Duration, UNIX_EPOCH};

/// The last second of the year 9999, in Unix seconds.
const MAX_TIMESTAMP: u64 = 253_402_300_799;

/// Formats Unix seconds as RFC 3339 in UTC.
pub(crate) fn format_timestamp(secs: u64) -> String {
    if secs > MAX_TIMESTAMP {
        return "a time after the year 9999".to_owned();
    }
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(secs)).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::clock::unix_secs;

    #[test]
    fn any_timestamp_can_be_formatted() {
        assert_eq!(format_timestamp(1_800_000_000), "2027-01-15T08:00:00Z");
        assert_eq!(format_timestamp(MAX_TIMESTAMP), "9999-12-31T23:59:59Z");
        assert_eq!(format_timestamp(u64::MAX), "a time after the year 9999");
        assert_eq!(unix_secs(UNIX_EPOCH + Duration::from_millis(1999)), 1);
    }
}
