//! `/v1/links`: links with other clusters.
//!
//! [`causeway_gateway_links`] establishes links. This file has the handlers and the conversion to
//! API types.

use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam, parse_field, parse_optional_field, seconds};
use crate::join_tokens::MAX_TTL_SECS;
use crate::name_check::{NameChecker, NameKind};
use crate::path_choice;
use crate::propose::propose_change;
use axum::Json;
use axum::extract::State;
use causeway_api::{
    AcceptInviteRequest, ApiWarning, CreatedToken, EmptyResponse, InviteRequest, LinkGatewayInfo,
    LinkInfo, LinkPolicyRequest, LinkSummary, PathTransport, PauseRequest,
};
use causeway_catalog::{
    Catalog, ChangeIf, CommandRefusal, LinkRecord, MergeRule, PauseLink, RemoveLink, SetLinkPolicy,
};
use causeway_forwarder::PathStatus;
use causeway_gateway_links as linking;
use causeway_gateway_state::link_health::PairStats;
use causeway_gateway_state::{GatewayState, LinkTable, LinkedCluster, ServiceViews};
use causeway_links::OfferConflict;
use causeway_model::{
    ClusterId, ClusterName, GatewayFacts, Label, NodeId, ServiceName, StalePolicy,
};
use causeway_wire::join_token::LinkToken;
use data_encoding::HEXLOWER;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Default lifetime of an invite.
pub(super) const DEFAULT_INVITE_TTL_SECS: u64 = 900;
/// Maximum eject timeout for the services of an unresponsive cluster.
const MAX_EJECT_SECS: u32 = 86_400;
/// Maximum number of refused offers listed.
const MAX_REFUSED: usize = 20;
/// Message for a peer that exceeds the import limit.
const OVER_LIMIT_MESSAGE: &str =
    "it offers more services than the per-cluster import limit: export fewer from there";

pub(super) async fn list(State(state): State<GatewayState>) -> Json<Vec<LinkInfo>> {
    let catalog = state.replica.catalog();
    let paths = state.forwarder.paths();
    Json(catalog.links().map(|link| link_to_api(&state, link, &paths, Vec::new())).collect())
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    PathParam(cluster): PathParam,
) -> Result<Json<LinkInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    let catalog = state.replica.catalog();
    let link = require_link(&catalog, &cluster)?;
    Ok(Json(link_to_api(
        &state,
        link,
        &state.forwarder.paths(),
        refused(&state.links, &state.services, link.peer.id).await,
    )))
}

pub(super) async fn remove(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
) -> Result<Json<EmptyResponse>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    propose_change(&state.replica, &actor, RemoveLink { cluster: cluster.clone() }).await?;
    tracing::info!(%cluster, by = actor.name, "link removed");
    Ok(Json(EmptyResponse {}))
}

pub(super) async fn pause(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
    JsonBody(request): JsonBody<PauseRequest>,
) -> Result<Json<LinkInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    propose_change(
        &state.replica,
        &actor,
        PauseLink { cluster: cluster.clone(), paused: request.paused },
    )
    .await?;
    tracing::info!(%cluster, paused = request.paused, by = actor.name, "link pause state changed");
    show(State(state), PathParam(cluster.to_string())).await
}

pub(super) async fn policy(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(cluster): PathParam,
    JsonBody(request): JsonBody<LinkPolicyRequest>,
) -> Result<Json<LinkInfo>, ApiError> {
    let cluster: ClusterName = parse_field("cluster", &cluster)?;
    // Omitted fields keep their value, so the change is conditional to avoid reverting a concurrent
    // update.
    let catalog = state.replica.registry.current().await?;
    let was = catalog.link_precondition(&cluster);
    let link = require_link(&catalog, &cluster)?;
    let namespaces = request.merge_namespaces.as_deref();
    let merge_namespaces = match namespaces {
        Some([all]) if all == "*" => MergeRule::All,
        Some(namespaces) => merge_rule(Some(namespaces))?,
        None => link.merge_namespaces.clone(),
    };
    let stale = request.stale.map_or(Ok(link.stale), check_stale_policy)?;
    let transit = request.transit.unwrap_or(link.transit);
    let policy = SetLinkPolicy { cluster: cluster.clone(), merge_namespaces, stale, transit };
    propose_change(&state.replica, &actor, ChangeIf::new(was, policy)).await?;
    let warnings = namespace_warnings(&state, namespaces);
    let Json(link) = show(State(state), PathParam(cluster.to_string())).await?;
    Ok(Json(LinkInfo { warnings, ..link }))
}

