//! Derives the cause of a broken link, and its fix, from the error of a dial.

use causeway_api::CheckResult;
use causeway_gateway_state::link_health::{LinkDialFailure, LinkDialFault};
use causeway_model::ClusterName;

/// Adds the error to `check`. If it is conclusive, it replaces the presumed cause and fix.
pub(super) fn apply(check: &mut CheckResult, cluster: &ClusterName, failure: &LinkDialFailure) {
    check.seen = format!("{}; last dial: {}", check.seen, failure.error);
    let relink = format!(
        "run `causeway link remove {cluster}`, then link again with `causeway link invite` and \
         `causeway link accept`"
    );
    let (cause, fix) = match failure.fault {
        LinkDialFault::ForeignCluster => (
            format!(
                "another cluster answers at the address of {cluster}: its certificate is from no \
                 root that this link trusts"
            ),
            format!(
                "ask the operator of {cluster} whether it was rebuilt or has a new root; if so, \
                 {relink}; if not, find out where its address leads"
            ),
        ),
        LinkDialFault::OtherCopy => (
            format!(
                "{cluster} follows another copy of this cluster: one was restored or recovered"
            ),
            "stop the gateways of the copy that you do not want; if this one is still refused, \
             check its clock, stop it and run `causeway gateways recover` on its data directory"
                .to_owned(),
        ),
        LinkDialFault::NotLinked => (
            format!("{cluster} answers, but has no link to this cluster"),
            format!("if `causeway link list` in {cluster} does not show this cluster, {relink}"),
        ),
        LinkDialFault::CertificateTime => (
            format!("{cluster} answers, but a certificate has expired or is not valid yet"),
            format!("compare the clocks of both sides, and run `causeway diagnose` in {cluster}"),
        ),
        LinkDialFault::UntrustedRoot => (
            format!(
                "{cluster} does not trust this cluster's root: one of the two was restored from \
                 before a root rotation"
            ),
            format!("run `causeway link remove` in {cluster} for this cluster; here, {relink}"),
        ),
        LinkDialFault::Refused => (
            format!("a gateway answers at the address of {cluster}, but the TLS handshake fails"),
            format!("see the error of the last dial, and run `causeway diagnose` in {cluster}"),
        ),
        LinkDialFault::Unresolved => (
            format!("the address of a gateway of {cluster} does not resolve"),
            format!("check DNS on the gateways' hosts, and `--advertise link=` in {cluster}"),
        ),
        LinkDialFault::Proxy => (
            format!("no gateway of {cluster} responds, directly or through the HTTP proxy"),
            format!(
                "see the proxy's error in the last dial, and run `causeway diagnose` in {cluster}"
            ),
        ),
        LinkDialFault::Unknown => return,
    };
    check.cause = Some(cause);
    check.fix = Some(fix);
}
