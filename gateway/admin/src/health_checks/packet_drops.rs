//! Checks for forwarder drops that indicate a problem.

use causeway_api::CheckResult;
use causeway_api::check::{ok, warning};
use causeway_forwarder::{DropReason, ForwarderTotals};

/// Up to this many drops per reason are normal.
const MAX_NORMAL_DROPS: u64 = 10;
/// One drop per this many packets is normal: starting gateways and sidecars send before they are
/// admitted, and addresses change.
const PACKETS_PER_NORMAL_DROP: u64 = 1_000;

/// Whether `dropped` out of `packets` is above normal.
fn is_excessive(dropped: u64, packets: u64) -> bool {
    dropped > MAX_NORMAL_DROPS && dropped > packets / PACKETS_PER_NORMAL_DROP
}

/// Likely cause and fix for each drop reason.
const HINTS: &[(DropReason, &str, &str)] = &[
    (
        DropReason::UnknownSource,
        "packets came from addresses not validated by a probe: a sidecar behind a NAT that changes \
         its address, a sidecar of another cluster, or unknown senders",
        "raise the UDP timeout of any NAT on the path above 30 s, and check who else sends to this \
         port",
    ),
    (
        DropReason::ForeignSourceId,
        "packets had a source ID that does not belong to the sender's address: two sidecars share \
         an address, or the packets are spoofed",
        "look for a NAT that maps several sidecars to one port; otherwise, identify the sender",
    ),
    (
        DropReason::RateLimit,
        "a source exceeded its rate limit: a very busy sidecar or link, or a flood",
        "spread the load over more sidecars or gateways; use the sidecars' metrics to find the \
         source",
    ),
    (
        DropReason::HandshakeLimit,
        "a source exceeded its handshake rate limit: a sidecar that reconnects in a loop, or a \
         flood",
        "check the sidecars' logs for connections that fail repeatedly",
    ),
    (
        DropReason::SendFailed,
        "sending on the socket failed: its send buffer is full, or there is no route",
        "see the send buffer check, then check this host's routes",
    ),
];

/// Returns one warning per reason with excessive drops, or a single `ok`.
pub(super) fn check(totals: &ForwarderTotals) -> Vec<CheckResult> {
    let counted = HINTS
        .iter()
        .filter(|(reason, ..)| is_excessive(totals.dropped(*reason), totals.packets_in));
    let checks: Vec<CheckResult> = counted
        .map(|&(reason, cause, fix)| {
            let seen = format!(
                "{} of {} packets since startup",
                totals.dropped(reason),
                totals.packets_in
            );
            warning(format!("drops, {}", reason.reason()), seen, cause, fix)
        })
        .collect();
    if checks.is_empty() {
        return vec![ok(
            "drops",
            format!("within the normal range for {} packets since startup", totals.packets_in),
        )];
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abnormal_drops_are_reported() {
        let mut totals = ForwarderTotals { packets_in: 100_000, ..ForwarderTotals::default() };
        totals.drops[DropReason::NotReady as usize] = 5;
        let states = |totals: &ForwarderTotals| {
            check(totals).into_iter().map(|c| (c.name, c.state.to_string())).collect::<Vec<_>>()
        };
        assert_eq!(states(&totals), [("drops".to_owned(), "ok".to_owned())]);
        totals.drops[DropReason::RateLimit as usize] = 100;
        totals.drops[DropReason::UnknownSource as usize] = 1;
        assert_eq!(states(&totals), [("drops".to_owned(), "ok".to_owned())]);
        totals.drops[DropReason::RateLimit as usize] = 101;
        totals.drops[DropReason::UnknownSource as usize] = 5_000;
        let warned = |name: &str| (name.to_owned(), "warning".to_owned());
        assert_eq!(states(&totals), [warned("drops, unknown-source"), warned("drops, rate-limit")]);
        assert!(!is_excessive(10, 20) && is_excessive(11, 20), "a few after a start are normal");
        assert_eq!(check(&totals)[1].seen, "101 of 100000 packets since startup");
    }
}