fn check_stale_policy(policy: StalePolicy) -> Result<StalePolicy, ApiError> {
    match policy {
        StalePolicy::EjectAfter { seconds } if !(1..=MAX_EJECT_SECS).contains(&seconds) => {
            let cause = format!("{seconds} s is out of range: expected 1 to {MAX_EJECT_SECS}");
            Err(ApiError::invalid("stale", cause))
        }
        _ => Ok(policy),
    }
}

pub(super) fn merge_rule_to_api(rule: &MergeRule) -> Vec<String> {
    match rule {
        MergeRule::None => Vec::new(),
        MergeRule::All => vec!["*".to_owned()],
        MergeRule::Only(namespaces) => namespaces.iter().map(ToString::to_string).collect(),
    }
}

pub(super) async fn invite(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<InviteRequest>,
) -> Result<Json<CreatedToken>, ApiError> {
    let for_cluster: Option<ClusterName> =
        parse_optional_field("for_cluster", request.for_cluster.as_deref())?;
    if for_cluster.as_ref() == Some(&state.replica.node.cluster().name) {
        return Err(ApiError::invalid(
            "for_cluster",
            "that is this cluster: name the cluster that should accept the invite, or omit it",
        ));
    }
    let ttl = seconds("ttl_seconds", request.ttl_seconds, DEFAULT_INVITE_TTL_SECS, MAX_TTL_SECS)?;
    let token =
        linking::invite(&state.replica, &actor.name, for_cluster, Duration::from_secs(ttl)).await?;
    let id = token.core.id_text();
    let expires_at = token.core.expires_at;
    tracing::info!(token = id, by = actor.name, "link invite created");
    Ok(Json(CreatedToken { id, token: token.to_string(), expires_at, warnings: Vec::new() }))
}

pub(super) async fn accept(
    State(state): State<GatewayState>,
    actor: AuditActor,
    JsonBody(request): JsonBody<AcceptInviteRequest>,
) -> Result<Json<LinkInfo>, ApiError> {
    let token: LinkToken = request.token.parse()?;
    let merge = merge_rule(request.merge_namespaces.as_deref())?;
    let cluster = linking::accept(&state, &actor.name, &token, merge).await?;
    let mut catalog = state.replica.catalog();
    if catalog.link(&cluster).is_none() {
        // This replica lags behind the leader.
        catalog = state.replica.registry.current().await?;
    }
    tracing::info!(%cluster, by = actor.name, "linked");
    let link = require_link(&catalog, &cluster)?;
    let warnings = namespace_warnings(&state, request.merge_namespaces.as_deref());
    Ok(Json(LinkInfo {
        warnings,
        ..link_to_api(&state, link, &state.forwarder.paths(), Vec::new())
    }))
}

/// Builds the merge rule: all namespaces if the list is absent, none if it is empty.
pub(super) fn merge_rule(namespaces: Option<&[String]>) -> Result<MergeRule, ApiError> {
    let Some(namespaces) = namespaces else { return Ok(MergeRule::All) };
    if namespaces.is_empty() {
        return Ok(MergeRule::None);
    }
    let labels: Result<_, ApiError> =
        namespaces.iter().map(|name| parse_field::<Label>("merge_namespaces", name)).collect();
    Ok(MergeRule::Only(labels?))
}

/// Summarizes the state of a link.
pub(super) fn link_summary(gateway_state: &GatewayState, link: &LinkRecord) -> LinkSummary {
    let (state, stale_for) = linking::link_state(gateway_state, link);
    LinkSummary {
        cluster: link.peer.name.to_string(),
        state: state.into(),
        federated: link.federated,
        stale_for: stale_for.map(|silent| silent.as_secs()),
    }
}

