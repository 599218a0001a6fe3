//! The hops from a caller to the endpoints in one cluster.

use crate::traffic::{ClusterDirectory, caller_name, path_to_api};
use causeway_api::paths::{ClusterPath, PathHop};
use causeway_api::{HopKind, LinkState};
use causeway_gateway_links as links;
use causeway_gateway_state::telemetry::link_queries::{LinkConnection, LinkQueryError};
use causeway_gateway_state::telemetry::trace_call;
use causeway_gateway_state::{ClusterReplica, GatewayState, SiblingGateways};
use causeway_identity::not_after;
use causeway_model::ClusterFacts;
use causeway_presence::WorkloadRow;
use causeway_runtime::clock::{unix_now, unix_secs};
use causeway_transport::{peer_chain, peer_identity};
use causeway_wire::telemetry::links::{AskCall, CallTrace, LinkQuery};
use causeway_wire::telemetry::{PeerPathStatus, SidecarStatus, bounded_text};
use causeway_wire::view::Offer;

const NO_HEALTHY_ENDPOINT: &str = "no endpoint is healthy: check the application";

/// Traces `call` from `caller` to the cluster of `offer`.
pub(super) async fn trace(
    state: &GatewayState,
    caller: &WorkloadRow,
    offer: &Offer,
    mut call: AskCall,
) -> ClusterPath {
    let cluster = &offer.cluster;
    let reported = state.telemetry.status(caller.workload);
    let status = reported.as_ref().map(|reported| &reported.status);
    let serves = |path: &&PeerPathStatus| {
        path.cluster == cluster.id && offer.endpoints.iter().any(|e| e.instance == path.endpoint)
    };
    let connection = status.and_then(|status| status.paths.iter().find(serves));
    call.endpoint = connection.map(|path| path.endpoint);
    let mut hops = vec![client(&state.replica, caller, status)];
    let trace;
    if cluster.id == state.replica.node.cluster().id {
        let is_relayed = connection.is_some_and(|path| !path.is_direct);
        hops.extend(is_relayed.then(|| local_gateway(&state.replica, &state.siblings, status)));
        trace =
            trace_call(&state.telemetry, &state.workloads, &call).map_err(|error| error.message);
        let mut last = server(offer, &trace);
        if !is_relayed {
            last.rtt_us = connection.map(|p| p.rtt_us);
            last.transport = Some("udp".into());
        }
        hops.push(last);
    } else {
        let link = state.telemetry.links.link_connection(cluster.id);
        hops.extend([
            local_gateway(&state.replica, &state.siblings, status),
            linked_gateway(state, cluster, &link),
        ]);
        trace = ask(link, call).await.map_err(|error| error.to_string());
        hops.push(server(offer, &trace));
    }
    for hop in hops.iter_mut().skip(1).take_while(|hop| hop.problem.is_none()) {
        // what passes from end to end passes each hop
        hop.mtu = hop.mtu.max(connection.map(|path| path.mtu));
    }
    hops.iter_mut().for_each(flag_expired_certificate);
    ClusterPath {
        cluster: cluster.name.to_string(),
        works: hops.iter().all(|hop| hop.problem.is_none()),
        verified: trace.is_ok(),
        connection: connection
            .map(|path| path_to_api(path, &ClusterDirectory::new(&state.replica))),
        hops,
    }
}

async fn ask(
    link: Result<LinkConnection, LinkQueryError>,
    call: AskCall,
) -> Result<CallTrace, LinkQueryError> {
    match link?.ask(call.into()).await? {
        LinkQuery::Call(trace) => Ok(trace),
        _ => Err(LinkQueryError::Unsupported),
    }
}

fn transport(over_tcp: bool) -> String {
    if over_tcp { "tcp" } else { "udp" }.to_owned()
}

fn client(
    replica: &ClusterReplica,
    caller: &WorkloadRow,
    status: Option<&SidecarStatus>,
) -> PathHop {
    PathHop {
        kind: HopKind::Client.into(),
        name: format!("{} ({})", caller_name(&caller.identity), caller.workload),
        cluster: replica.node.cluster().name.to_string(),
        identity: Some(caller.identity.to_string()),
        certificate_expires_at: status.map(|status| status.svid_expires_at),
        ..PathHop::default()
    }
}

