//! Warnings for traffic that uses the TCP fallback.

use causeway_api::CheckResult;
use causeway_api::check::warning;
use causeway_forwarder::PathStatus;

const EFFECT: &str = "traffic uses the TCP fallback, where one lost packet delays all connections";

/// The result for another gateway that only a tunnel reaches.
pub(super) fn gateway_warning(name: String, seen: String, path: &PathStatus) -> CheckResult {
    let cause = format!("UDP to gateway {} is blocked: {EFFECT}", path.node);
    warning(name, seen, cause, format!("allow UDP to {} and its replies", path.addr))
}

/// A warning if `count` sidecars reach this gateway only through tunnels.
pub(super) fn check_sidecars(count: usize) -> Option<CheckResult> {
    (count > 0).then(|| {
        warning(
            "sidecars over TCP",
            format!("{count} connected over TCP"),
            format!("UDP from these sidecars to all gateways is blocked: {EFFECT}"),
            "allow UDP to the gateways; the sidecars have causeway_tcp_fallback_connections above \
             0",
        )
    })
}
