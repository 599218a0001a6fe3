//! Rules for the status that a sidecar reports.

use crate::health_checks::findings::{cause, location};
use crate::health_checks::{Reason, host};
use causeway_api::diagnosis::{CauseLocation, DiagnosedCause};
use causeway_api::sidecars::{SidecarInfo, SidecarProblemInfo};
use causeway_api::text::format_rough_duration;
use causeway_api::{LocationKind, PathTransport, Severity};
use causeway_gateway_state::GatewayState;
use causeway_model::{SpiffeId, SpiffeRole};
use causeway_transport::forward::SOCKET_BUFFER;
use std::collections::BTreeMap;
use std::time::Duration;

/// The causes at `sidecar`, which is in `cluster`. `now` is in Unix seconds.
pub(super) fn causes(sidecar: &SidecarInfo, cluster: &str, now: u64) -> Vec<DiagnosedCause> {
    let at = || sidecar_location(sidecar, cluster);
    let add = |reason, detail: String| cause(reason, at(), detail, remedy(reason));
    let mut causes: Vec<_> =
        sidecar.problems.iter().map(|problem| reported(problem, sidecar, cluster)).collect();
    let offset = sidecar.clock_offset_seconds;
    if offset.unsigned_abs() > host::MAX_CLOCK_SKEW_SECS {
        let by = format_rough_duration(Duration::from_secs(offset.unsigned_abs()));
        let direction = if offset > 0 { "ahead of" } else { "behind" };
        let detail = format!(
            "its clock is {by} {direction} the gateway's; certificates are refused if the skew \
             exceeds 5 minutes"
        );
        causes.push(add(Reason::WrongClock, detail));
    }
    if (1..now).contains(&sidecar.svid_expires_at) {
        let ago = format_rough_duration(Duration::from_secs(now - sidecar.svid_expires_at));
        let detail = format!("it expired {ago} ago, so other sidecars refuse it");
        let since = Some(sidecar.svid_expires_at);
        causes.push(DiagnosedCause { since, ..add(Reason::CertificateExpired, detail) });
    }
    if sidecar.transport == PathTransport::Tcp {
        let detail = "it reaches its gateway over TCP, where one lost packet delays all calls";
        causes.push(add(Reason::UdpBlocked, detail.to_owned()));
    }
    let cpu = host::cpu_wait(sidecar.cpu_wait_percent);
    if let (Some(why), Some(fix)) = (cpu.cause, cpu.fix) {
        causes.push(cause(Reason::CpuStarvation, at(), format!("it {}: {why}", cpu.seen), fix));
    }
    causes.iter_mut().for_each(|cause| complete(cause, sidecar));
    causes
}

/// The sidecars that have an egress policy, but a release that does not know any.
pub(super) fn without_egress_support(state: &GatewayState) -> Vec<DiagnosedCause> {
    let live = state.workloads.read();
    let old = live
        .presence
        .workloads()
        .map(|workload| workload.row)
        .filter(|row| row.release.starts_with("0.1."));
    let old: BTreeMap<_, _> = old.map(|row| (row.identity.clone(), row.workload)).collect();
    drop(live);
    let catalog = state.replica.catalog();
    let reason = Reason::EgressUnenforced;
    let describe = |(identity, workload)| {
        let (policy, _) = catalog.egress_policies_of(&identity).pop()?;
        let at = location(LocationKind::Sidecar, workload, &state.replica.node.cluster().name);
        Some(cause(
            reason,
            at,
            format!("release 0.1 ignores {policy} ({identity})"),
            remedy(reason),
        ))
    };
    old.into_iter().filter_map(describe).collect()
}

fn sidecar_location(sidecar: &SidecarInfo, cluster: &str) -> CauseLocation {
    CauseLocation {
        host: Some(sidecar.host.clone()),
        ..location(LocationKind::Sidecar, &sidecar.id, cluster)
    }
}

fn reported(problem: &SidecarProblemInfo, sidecar: &SidecarInfo, cluster: &str) -> DiagnosedCause {
    let mut at = sidecar_location(sidecar, cluster);
    at.service.clone_from(&problem.service);
    let (reason, detail) = match Reason::from_name(&problem.reason) {
        Some(reason) => (reason, problem.text.clone()),
        None => (Reason::SidecarProblem, format!("{}: {}", problem.reason, problem.text)),
    };
    cause(reason, at, detail, remedy(reason))
}

/// Adds the severity, and who and where the sidecar is.
fn complete(cause: &mut DiagnosedCause, sidecar: &SidecarInfo) {
    let reason = Reason::from_name(&cause.reason);
    if matches!(reason, Some(Reason::CertificateExpired | Reason::DnsLoop)) {
        cause.severity = Severity::Critical.into();
    }
    cause.detail = format!("{} ({} on {})", cause.detail, sidecar.identity, sidecar.host);
    if cause.location.service.is_none()
        && let Ok(identity) = sidecar.identity.parse::<SpiffeId>()
        && let SpiffeRole::Workload { namespace, account } = identity.role()
    {
        cause.affected.push(format!("{account}.{namespace} in {}", cause.location.cluster));
    }
}

fn remedy(reason: Reason) -> String {
    let remedy = match reason {
        Reason::SmallSocketBuffers => {
            return format!(
                "on its host, run `sysctl -w net.core.rmem_max={SOCKET_BUFFER} \
                 net.core.wmem_max={SOCKET_BUFFER}`, persist that in /etc/sysctl.d, and restart \
                 the sidecar"
            );
        }
        Reason::WrongClock => "synchronize its host with NTP; `timedatectl` shows if that is on",
        Reason::CertificateExpired => {
            "check the clock of its host and read its log for why renewal failed; then restart it \
             with a new join token"
        }
        Reason::UdpBlocked => "allow UDP from its host to the gateways, and their replies",
        Reason::IngressCertificate => "renew or correct the files; the ingress reloads them",
        Reason::IngressHandshakes => {
            "check that its load balancer and --proxy-protocol-from agree, and that clients use \
             the port's protocol and trust its certificate"
        }
        Reason::IngressListener => "correct the Gateway, its certificate or the route",
        Reason::EgressUnenforced => "run a current sidecar with --capture redirect",
        Reason::EgressDenied => {
            "if the workload needs them, add them to an EgressPolicy; `causeway egress propose` \
             writes one"
        }
        Reason::DnsLoop => {
            "set its --dns-upstream to a resolver that does not forward queries to this sidecar"
        }
        Reason::DnsUnavailable => {
            "repair that resolver or the network to it, or correct the sidecar's --dns-upstream"
        }
        Reason::WrongLocalPort => {
            "start the application, or correct the address in the sidecar's --serve (on \
             Kubernetes, the Service's targetPort); `ss -ltnp` on its host lists the open ports"
        }
        Reason::MtuTooSmall => {
            "raise the MTU of the interface, tunnel or route to at least 1280; `tracepath` from \
             its host to a gateway shows where it is limited"
        }
        _ => "read the sidecar's log",
    };
    remedy.to_owned()
}
