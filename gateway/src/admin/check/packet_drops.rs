//! Drops of the forwarder that hint at trouble.

use super::{ok, warning};
use crate::admin::api::CheckResult;
use causeway_forwarder::{DropReason, ForwarderTotals};

/// Up to this many drops for one reason are normal, ...
const MAX_NORMAL_DROPS: u64 = 10;
/// ... and so is one in this many packets: gateways and sidecars that start send before they are known, and addresses change.
const PACKETS_PER_NORMAL_DROP: u64 = 1_000;

/// Whether `dropped` of `packets` are more than is normal.
fn is_excessive(dropped: u64, packets: u64) -> bool {
    dropped > MAX_NORMAL_DROPS && dropped > packets / PACKETS_PER_NORMAL_DROP
}

/// What a drop hints at: the likely cause, and what to do.
const HINTS: &[(DropReason, &str, &str)] = &[
    (
        DropReason::UnknownSource,
        "packets came from addresses that answered no probe: a sidecar whose address a NAT changes, one that is not of this \
         cluster, or strangers",
        "raise the UDP time-out of a NAT in between above 30 s, and see who else \
         sends to this port",
    ),
    (
        DropReason::ForeignSourceId,
        "packets carried a source that does not belong to the address they came from: two sidecars share one address, or \
         somebody forges",
        "look for a NAT that maps several sidecars to one port; if there is none, find out who sends from there",
    ),
    (
        DropReason::RateLimit,
        "a source sent more than its rate: a very busy sidecar or link, or a flood",
        "spread the load over more sidecars or gateways; see which source it is in the metrics of the sidecars",
    ),
    (
        DropReason::HandshakeLimit,
        "a source started connections faster than its rate: a sidecar that reconnects in a loop, or a flood",
        "see the logs of the sidecars for connections that fail again and again",
    ),
    (
        DropReason::SendFailed,
        "the socket did not take packets: its send buffer is full, or there is no route",
        "see the check of the send buffer; then the routes of this host",
    ),
];

/// A check for each reason with more drops than is normal, or one that says that there is none.
pub(super) fn check(totals: &ForwarderTotals) -> Vec<CheckResult> {
    let counted =
        HINTS.iter().filter(|(reason, ..)| is_excessive(totals.dropped(*reason), totals.packets_in));
    let checks: Vec<CheckResult> = counted
        .map(|&(reason, cause, fix)| {
            let seen = format!("{} of {} packets since the start", totals.dropped(reason), totals.packets_in);
            warning(format!("drops, {}", reason.reason()), seen, cause, fix)
        })
        .collect();
    if checks.is_empty() {
        return vec![ok(
            "drops",
            format!("no more than is normal, of {} packets since the start", totals.packets_in),
        )];
    }
    checks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_drops_beyond_what_is_normal_are_told() {
        let mut totals = ForwarderTotals { packets_in: 100_000, ..ForwarderTotals::default() };
        totals.drops[DropReason::NotReady as usize] = 5;
        let states = |totals: &ForwarderTotals| {
            check(totals).into_iter().map(|c| (c.name, c.state)).collect::<Vec<_>>()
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
        assert_eq!(check(&totals)[1].seen, "101 of 100000 packets since the start");
    }
}
