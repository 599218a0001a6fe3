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

/// The result for another gateway that only small UDP packets reach.
pub(super) fn mtu_warning(name: String, seen: String, path: &PathStatus) -> CheckResult {
    let cause = format!(
        "gateway {} responds to small UDP packets, but not to those of 1,200 bytes, which QUIC \
         needs: {}",
        path.node,
        if path.over_tcp { EFFECT } else { "the path is not used" }
    );
    let fix = format!(
        "raise the MTU between here and {} to at least 1,280 bytes, or remove the filter that \
         drops large UDP packets",
        path.addr.ip()
    );
    warning(name, seen, cause, fix)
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
