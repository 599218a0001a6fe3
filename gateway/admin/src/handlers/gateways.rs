//! `/v1/gateways`: lists, drains and removes the cluster's gateways.

use super::revocations::CLOCK_SKEW_MARGIN;
use crate::action_log::ActionLog;
use crate::error::ApiError;
use crate::extract::{AuditActor, JsonBody, PathParam, parse_field};
use crate::propose::propose_change;
use axum::extract::State;
use axum::{Extension, Json};
use causeway_api::{
    AdvertiseRequest, DrainRequest, EmptyResponse, GatewayDetail, RegistryMembership,
    RemovedGateway,
};
use causeway_catalog::{Catalog, CommandRefusal, DrainGateway, RemoveGateway};
use causeway_forwarder::PathStatus;
use causeway_gateway_state::{ClusterReplica, GatewayState};
use causeway_model::{GatewayFacts, HostPort, NodeId, ReasonCode};
use causeway_store::RegistryStatus;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// How long a removal waits for the node to leave the group.
const REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of addresses advertised to linked clusters.
const MAX_ADDRESSES: usize = 16;

pub(super) async fn list(State(state): State<GatewayState>) -> Json<Vec<GatewayDetail>> {
    let builder = GatewayInfoBuilder::new(&state);
    Json(state.replica.gateways().iter().map(|facts| builder.build(facts)).collect())
}

pub(super) async fn show(
    State(state): State<GatewayState>,
    PathParam(node): PathParam,
) -> Result<Json<GatewayDetail>, ApiError> {
    let node: NodeId = parse_field("gateway", &node)?;
    let gateways = state.replica.gateways();
    let facts = gateways
        .iter()
        .find(|facts| facts.node == node)
        .ok_or(CommandRefusal::GatewayUnknown { node })?;
    Ok(Json(GatewayInfoBuilder::new(&state).build(facts)))
}

pub(super) async fn drain(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(node): PathParam,
    JsonBody(request): JsonBody<DrainRequest>,
) -> Result<Json<GatewayDetail>, ApiError> {
    let node: NodeId = parse_field("gateway", &node)?;
    let draining = request.draining;
    let ready = ready_gateways(&state, Instant::now());
    propose_change(&state.replica, &actor, DrainGateway { node, draining, ready }).await?;
    tracing::info!(gateway = %node, draining, by = actor.name, "gateway drain state changed");
    show(State(state), PathParam(node.to_string())).await
}

/// Sets the addresses that this gateway advertises to linked clusters.
pub(super) async fn advertise(
    State(state): State<GatewayState>,
    Extension(actions): Extension<ActionLog>,
    actor: AuditActor,
    JsonBody(request): JsonBody<AdvertiseRequest>,
) -> Result<Json<EmptyResponse>, ApiError> {
    let addrs: Vec<HostPort> =
        request.link.iter().map(|addr| parse_field("link", addr)).collect::<Result<_, _>>()?;
    if addrs.len() > MAX_ADDRESSES {
        let message = format!("{} addresses; the limit is {MAX_ADDRESSES}", addrs.len());
        return Err(ApiError::invalid("link", message));
    }
    state.replica.node.advertise_to_links(addrs);
    let subject = format!("{}: {}", state.replica.node.id(), request.link.join(", "));
    actions.record_unless_repeated(&actor, "advertise", &subject);
    Ok(Json(EmptyResponse {}))
}

/// Returns the gateways that recently reported ready. With this set the registry can refuse the
/// second of two concurrent drains if it would leave no ready gateway.
fn ready_gateways(state: &GatewayState, now: Instant) -> BTreeSet<NodeId> {
    let own = state.replica.node.id();
    let nodes = state.replica.gateways().into_iter().map(|gateway| gateway.node);
    let own_ready = state.status.readiness_blockers().is_empty();
    let statuses = state.siblings.read();
    let reports_ready = |node| statuses.get(now, node).is_some_and(|(status, _)| status.ready);
    let is_ready = |node| reports_ready(node) && statuses.dead_for(now, node).is_none();
    nodes.filter(|node| if *node == own { own_ready } else { is_ready(*node) }).collect()
}

