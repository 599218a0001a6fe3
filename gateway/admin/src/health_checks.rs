//! Checks of the mesh itself, each with a likely cause and a fix, for `check` and `diagnose`.
//!
//! This file, `link_view`, `own_gateway` and `scans` gather the data. Each check is a pure function
//! from that data to a [`CheckResult`], in one file per topic. What a gateway cannot determine is
//! reported as unknown, not as fine.

mod advertised_address;
mod attestors;
mod certificates;
mod company_ca;
mod defaults;
mod dial_advice;
mod disk;
pub(crate) mod evacuations;
pub(crate) mod federation;
pub(crate) mod findings;
mod full_link;
pub(crate) mod gateway_names;
pub(crate) mod host;
mod imports;
mod link_paths;
mod link_view;
pub(crate) mod lost_sidecars;
mod member_advice;
pub(crate) mod own_gateway;
mod packet_drops;
mod policy_bypass;
mod reason;
mod refused_sidecars;
mod registry;
pub(crate) mod rejected_objects;
mod releases;
mod restores;
pub(crate) mod scans;
mod service_health;
mod siblings;
mod tcp_fallback;
mod trust;
mod unknown_names;

pub(crate) use reason::Reason;

use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::{CheckResult, CheckState, LocationKind};
use causeway_catalog::{Catalog, DrainGateway, LinkRecord};
use causeway_gateway_state::attestor_cache::AttestorCache;
use causeway_gateway_state::{
    ClusterReplica, GatewayState, LinkTable, LiveWorkloads, OwnStatus, SiblingGateways, ca_rotation,
};
use causeway_identity::{CertificateDer, not_after};
use causeway_model::{AccessMode, GatewayRole, NodeId, ServiceName};
use causeway_runtime::clock::unix_secs;
use causeway_store::{ProposeError, RegistryStatus};
use causeway_wire::view::VersionInfo;
use findings::{CheckFindings, cluster_wide, local, location, set_age};
use siblings::SiblingMode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of names that one result lists.
const MAX_LISTED: usize = 8;

/// Runs all checks. Those that wait for other gateways take seconds if these are down.
pub(crate) async fn check_all(state: &GatewayState) -> Vec<CheckResult> {
    let (current, occupant) =
        tokio::join!(state.replica.registry.current(), state.replica.node.find_occupant());
    let mut found = check_state(state, &current.map(drop));
    found.append(scans::check(state).await);
    found.checks.extend(crate::traffic::compute(state, defaults::check).await);
    let own = state.replica.node.cluster();
    found.checks.extend(occupant.map(|occupant| advertised_address::check(own, &occupant)));
    found.checks
}

/// Runs the checks that neither wait nor scan. The registry is judged by its members' reports.
pub(crate) fn check_quickly(state: &GatewayState) -> CheckFindings {
    let status = state.replica.registry.status();
    let unresponsive =
        unresponsive_members(&state.replica, &state.siblings, &status, Instant::now());
    if status.leader.is_some() && registry::has_quorum(&status.voters, &unresponsive) {
        return check_state(state, &Ok(()));
    }
    let answering = status.voters.iter().filter(|node| !unresponsive.contains_key(node)).count();
    check_state(state, &Err(ProposeError::NoLeader { answering, voters: status.voters.len() }))
}

/// `current` tells whether the registry accepts changes.
fn check_state(state: &GatewayState, current: &Result<(), ProposeError>) -> CheckFindings {
    let mut found = CheckFindings::default();
    let now = Instant::now();
    let cluster = cluster_wide(&state.replica, LocationKind::Cluster);
    let here = local(&state.replica, LocationKind::Gateway, state.replica.node.id());
    check_registry(state, current, now, &mut found);
    found.append(own_gateway::check(state));
    check_trust(&state.replica, &state.status, now, &mut found);
    check_clocks(state, now, &mut found);
    found.append(check_network(state, now));
    found.checks.extend(tcp_fallback::check_sidecars(state.forwarder.tunneled_workloads()));
    check_services(state, &mut found);
    found.add(
        Reason::PolicyBypass,
        &cluster,
        check_policy_bypass(&state.replica, &state.workloads),
    );
    for check in check_attestors(&state.replica, &state.attestors) {
        found.add(Reason::AttestorUnavailable, &here, check);
    }
    restores::check_restore(state, &mut found);
    federation::check(&state.replica.catalog(), &mut found);
    check_import_limits(&state.replica, &state.links, &mut found);
    found.add(Reason::MixedReleases, &cluster, check_releases(state, now));
    check_lost_sidecars(&state.replica, &state.workloads, now, &mut found);
    // These count since startup, so they are no current cause.
    found.checks.extend(packet_drops::check(&state.forwarder.totals()));
    found
}

