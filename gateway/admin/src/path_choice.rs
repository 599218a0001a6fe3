//! Describes the paths to a linked cluster, and why traffic takes one of them.

use causeway_api::LinkPathInfo;
use causeway_api::text::format_rough_duration;
use causeway_forwarder::Forwarder;
use causeway_gateway_state::ClusterReplica;
use causeway_model::ClusterId;
use causeway_paths::{
    CandidateReport, CandidateRole, LinkPathId, LinkPathRoute, PathChoiceReport, PathFault,
};
use std::time::Duration;

pub(crate) fn to_api(
    replica: &ClusterReplica,
    forwarder: &Forwarder,
    peer: ClusterId,
    report: &PathChoiceReport,
) -> Vec<LinkPathInfo> {
    // a sibling's direct path comes before transit
    let is_bypassed =
        |route| matches!(route, LinkPathRoute::Transit(_)) && forwarder.has_direct_sibling(peer);
    let convert = |path: &CandidateReport| LinkPathInfo {
        name: name(replica, forwarder, path.id),
        kind: String::from(match path.id.route {
            LinkPathRoute::Udp { .. } => "udp",
            LinkPathRoute::Tcp(_) => "tcp",
            LinkPathRoute::Transit(_) => "transit",
        }),
        state: String::from(match path.role {
            CandidateRole::Default if is_bypassed(path.id.route) => "standby",
            CandidateRole::Default => "default",
            CandidateRole::Chosen => "chosen",
            CandidateRole::Avoided => "avoided",
            CandidateRole::Standby => "standby",
            CandidateRole::Unavailable => "unavailable",
        }),
        preferred: path.is_preferred,
        rtt_us: path.quality.and_then(|quality| quality.rtt.as_micros().try_into().ok()),
        loss: path.quality.and_then(|quality| (quality.loss() / 10).try_into().ok()),
        bytes_per_second: path.quality.map(|quality| quality.traffic),
    };
    // the gateways of earlier releases report no arrivals, so nothing is known about their paths
    let is_measured = report.candidates.iter().any(|path| path.quality.is_some());
    if !is_measured {
        return Vec::new();
    }
    report.candidates.iter().map(convert).collect()
}

fn name(
    replica: &ClusterReplica,
    forwarder: &Forwarder,
    LinkPathId { node, route }: LinkPathId,
) -> String {
    match route {
        LinkPathRoute::Udp { addr, listener, port } => {
            let listen = &forwarder.sockets().listen;
            let from = if listen.len() > 1 { listen.get(listener) } else { None };
            let from = from.map(|from| format!(" of {}", from.ip())).unwrap_or_default();
            format!("UDP to {node} at {addr}, socket {}{from}", port + 1)
        }
        LinkPathRoute::Tcp(_) => format!("TCP to {node}"),
        LinkPathRoute::Transit(via) => match replica.catalog().link_by_id(via) {
            Some(link) => format!("transit via {}", link.peer.name),
            None => format!("transit via {via}"),
        },
    }
}

/// The reason for the choice, as a sentence without a period.
pub(crate) fn explain(
    replica: &ClusterReplica,
    forwarder: &Forwarder,
    report: &PathChoiceReport,
) -> String {
    let measured = || report.measured_fault().map(|fault| (fault, Duration::ZERO));
    let Some((fault, age)) = report.fault.or_else(measured) else {
        return explain_default(report).to_owned();
    };
    let fault = match fault {
        PathFault::Loss(loss) => format!("lost {} % of the packets", loss / 10),
        PathFault::Delay(delay) => format!("delayed packets by {} ms", delay.as_millis()),
        PathFault::Throttled(rate) if !report.is_fault_confirmed || rate < 12_500 => {
            "dropped or queued packets under load".to_owned()
        }
        PathFault::Throttled(rate) => {
            format!("dropped or queued everything above {}", format_rate(rate))
        }
    };
    match report.chosen().map(|path| name(replica, forwarder, path)) {
        Some(path) => {
            let age = format_rough_duration(age);
            format!("the default path {fault}, so traffic has used {path} for {age}")
        }
        None => format!("the default path {fault}, and no other path is better"),
    }
}

pub(crate) fn format_rate(bytes_per_second: u64) -> String {
    format!("{}.{} Mbit/s", bytes_per_second / 125_000, bytes_per_second / 12_500 % 10)
}

fn explain_default(report: &PathChoiceReport) -> &'static str {
    let default = report.candidates.iter().find(|path| path.role == CandidateRole::Default);
    match default.map(|path| (path.id.route, path.is_preferred)) {
        None => "this gateway measures no path: none works, or the peer runs an earlier release",
        Some((LinkPathRoute::Udp { .. }, true)) => "UDP in a preferred network",
        Some((LinkPathRoute::Udp { .. }, false)) => "UDP to each gateway's first working address",
        Some((LinkPathRoute::Tcp(_), _)) => "TCP, because no UDP path works",
        Some((LinkPathRoute::Transit(_), _)) => {
            "no direct path works, so a sibling's is used, or else transit"
        }
    }
}
