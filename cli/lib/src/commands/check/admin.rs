//! Checks based on an admin API response: reachability, certificate, clock and release.

use super::finding::CheckBuilder;
use crate::api::{AdminClient, AdminRequest};
use crate::output;
use anyhow::Result;
use causeway_api::{CheckResult, StatusResponse};
use std::time::{Instant, SystemTime};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc2822;

/// Runs the checks. Also returns the gateway's status if it responded.
pub(super) fn check(api: &AdminClient) -> (Vec<CheckResult>, Option<StatusResponse>) {
    let start = Instant::now();
    match fetch_status(api) {
        Ok((status, date)) => {
            let now = SystemTime::now();
            let seen = format!(
                "{} responded in {} ms",
                api.access().file.admin,
                start.elapsed().as_millis()
            );
            let checks = vec![
                CheckBuilder::new("admin API").ok(seen),
                // The TLS handshake already verified the certificate.
                CheckBuilder::new("admin certificate")
                    .ok("valid, and chains to a root that the context trusts"),
                check_clock(date.as_deref(), now),
                check_release(&status.release),
            ];
            (checks, Some(status))
        }
        Err(error) => (vec![CheckBuilder::new("admin API").failed_with(&error)], None),
    }
}

/// Fetches the status and the response's `Date` header.
fn fetch_status(api: &AdminClient) -> Result<(StatusResponse, Option<String>)> {
    let response = api.send_raw(&AdminRequest::get("/v1/status"))?;
    let date =
        response.headers().get("date").and_then(|date| date.to_str().ok()).map(str::to_owned);
    Ok((api.read(response)?, date))
}

/// Checks clock skew. Certificates tolerate five minutes.
fn check_clock(date: Option<&str>, now: SystemTime) -> CheckResult {
    let finding = CheckBuilder::new("clock difference");
    let parsed = date.and_then(|date| OffsetDateTime::parse(date, &Rfc2822).ok());
    let Some(gateway_time) = parsed.map(SystemTime::from) else {
        let seen =
            format!("the gateway's response has no valid Date header: {}", date.unwrap_or("none"));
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
        _ => format!("this machine is {} {ahead} the gateway", output::duration(gap.as_secs())),
    };
    let fix = "synchronize both with NTP: `timedatectl` shows whether it is enabled";
    match gap.as_secs() {
        // Allow for latency and the header's one-second resolution.
        0..=5 => finding.ok(seen),
        6..=300 => finding.warning(
            seen,
            "one of the two clocks is wrong; beyond 5 min certificates are refused",
            fix,
        ),
        _ => finding.failed(
            seen,
            "one of the two clocks is wrong; certificates tolerate at most 5 min",
            fix,
        ),
    }
}

fn check_release(gateway_release: &str) -> CheckResult {
    let finding = CheckBuilder::new("release of this command");
    let release = causeway_runtime::release::current();
    if gateway_release == release {
        return finding.ok(format!("{release}, same as the gateway"));
    }
    finding.warning(
        format!("{release} here, {gateway_release} at the gateway"),
        "a CLI from a different release may not understand every response",
        "use the CLI from the gateway's release; upgrade gateways one at a time",
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_api::CheckState;
    use std::time::Duration;
    use std::time::UNIX_EPOCH;

    #[test]
    fn clocks_are_compared() {
        // Sun, 06 Nov 1994 08:49:37 GMT, the example of RFC 9110 section 5.6.7
        let noted = 784_111_777;
        let check = |seconds: u64| {
            check_clock(
                Some("Sun, 06 Nov 1994 08:49:37 GMT"),
                UNIX_EPOCH + Duration::from_secs(seconds),
            )
        };
        let ok = check(noted + 1);
        assert_eq!(
            (ok.state.as_str(), ok.seen.as_str()),
            ("ok", "this machine is 1s ahead of the gateway")
        );
        assert_eq!(check(noted - 60).state, CheckState::Warning);
        let hour = check(noted - 3600);
        assert_eq!(
            (hour.state.as_str(), hour.seen.as_str()),
            ("failed", "this machine is 1h behind the gateway")
        );
        for date in [None, Some("tomorrow")] {
            assert_eq!(check_clock(date, UNIX_EPOCH).state, CheckState::Warning);
        }
    }

    #[test]
    fn another_release_is_a_warning() {
        assert_eq!(check_release(causeway_runtime::release::current()).state, CheckState::Ok);
        assert_eq!(check_release("9.9.9").state, CheckState::Warning);
    }
}