/// The causes that only this gateway can know, about itself and its paths, for the other gateways
/// of its cluster.
pub fn local_causes(state: &GatewayState) -> Vec<DiagnosedCause> {
    let mut causes = check_network(state, Instant::now()).causes;
    // A sibling that is silent here is not dead if the asking gateway hears it.
    causes.retain(|cause| {
        Reason::from_name(&cause.reason) != Some(Reason::DeadGateway)
            || cause.location.cluster != state.replica.node.cluster().name.as_str()
    });
    causes.extend(own_gateway::check(state).causes);
    causes.extend(lost_sidecars::causes(state));
    causes
}

/// Checks the paths from this gateway. The causes name it, because any gateway may show them.
fn check_network(state: &GatewayState, now: Instant) -> CheckFindings {
    let mut found = CheckFindings::default();
    // Forwarders hold no links and leave the monitoring to gateways.
    if state.replica.node.role() == GatewayRole::Gateway && state.status.wait_file().is_none() {
        check_siblings(state, now, &mut found);
        link_view::check(state, now, &mut found);
    }
    for cause in &mut found.causes {
        cause.detail = format!("{}; seen from gateway {}", cause.detail, state.replica.node.id());
    }
    found
}

fn check_registry(
    state: &GatewayState,
    current: &Result<(), ProposeError>,
    now: Instant,
    found: &mut CheckFindings,
) {
    let status = state.replica.registry.status();
    let catalog = state.replica.catalog();
    let able = catalog
        .gateways()
        .filter(|facts| facts.role == GatewayRole::Gateway && !catalog.is_draining(facts.node))
        .count();
    let unresponsive = unresponsive_members(&state.replica, &state.siblings, &status, now);
    let recover = state.replica.node.recover_command();
    let lag = state.siblings.lag(now, status.applied);
    let voters =
        registry::VoterHealth { unresponsive: &unresponsive, eligible: able, recover: &recover };
    let at = cluster_wide(&state.replica, LocationKind::Registry);
    let check = registry::check(&status, current, &voters);
    if !registry::has_quorum(&status.voters, &unresponsive) {
        let lost_for = status.voters.iter().filter_map(|node| unresponsive.get(node)).min();
        set_age(found.add(Reason::LostQuorum, &at, check), lost_for.copied());
    } else if check.state == CheckState::Failed {
        found.add(Reason::RegistryUnavailable, &at, check);
    } else {
        found.add(Reason::RegistryLag, &at, check);
    }
    let lag_for = lag.as_ref().map(|lag| lag.duration);
    set_age(found.add(Reason::RegistryLag, &at, registry::replica(&status, lag)), lag_for);
    // Having few voters is a choice, and missing ones are reported as gateways.
    found.checks.push(registry::voters(&status, &voters));
}

/// How long each unresponsive registry member has been unresponsive.
fn unresponsive_members(
    replica: &ClusterReplica,
    siblings: &SiblingGateways,
    status: &RegistryStatus,
    now: Instant,
) -> BTreeMap<NodeId, Duration> {
    let statuses = siblings.read();
    let own = replica.node.id();
    let others = status.voters.iter().chain(&status.learners).filter(|node| **node != own);
    others.filter_map(|node| Some((*node, statuses.dead_for(now, *node)?))).collect()
}