/// This gateway, which stands for the one that the caller uses at the moment.
fn local_gateway(
    replica: &ClusterReplica,
    siblings: &SiblingGateways,
    caller: Option<&SidecarStatus>,
) -> PathHop {
    let node = replica.node.id();
    let cluster = replica.node.cluster();
    PathHop {
        kind: HopKind::Gateway.into(),
        name: siblings.gateway_name(node).map_or_else(|| node.to_string(), |name| name.to_string()),
        cluster: cluster.name.to_string(),
        rtt_us: caller.and_then(|status| status.gateway_rtt_us),
        transport: caller.map(|status| transport(status.uses_tcp)),
        identity: Some(causeway_model::SpiffeId::gateway(&cluster.trust_domain, node).to_string()),
        certificate_expires_at: Some(unix_secs(replica.node.svid().current().not_after())),
        decision: Some("forwards: the caller is a workload of this cluster".into()),
        ..PathHop::default()
    }
}

fn linked_gateway(
    state: &GatewayState,
    cluster: &ClusterFacts,
    link: &Result<LinkConnection, LinkQueryError>,
) -> PathHop {
    let catalog = state.replica.catalog();
    let link = link.as_ref().ok();
    let condition = catalog.link_by_id(cluster.id).map(|link| links::link_state(state, link).0);
    let paths = state.forwarder.paths();
    let alive = paths.iter().filter(|p| p.cluster == Some(cluster.id) && p.ports_alive > 0);
    let path = alive.max_by_key(|path| link.is_some_and(|link| link.node == path.node));
    let connection = link.map(|link| &link.connection);
    let via = links::via(state, cluster.id);
    let through = if via.is_empty() { String::new() } else { format!(", via {}", via.join(", ")) };
    let node = link.map(|link| link.node).or(path.map(|path| path.node));
    let relayed_rtt = || u32::try_from(connection?.rtt().as_micros()).ok();
    PathHop {
        kind: HopKind::Gateway.into(),
        name: node.map_or_else(|| "none reachable".into(), |node| node.to_string()),
        cluster: cluster.name.to_string(),
        rtt_us: path.and_then(|path| path.srtt_us).or_else(relayed_rtt),
        mtu: connection.map(|connection| connection.stats().path.current_mtu),
        transport: path.map(|path| transport(path.over_tcp)),
        identity: connection.and_then(|c| Some(peer_identity(c).ok()?.to_string())),
        certificate_expires_at: connection
            .and_then(|connection| not_after(&peer_chain(connection)?).ok().map(unix_secs)),
        decision: (condition == Some(LinkState::Up))
            .then(|| format!("forwards: the service is exported to this cluster{through}")),
        problem: condition.filter(|condition| *condition != LinkState::Up).map(|condition| {
            format!("the link is {condition}: run `causeway link show {}`", cluster.name)
        }),
    }
}

/// The server's sidecar. Without an answer from its cluster, only the imported health is known.
fn server(offer: &Offer, trace: &Result<CallTrace, String>) -> PathHop {
    let kind = HopKind::Server.into();
    let cluster = offer.cluster.name.to_string();
    let mut hop = PathHop { kind, cluster, name: "unknown".into(), ..PathHop::default() };
    let trace = match trace {
        Ok(trace) => trace,
        Err(cause) => {
            let problem = (offer.healthy == 0).then(|| NO_HEALTHY_ENDPOINT.into());
            return PathHop { decision: Some(format!("unknown, because {cause}")), problem, ..hop };
        }
    };
    let decision = bounded_text(&trace.decision);
    hop.problem = match &trace.endpoint {
        _ if !trace.is_allowed => Some(decision.clone()),
        None => Some("the service has no endpoints: start one of its workloads".into()),
        Some(endpoint) if endpoint.is_healthy => None,
        Some(_) => Some(NO_HEALTHY_ENDPOINT.into()),
    };
    hop.decision = Some(decision);
    let Some(endpoint) = &trace.endpoint else { return PathHop { name: "none".into(), ..hop } };
    PathHop {
        name: format!("{} ({})", caller_name(&endpoint.identity), endpoint.workload),
        rtt_us: endpoint.gateway_rtt_us,
        transport: endpoint.svid_expires_at.map(|_| transport(endpoint.uses_tcp)),
        identity: Some(endpoint.identity.to_string()),
        certificate_expires_at: endpoint.svid_expires_at,
        ..hop
    }
}

fn flag_expired_certificate(hop: &mut PathHop) {
    // a connection between gateways outlives the certificate that it was opened with
    let is_expired = hop.certificate_expires_at.is_some_and(|at| at < unix_now());
    match hop.kind.known() {
        Some(HopKind::Gateway) if is_expired => hop.certificate_expires_at = None,
        _ if is_expired => {
            hop.problem
                .get_or_insert("its certificate has expired: run `causeway diagnose`".into());
        }
        _ => {}
    }
}
