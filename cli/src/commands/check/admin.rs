//! What the admin API shows by answering: reachability, certificate, clock, release.

use super::finding::CheckBuilder;
use crate::api::{AdminClient, AdminRequest};
use crate::output;
use anyhow::Result;
use causeway_gateway::admin::api::{CheckResult, StatusResponse};
use std::time::{Duration, Instant, SystemTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

/// The release of this command.
const RELEASE: &str = env!("CARGO_PKG_VERSION");

/// What the gateway's first answer shows, and its status, if it gave one.
pub(super) fn check(api: &AdminClient) -> (Vec<CheckResult>, Option<StatusResponse>) {
    let start = Instant::now();
    match fetch_status(api) {
        Ok((status, date)) => {
            let now = SystemTime::now();
            let seen = format!("{} answered in {} ms", api.access().file.admin, start.elapsed().as_millis());
            let checks = vec![
                CheckBuilder::new("admin API").ok(seen),
                // it was verified before a byte of the answer was believed
                CheckBuilder::new("admin certificate")
                    .ok("leads to the root that the context trusts, and is valid now"),
                check_clock(date.as_deref(), now),
                check_release(&status.release),
            ];
            (checks, Some(status))
        }
        Err(error) => (vec![CheckBuilder::new("admin API").failed_with(&error)], None),
    }
}

/// The status, and the `Date` of the answer.
fn fetch_status(api: &AdminClient) -> Result<(StatusResponse, Option<String>)> {
    let response = api.send_raw(&AdminRequest::get("/v1/status"))?;
    let date = response.headers().get("date").and_then(|date| date.to_str().ok()).map(str::to_owned);
    Ok((api.read(response)?, date))
}

/// How far apart the clocks are. Certificates have five minutes of slack.
fn check_clock(date: Option<&str>, now: SystemTime) -> CheckResult {
    let finding = CheckBuilder::new("clock difference");
    let parsed = date.and_then(|date| OffsetDateTime::parse(date, &Rfc2822).ok());
    let Some(gateway_time) = parsed.map(SystemTime::from) else {
        let seen = format!("the gateway's answer has no usable date: {}", date.unwrap_or("none"));
        return finding.warning(
            seen,
            "a proxy may have removed it",
            "compare `date -u` here and on the gateway",
        );
    };
    let (ahead, gap) = match now.duration_since(gateway_time) {
        Ok(gap) => ("ahead of", gap),
        Err(error) => ("behind", error.duration()),
    };
    let seen = match gap.as_secs() {
        0 => "this machine and the gateway have the same time".to_owned(),
        _ => format!("this machine is {} {ahead} the gateway", format_seconds(gap)),
    };
    let fix = "set both by NTP: `timedatectl` shows whether that is on";
    match gap.as_secs() {
        // the date has no fractions, and the answer took a while
        0..=5 => finding.ok(seen),
        6..=300 => finding.warning(
            seen,
            "one of the two clocks is wrong; beyond 5 min certificates are refused",
            fix,
        ),
        _ => finding.failed(seen, "one of the two clocks is wrong; certificates allow 5 min", fix),
    }
}

/// A duration in whole seconds.
fn format_seconds(duration: Duration) -> String {
    output::duration(duration.as_secs())
}

fn check_release(gateway_release: &str) -> CheckResult {
    let finding = CheckBuilder::new("release of this command");
    if gateway_release == RELEASE {
        return finding.ok(format!("{RELEASE}, here and there"));
    }
    finding.warning(
        format!("{RELEASE} here, {gateway_release} at the gateway"),
        "a command of another release may not know every answer",
        "use the gateway's release of this command; upgrade gateways one at a time",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::UNIX_EPOCH;

    #[test]
    fn clocks_are_compared() {
        let noted = 784_111_777; // Sun, 06 Nov 1994 08:49:37 GMT, the example of RFC 9110 section 5.6.7
        let check = |seconds: u64| {
            check_clock(Some("Sun, 06 Nov 1994 08:49:37 GMT"), UNIX_EPOCH + Duration::from_secs(seconds))
        };
        let ok = check(noted + 1);
        assert_eq!((ok.state.as_str(), ok.seen.as_str()), ("ok", "this machine is 1s ahead of the gateway"));
        assert_eq!(check(noted - 60).state, "warning");
        let hour = check(noted - 3600);
        assert_eq!(
            (hour.state.as_str(), hour.seen.as_str()),
            ("failed", "this machine is 1h behind the gateway")
        );
        for date in [None, Some("tomorrow")] {
            assert_eq!(check_clock(date, UNIX_EPOCH).state, "warning");
        }
    }

    #[test]
    fn another_release_is_a_warning() {
        assert_eq!(check_release(RELEASE).state, "ok");
        assert_eq!(check_release("9.9.9").state, "warning");
    }
}