fn check_trust(
    replica: &ClusterReplica,
    status: &OwnStatus,
    now: Instant,
    found: &mut CheckFindings,
) {
    let catalog = replica.catalog();
    let wall_time = SystemTime::now();
    let ca = catalog.cluster().map(|cluster| &cluster.ca);
    // Start of the current step: the announcement, or the activation of the new root.
    let since = ca.and_then(|ca| match &ca.staged {
        Some(staged) => Some(staged.at),
        None => (ca.roots.len() > 1).then_some(ca.activated_at),
    });
    let rotation = trust::rotation(
        &ca_rotation::rotation_blockers(status, &catalog, now),
        since,
        unix_secs(wall_time),
    );
    let at = cluster_wide(replica, LocationKind::Certificate);
    found.add(Reason::StalledRotation, &at, rotation);
    found.add(Reason::RevocationLimit, &at, trust::revocations(catalog.revoked().count()));
    if let Some(check) = company_ca::shared_root(&catalog) {
        found.add(Reason::SharedRoot, &at, check);
    }
    let summary = ca.and_then(ca_rotation::summary);
    let own = summary.as_ref().map(|summary| (None, summary.expires));
    let intermediate = if ca.is_some_and(|ca| !ca.chain.is_empty()) { summary } else { None };
    // If a linked cluster has several roots, only the newest matters.
    let theirs = catalog.links().filter_map(|link| {
        let ends = link
            .roots
            .iter()
            .filter_map(|der| not_after(&[CertificateDer::from(der.as_slice())]).ok());
        Some((Some(link.peer.name.as_str()), ends.max()?))
    });
    for (of, expires) in own.into_iter().chain(theirs) {
        let at =
            of.map_or_else(|| at.clone(), |name| location(LocationKind::Certificate, name, name));
        let age = wall_time.duration_since(expires).ok();
        let reason = age.map_or(Reason::CertificateExpiring, |_| Reason::CertificateExpired);
        let check = match (of, &intermediate) {
            (None, Some(intermediate)) => company_ca::expiry(intermediate, wall_time),
            _ => trust::root(of, expires, wall_time),
        };
        set_age(found.add(reason, &at, check), age);
    }
}

fn check_clocks(state: &GatewayState, now: Instant, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    let local_time = unix_secs(SystemTime::now());
    let peers = catalog.links().filter_map(|link| {
        let (node, ahead) =
            state.links.with_peer(link.peer.id, |peer| peer.clock_skew).flatten()?;
        Some(host::ClockOffset { node, cluster: Some(link.peer.name.clone()), ahead })
    });
    let mut clocks: Vec<_> = peers.collect();
    let statuses = state.siblings.read();
    let sibling_clocks =
        state.replica.gateways().into_iter().map(|facts| facts.node).filter_map(|node| {
            let (status, ago) = statuses.get(now, node)?;
            let theirs = status.unix_time.saturating_add(ago.as_secs());
            let ahead = theirs.cast_signed().saturating_sub(local_time.cast_signed());
            Some(host::ClockOffset { node, cluster: None, ahead })
        });
    clocks.extend(sibling_clocks);
    drop(statuses);
    let check = host::clock(local_time, &clocks);
    if host::is_own_clock_wrong(&clocks) {
        found.add(
            Reason::WrongClock,
            &local(&state.replica, LocationKind::Gateway, state.replica.node.id()),
            check,
        );
        return;
    }
    found.checks.push(check);
    for clock in clocks.iter().filter(|clock| clock.is_skewed()) {
        let cluster = clock.cluster.as_ref().unwrap_or(&state.replica.node.cluster().name);
        let check = host::clock(local_time, std::slice::from_ref(clock));
        found.add_part(
            Reason::WrongClock,
            &location(LocationKind::Gateway, clock.node, cluster),
            check,
        );
    }
}

fn check_siblings(state: &GatewayState, now: Instant, found: &mut CheckFindings) {
    let catalog = state.replica.catalog();
    let paths = state.forwarder.paths();
    let own = state.replica.node.id();
    let gateways = state.replica.gateways();
    let status = state.replica.registry.status();
    let has_quorum = registry::has_quorum(
        &status.voters,
        &unresponsive_members(&state.replica, &state.siblings, &status, now),
    );
    let recover = state.replica.node.recover_command();
    let recover = (!has_quorum).then_some(recover.as_str());
    for facts in gateways.iter().filter(|facts| facts.node != own) {
        let path = paths.iter().find(|path| path.cluster.is_none() && path.node == facts.node);
        let last =
            state.siblings.read().get(now, facts.node).map(|(status, ago)| (ago, status.revision));
        let last_status = siblings::LastSiblingStatus {
            last,
            uptime: state.replica.uptime(),
            newest: status.applied,
            recover,
        };
        let mode = if catalog.is_draining(facts.node) {
            SiblingMode::Drained
        } else {
            SiblingMode::Active
        };
        let (reason, check) = siblings::sibling(facts, path, &last_status, mode);
        let dead_for = state.siblings.read().dead_for(now, facts.node);
        set_age(
            found.add(reason, &local(&state.replica, LocationKind::Gateway, facts.node), check),
            dead_for,
        );
    }
    let local_time = unix_secs(SystemTime::now());
    // Without a quorum they can be neither undrained nor removed.
    for facts in gateways.iter().filter(|facts| has_quorum && catalog.is_draining(facts.node)) {
        let since = drained_at(&catalog, facts.node);
        if let Some(check) = siblings::drained(facts.node, since, local_time) {
            found.add(
                Reason::DrainedGateway,
                &local(&state.replica, LocationKind::Gateway, facts.node),
                check,
            );
        }
    }
}