fn link_to_api(
    state: &GatewayState,
    link: &LinkRecord,
    paths: &[PathStatus],
    refused: Vec<String>,
) -> LinkInfo {
    let summary = link_summary(state, link);
    let peer = &link.peer;
    let live = state.links.with_peer(peer.id, LiveLinkState::from_peer).unwrap_or_default();
    let choice = state.forwarder.path_choice(peer.id);
    LinkInfo {
        cluster: summary.cluster,
        cluster_id: peer.id.get(),
        trust_domain: peer.trust_domain.to_string(),
        region: peer.locality.region.clone(),
        state: summary.state,
        stale_for: summary.stale_for,
        established_at: link.established_at,
        federated: link.federated,
        imports: live.imports,
        exports: state.replica.catalog().exports_to(&peer.name).count() as u64,
        refused,
        gateways: link
            .gateways
            .values()
            .map(|facts| LinkGatewayInfo {
                load_balanced: facts.shares_link_addr(link.gateways.values()),
                ..gateway_to_api(facts, link.peer.id, paths, &live)
            })
            .collect(),
        roots: link
            .roots
            .iter()
            .map(|root| HEXLOWER.encode(&causeway_identity::fingerprint(root)))
            .collect(),
        release: live.release,
        paused: link.paused,
        peer_paused: link.peer_paused,
        merge_namespaces: merge_rule_to_api(&link.merge_namespaces),
        stale: link.stale,
        transit: link.transit,
        via: linking::via(state, peer.id),
        paths: path_choice::to_api(&state.replica, &state.forwarder, peer.id, &choice),
        path_choice: path_choice::explain(&state.replica, &state.forwarder, &choice),
        warnings: Vec::new(),
    }
}

/// Returns warnings for unknown merge namespaces.
pub(super) fn namespace_warnings(
    state: &GatewayState,
    namespaces: Option<&[String]>,
) -> Vec<ApiWarning> {
    let names = NameChecker::new(state);
    let named = namespaces.unwrap_or_default().iter().filter(|name| *name != "*");
    let warn = |name: &String| {
        names.check(NameKind::Namespace, "merge_namespaces", name, "no services are merged in it")
    };
    named.filter_map(warn).collect()
}

/// Soft state of a linked cluster.
#[derive(Default)]
struct LiveLinkState {
    imports: u64,
    release: Option<String>,
    control: Vec<NodeId>,
    /// Status and description of the path to each peer gateway.
    pairs: BTreeMap<NodeId, (PairStats, Option<String>)>,
}

impl LiveLinkState {
    fn from_peer(peer: &LinkedCluster) -> Self {
        let with_description = |(node, pair): (NodeId, PairStats)| {
            let description = pair.verdict.map(|verdict| peer.health.describe(verdict));
            (node, (pair, description))
        };
        let open = peer.sessions.iter().filter(|(_, count)| **count > 0);
        Self {
            imports: peer.imports.len() as u64,
            release: peer.release.clone(),
            control: open.map(|(&node, _)| node).collect(),
            pairs: peer.health.pairs(Instant::now()).into_iter().map(with_description).collect(),
        }
    }
}

fn gateway_to_api(
    facts: &GatewayFacts,
    cluster: ClusterId,
    paths: &[PathStatus],
    live: &LiveLinkState,
) -> LinkGatewayInfo {
    let path = paths.iter().find(|path| path.cluster == Some(cluster) && path.node == facts.node);
    let pair = live.pairs.get(&facts.node);
    let status = pair.map(|(status, _)| status);
    let named = || facts.link_addrs.first().map(ToString::to_string).unwrap_or_default();
    LinkGatewayInfo {
        node: facts.node.to_string(),
        addr: path.map_or_else(named, |path| path.addr.to_string()),
        transport: path
            .filter(|path| path.ports_alive + path.ports_draining > 0)
            .map(|path| if path.over_tcp { PathTransport::Tcp } else { PathTransport::Udp }.into()),
        load_balanced: false,
        ports: path.map_or((0, 0), |path| (path.ports_alive, path.ports)),
        rtt_us: path.and_then(|path| path.srtt_us),
        control: live.control.contains(&facts.node),
        rtt_control_us: status
            .and_then(|pair| pair.rtt)
            .map(|rtt| u32::try_from(rtt.as_micros()).unwrap_or(u32::MAX)),
        loss_in: status.and_then(|pair| pair.loss_in),
        loss_out: status.and_then(|pair| pair.loss_out),
        verdict: pair.and_then(|(_, description)| description.clone()),
    }
}