/// Refuses to remove the only voter: no leader could be elected, and the registry would be lost.
fn ensure_not_last_voter(replica: &ClusterReplica, node: NodeId) -> Result<(), ApiError> {
    let voters = replica.registry.status().voters;
    if !voters.contains(&node) || voters.len() > 1 {
        return Ok(());
    }
    let message = format!(
        "gateway {node} is the only voter, so removing it would lose the registry: drain it first \
         so that another gateway becomes a voter, and add one if there is none"
    );
    Err(ApiError::from_reason(ReasonCode::GatewayLastVoter, message))
}

pub(super) async fn remove(
    State(state): State<GatewayState>,
    actor: AuditActor,
    PathParam(node): PathParam,
) -> Result<Json<RemovedGateway>, ApiError> {
    let node: NodeId = parse_field("gateway", &node)?;
    ensure_not_last_voter(&state.replica, node)?;
    let revoked_until = causeway_runtime::clock::unix_now()
        + (state.replica.longest_lifetime() + CLOCK_SKEW_MARGIN).as_secs();
    propose_change(&state.replica, &actor, RemoveGateway { node, revoked_until }).await?;
    tracing::warn!(gateway = %node, by = actor.name, "gateway removed");
    let left = wait_until_removed(&state.replica, node).await;
    Ok(Json(RemovedGateway { left }))
}

/// Combines a gateway's registered facts with live state.
struct GatewayInfoBuilder<'h> {
    state: &'h GatewayState,
    status: RegistryStatus,
    paths: Vec<PathStatus>,
    catalog: std::sync::Arc<Catalog>,
}

impl<'h> GatewayInfoBuilder<'h> {
    fn new(state: &'h GatewayState) -> Self {
        Self {
            state,
            status: state.replica.registry.status(),
            paths: state.forwarder.paths(),
            catalog: state.replica.catalog(),
        }
    }

    fn build(&self, facts: &GatewayFacts) -> GatewayDetail {
        let node = facts.node;
        let own = node == self.state.replica.node.id();
        let path = self.paths.iter().find(|path| path.cluster.is_none() && path.node == node);
        let now = Instant::now();
        let reported = if own {
            Some((self.state.status.report(), Duration::ZERO))
        } else {
            self.last_status(now, node)
        };
        let newest = self.catalog.revision().0;
        // A dead gateway's last report is out of date.
        let alive = own || self.state.siblings.read().dead_for(now, node).is_none();
        GatewayDetail {
            node: node.to_string(),
            name: self.state.siblings.gateway_name(node).map(|name| name.to_string()),
            role: facts.role.to_string(),
            registry: registry_role(node, &self.status).into(),
            draining: self.catalog.is_draining(node),
            region: facts.locality.region.clone(),
            zone: facts.locality.zone.clone(),
            cluster_addrs: super::status::to_strings(&facts.cluster_addrs),
            link_addrs: super::status::to_strings(&facts.link_addrs),
            alive: (!own).then(|| path.is_some_and(|path| path.ports_alive > 0)),
            rtt_us: path.and_then(|path| path.srtt_us),
            lag: reported.as_ref().map(|(status, _)| newest.saturating_sub(status.revision.0)),
            attached: if alive {
                reported.as_ref().map(|(status, _)| status.attached)
            } else {
                None
            },
            packets_per_second: match own {
                true => self.state.telemetry.own_load().packets_per_second,
                false if alive => self.state.siblings.read().packets_per_second(node),
                false => None,
            },
            release: reported.as_ref().map(|(status, _)| status.release.clone()),
            up_seconds: reported.as_ref().map(|(status, _)| status.up_secs),
            heard_ms_ago: reported
                .map(|(_, ago)| u64::try_from(ago.as_millis()).unwrap_or(u64::MAX)),
        }
    }