/// When `node` was last drained, if the audit log still has the entry.
fn drained_at(catalog: &Catalog, node: NodeId) -> Option<u64> {
    let command = causeway_catalog::CommandBody::from(DrainGateway {
        node,
        draining: true,
        ready: BTreeSet::new(),
    });
    let name = command.name();
    let subject = command.subject();
    let drains = catalog.audit().filter(|entry| entry.refused.is_none() && entry.command == name);
    drains.filter(|entry| entry.subject == subject).map(|entry| entry.at).max()
}

fn check_attestors(replica: &ClusterReplica, attestors: &AttestorCache) -> Vec<CheckResult> {
    let catalog = replica.catalog();
    attestors::check(catalog.attestors_after(None).count(), &attestors.failing(&catalog))
}

/// Checks for enforced access policies that can be bypassed, as reported by the sidecars attached
/// here.
fn check_policy_bypass(replica: &ClusterReplica, workloads: &LiveWorkloads) -> CheckResult {
    let catalog = replica.catalog();
    let is_closed = |service: &ServiceName| {
        catalog.access_policies_of(service).any(|(_, policy)| policy.mode() == AccessMode::Enforce)
    };
    let live = workloads.read();
    let exposed = live.exposed.all().map(|(workload, service)| (workload, service.clone()));
    let (closed, open): (Vec<_>, Vec<_>) = exposed.partition(|(_, service)| is_closed(service));
    policy_bypass::check(&closed, &open)
}

/// Checks for local services whose endpoints are all unavailable.
fn check_services(state: &GatewayState, found: &mut CheckFindings) {
    let live = state.workloads.read();
    let mut down = service_health::DownServices::default();
    for name in live.presence.services() {
        let (healthy, total) = live.presence.counts(name);
        if healthy > 0 || total == 0 {
            continue;
        }
        down.add(|| {
            let endpoints = live
                .presence
                .endpoints(name)
                .filter_map(|row| Some((row, row.service(name)?.health)));
            let endpoints = endpoints.take(service_health::MAX_ENDPOINTS);
            let listed = endpoints.map(|(row, health)| service_health::DownEndpoint {
                workload: row.workload,
                identity: row.identity.clone(),
                health,
                host: state
                    .telemetry
                    .status(row.workload)
                    .map(|reported| reported.status.host.clone()),
            });
            service_health::DownService { name: name.clone(), total, endpoints: listed.collect() }
        });
    }
    drop(live);
    found.checks.push(service_health::local(&down));
    found.gaps.extend(down.gap());
    for one in down.each() {
        let Some(service) = one.first() else { continue };
        let at = local(&state.replica, LocationKind::Service, &service.name);
        found.add_part(Reason::NoEndpoints, &at, service_health::local(&one));
    }
}

/// Checks for linked clusters that exceed the import limit.
fn check_import_limits(replica: &ClusterReplica, links: &LinkTable, found: &mut CheckFindings) {
    let catalog = replica.catalog();
    let check = |link: &LinkRecord| {
        links.with_peer(link.peer.id, |peer| {
            let taken = peer.imports.retained(None).count();
            let most = peer.imports.rules().max_imports;
            let over = peer.imports.is_over_cap();
            over.then(|| imports::over_limit(&link.peer.name, taken, most, peer.refused.over_cap))
        })?
    };
    for link in catalog.links() {
        if let Some(check) = check(link) {
            found.add(
                Reason::ImportLimit,
                &local(replica, LocationKind::Link, &link.peer.name),
                check,
            );
        }
    }
}

fn check_lost_sidecars(
    replica: &ClusterReplica,
    workloads: &LiveWorkloads,
    now: Instant,
    found: &mut CheckFindings,
) {
    let catalog = replica.catalog();
    let live = workloads.read();
    let lost = live.lost.recent(now).map(|lost| lost_sidecars::LostSidecarInfo {
        workload: lost.workload,
        identity: lost.identity.clone(),
        ago: now.saturating_duration_since(lost.at),
        services: catalog
            .services_of(&lost.identity)
            .map(|service| (service.name.clone(), live.presence.counts(&service.name).0))
            .collect(),
    });
    let lost: Vec<_> = lost.collect();
    drop(live);
    found.checks.push(lost_sidecars::check(&lost));
    for mut sidecar in lost.into_iter().rev() {
        for service in std::mem::take(&mut sidecar.services) {
            let at = local(replica, LocationKind::Service, &service.0);
            sidecar.services = vec![service];
            let check = lost_sidecars::check(std::slice::from_ref(&sidecar));
            set_age(found.add_part(Reason::NoEndpoints, &at, check), Some(sidecar.ago));
        }
    }
}