/// Lists the excluded offers of `cluster` with reasons: refused ones, newest first, then those with
/// conflicting definitions.
async fn refused(links: &LinkTable, services: &ServiceViews, cluster: ClusterId) -> Vec<String> {
    let (mut refused, offered) = links
        .with_peer(cluster, |peer| {
            let newest = peer
                .refused
                .newest
                .iter()
                .rev()
                .map(|offer| format!("{}: {}", offer.name, offer.fault));
            let over_cap = peer.imports.is_over_cap().then(|| OVER_LIMIT_MESSAGE.to_owned());
            let names: Vec<ServiceName> =
                peer.imports.imports().map(|import| import.name()).collect();
            (over_cap.into_iter().chain(newest).collect::<Vec<_>>(), names)
        })
        .unwrap_or_default();
    for (count, name) in offered.iter().enumerate() {
        if refused.len() >= MAX_REFUSED {
            break;
        }
        if count % 256 == 255 {
            tokio::task::yield_now().await;
        }
        let conflicts = services.view(name, services.operator_requester()).conflicts;
        refused.extend(
            conflicts.iter().filter(|conflict| conflict.cluster == cluster).map(describe_conflict),
        );
    }
    refused.truncate(MAX_REFUSED);
    refused
}

fn describe_conflict(conflict: &OfferConflict) -> String {
    format!("{}: {}", conflict.service, conflict.reason)
}

pub(super) fn require_link<'c>(
    catalog: &'c Catalog,
    cluster: &ClusterName,
) -> Result<&'c LinkRecord, CommandRefusal> {
    catalog.link(cluster).ok_or_else(|| CommandRefusal::LinkUnknown { cluster: cluster.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{GatewayRole, Locality};

    #[test]
    fn namespaces_parse_into_a_merge_rule() {
        let rule = |names: Option<&[&str]>| {
            let names: Option<Vec<String>> =
                names.map(|names| names.iter().map(|name| (*name).to_owned()).collect());
            merge_rule(names.as_deref())
        };
        assert_eq!(rule(None).unwrap(), MergeRule::All);
        assert_eq!(rule(Some(&[])).unwrap(), MergeRule::None);
        assert_eq!(
            rule(Some(&["shop"])).unwrap(),
            MergeRule::Only(["shop".parse().unwrap()].into())
        );
        assert!(
            rule(Some(&["Shop"])).unwrap_err().problem.message.starts_with("merge_namespaces: ")
        );
    }

    #[test]
    fn a_gateway_is_shown_with_its_path_or_without() {
        let facts = GatewayFacts {
            node: NodeId(3),
            role: GatewayRole::Gateway,
            locality: Locality { region: "r".into(), zone: "z".into() },
            cluster_addrs: Vec::new(),
            link_addrs: vec!["gw.example.org:7443".parse().unwrap()],
        };
        let cluster = ClusterId::new(9).unwrap();
        let pair = PairStats {
            rtt: Some(Duration::from_millis(81)),
            loss_in: Some(0),
            loss_out: Some(5),
            verdict: None,
        };
        let pairs = [(NodeId(3), (pair, Some("up".to_owned())))].into();
        let live = LiveLinkState { control: vec![NodeId(3)], pairs, ..LiveLinkState::default() };
        let path = |cluster, node| PathStatus {
            cluster,
            node: NodeId(node),
            addr: "192.0.2.1:7443".parse().unwrap(),
            over_tcp: false,
            is_return_path: false,
            drops_large_packets: false,
            ports_alive: 1,
            ports_draining: 0,
            ports: 2,
            srtt_us: Some(80_000),
        };
        let link_to_api =
            gateway_to_api(&facts, cluster, &[path(None, 3), path(Some(cluster), 4)], &live);
        assert_eq!(
            (link_to_api.addr.as_str(), link_to_api.ports, link_to_api.rtt_us),
            ("gw.example.org:7443", (0, 0), None)
        );
        let link_to_api =
            gateway_to_api(&facts, cluster, &[path(None, 3), path(Some(cluster), 3)], &live);
        assert_eq!(
            (link_to_api.addr.as_str(), link_to_api.ports, link_to_api.rtt_us),
            ("192.0.2.1:7443", (1, 2), Some(80_000))
        );
        assert!(link_to_api.control);
        assert_eq!(
            (link_to_api.rtt_control_us, link_to_api.loss_in, link_to_api.loss_out),
            (Some(81_000), Some(0), Some(5))
        );
        assert_eq!(link_to_api.verdict.as_deref(), Some("up"));
    }
}