    fn last_status(
        &self,
        now: Instant,
        node: NodeId,
    ) -> Option<(causeway_wire::peer::GatewayStatus, Duration)> {
        self.state.siblings.read().get(now, node).map(|(status, ago)| (status.clone(), ago))
    }
}

/// Returns the role of `node` in the registry.
fn registry_role(node: NodeId, status: &RegistryStatus) -> RegistryMembership {
    if status.leader == Some(node) {
        RegistryMembership::Leader
    } else if status.voters.contains(&node) {
        RegistryMembership::Voter
    } else if status.learners.contains(&node) {
        RegistryMembership::Learner
    } else {
        RegistryMembership::None
    }
}

/// Waits for `node` to leave the group and returns whether it did.
async fn wait_until_removed(replica: &ClusterReplica, node: NodeId) -> bool {
    let deadline = tokio::time::Instant::now() + REMOVAL_TIMEOUT;
    loop {
        let status = replica.registry.status();
        if !status.voters.contains(&node) && !status.learners.contains(&node) {
            return true;
        }
        if tokio::time::Instant::now() >= deadline || node == replica.node.id() {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, SOON};
    use crate::handlers::tests::follower;
    use causeway_catalog::AddGateway;
    use causeway_wire::peer::GatewayStatus;

    #[test]
    fn each_gateway_shows_its_registry_role() {
        let parts: Vec<&str> =
            (1..=5).map(|node| registry_role(NodeId(node), &follower()).as_str()).collect();
        assert_eq!(parts, ["voter", "leader", "voter", "learner", "none"]);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_last_responsive_gateway_cannot_be_drained() {
        let fixture = Fixture::start().await;
        let own = fixture.state.replica.node.id();
        let try_drain = async || {
            let answer = drain(
                State(fixture.state.clone()),
                AuditActor::named("test"),
                PathParam(own.to_string()),
                JsonBody(DrainRequest { draining: true }),
            );
            answer
                .await
                .map(drop)
                .map_err(|error| (error.status.as_u16(), error.problem.reason.to_string()))
        };
        assert_eq!(try_drain().await, Err((409, "gateway-last-in-use".into())));
        let facts = GatewayFacts { node: NodeId(2), ..fixture.state.replica.gateways().remove(0) };
        let added = fixture.state.replica.propose("test", AddGateway { facts }).await.unwrap();
        fixture.state.replica.registry.wait_applied(added.revision, SOON).await.unwrap();
        // A member that never reported its status cannot take over the traffic.
        assert_eq!(try_drain().await, Err((409, "gateway-last-in-use".into())));
        let report_status = |ready| {
            let status = GatewayStatus { ready, ..fixture.state.status.report() };
            fixture.state.siblings.handle_status(Instant::now(), NodeId(2), status);
        };
        // Nor can one whose disk is full.
        report_status(false);
        assert_eq!(try_drain().await, Err((409, "gateway-last-in-use".into())));
        assert_eq!(
            ready_gateways(&fixture.state, Instant::now()),
            [].into(),
            "this one has just begun, too"
        );
        fixture.state.forwarder.update(|inputs| inputs.ready = true);
        let deadline = Instant::now() + SOON;
        while !fixture.state.status.readiness_blockers().is_empty() {
            assert!(Instant::now() < deadline, "{:?}", fixture.state.status.readiness_blockers());
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        report_status(true);
        assert_eq!(ready_gateways(&fixture.state, Instant::now()), [own, NodeId(2)].into());
        assert_eq!(try_drain().await, Ok(()));
        assert!(fixture.state.replica.catalog().is_draining(own));
        // Gateway 2 accepted its own drain while it still saw this one in service.
        let ready = [own].into();
        let second = fixture
            .state
            .replica
            .propose("test", DrainGateway { node: NodeId(2), draining: true, ready })
            .await;
        assert_eq!(second.unwrap_err().reason().as_str(), "gateway-last-in-use");
        fixture.stop().await;
    }
}