fn check_releases(state: &GatewayState, now: Instant) -> CheckResult {
    let mut workloads: BTreeMap<String, usize> = BTreeMap::new();
    let mut peers = Vec::new();
    let catalog = state.replica.catalog();
    let live = state.workloads.read();
    for view in live.presence.workloads() {
        match workloads.get_mut(&view.row.release) {
            Some(count) => *count += 1,
            None => drop(workloads.insert(view.row.release.clone(), 1)),
        }
    }
    for link in catalog.links() {
        let release = state.links.with_peer(link.peer.id, |peer| peer.release.clone()).flatten();
        peers.extend(
            release.map(|release| (releases::Peer::Cluster(link.peer.name.clone()), release)),
        );
    }
    for node in catalog.gateways().map(|facts| facts.node) {
        let release =
            state.siblings.read().get(now, node).map(|(status, _)| status.release.clone());
        peers.extend(release.map(|release| (releases::Peer::Gateway(node), release)));
    }
    drop(live);
    releases::check(&VersionInfo::current().release, &workloads, &peers)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{Fixture, SOON};
    use causeway_model::{Health, Locality, PortSet, WorkloadId};
    use causeway_presence::{WorkloadRow, WorkloadService};
    use std::time::Duration;

    async fn checks(state: &GatewayState) -> BTreeMap<String, CheckResult> {
        let checks = check_all(state).await;
        checks.into_iter().map(|check| (check.name.clone(), check)).collect()
    }

    fn row(workload: u64, identity: &str) -> WorkloadRow {
        WorkloadRow {
            workload: WorkloadId(workload),
            identity: identity.parse().unwrap(),
            services: vec![WorkloadService {
                name: "payments.shop".parse().unwrap(),
                ports: PortSet::default(),
                health: Health::Healthy,
            }],
            locality: Locality { region: "us-ashburn-1".into(), zone: "AD-1".into() },
            weight: 100,
            overlay: Vec::new(),
            release: "0.1.0".into(),
            svid_key: [0; 32],
            older_keys: Box::default(),
            seq: 0,
            attached: true,
            member: None,
            closed_ports: Default::default(),
            instance: None,
        }
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_single_gateway_passes_but_warns_about_voters() {
        let gateway = Fixture::start().await;
        let found = checks(&gateway.state).await;
        for name in [
            "registry",
            "registry replica",
            "disk",
            "gateway certificate",
            "root rotation",
            "lost sidecars",
        ] {
            assert_eq!(found[name].state, CheckState::Ok, "{:?}", found[name]);
        }
        assert_eq!(
            found["registry voters"].state,
            CheckState::Warning,
            "{:?}",
            found["registry voters"]
        );
        assert!(found.values().all(|check| check.state == CheckState::Ok || check.fix.is_some()));
        gateway.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_killed_sidecar_is_named_and_a_deregistered_one_is_not() {
        let gateway = Fixture::start().await;
        let state = &gateway.state;
        let identity = "spiffe://iad.mesh/ns/shop/sa/payments";
        let killed = state
            .workloads
            .track_attachment(&identity.parse().unwrap(), WorkloadId(7), None)
            .unwrap();
        let ended = state
            .workloads
            .track_attachment(&identity.parse().unwrap(), WorkloadId(8), None)
            .unwrap();
        state.workloads.attach(row(7, identity)).unwrap();
        state.workloads.attach(row(8, identity)).unwrap();
        state.workloads.deregister(WorkloadId(8));
        drop(ended);
        let deadline = Instant::now() + SOON;
        while state.workloads.is_alive(WorkloadId(7))
            || state.workloads.read().lost.recent(Instant::now()).next().is_none()
        {
            assert!(Instant::now() < deadline, "its lease does not end");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        drop(killed);
        let seen = checks(state).await["lost sidecars"].seen.clone();
        assert!(
            seen.starts_with("1 in the last 10 minutes: workload 0000000000000007 of "),
            "{seen}"
        );
        gateway.stop().await;
    }
}
