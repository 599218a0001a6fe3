//! `/v1/check`: first-line diagnostics, each with a likely cause and a fix.
//!
//! This file gathers the data. Each check is a pure function from that data to a [`CheckResult`],
//! in one file per topic. What a gateway cannot determine is reported as unknown, not as fine.

mod advertised_address;
mod attestors;
mod certificates;
mod disk;
mod gateway_names;
mod host;
mod imports;
mod link_paths;
mod lost_sidecars;
mod packet_drops;
mod policy_bypass;
mod registry;
mod releases;
mod service_health;
mod siblings;
mod tcp_fallback;
mod trust;
mod unknown_names;

use crate::name_check::NameChecker;
use axum::Json;
use axum::extract::State;
use causeway_api::CheckResult;
use causeway_catalog::{Catalog, DrainGateway, LinkRecord};
use causeway_federation::path_health::PairConnectivity;
use causeway_gateway_links as links;
use causeway_gateway_state::{GatewayState, ca_rotation};
use causeway_identity::{CertificateDer, not_after};
use causeway_model::{AccessMode, ClusterId, GatewayRole, NodeId, ServiceName};
use causeway_runtime::clock::unix_secs;
use causeway_store::{ProposeError, RegistryStatus};
use causeway_wire::view::VersionInfo;
use siblings::SiblingMode;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant, SystemTime};

/// Maximum number of names that one result lists.
const MAX_LISTED: usize = 8;
/// Maximum number of imports scanned for conflicts. More would take seconds.
const MAX_IMPORTS_SCANNED: usize = 20_000;
/// Imports scanned per hold of the soft state lock.
const IMPORT_PAGE_SIZE: usize = 128;

pub(crate) async fn run(State(state): State<GatewayState>) -> Json<Vec<CheckResult>> {
    let (current, occupant) = tokio::join!(state.registry.current(), state.node.find_occupant());
    let current = current.map(drop);
    let now = Instant::now();
    let mut checks = check_registry(&state, &current, now);
    checks.extend([
        disk::writable(state.disk.dir(), &state.disk.status(), now),
        disk::available(state.disk.dir()),
    ]);
    checks.extend(check_certificates(&state));
    checks.extend(check_trust(&state, now));
    checks.extend([check_clocks(&state, now), host::path_mtu()]);
    let sockets = state.forwarder.sockets();
    checks.extend(host::buffers(sockets.receive_buffer, sockets.send_buffer));
    checks.extend(check_siblings(&state, now));
    checks.extend(check_links(&state));
    checks.extend(tcp_fallback::check_sidecars(state.forwarder.tunneled_workloads()));
    checks.extend([check_services(&state), check_policy_bypass(&state)]);
    checks.extend(check_attestors(&state));
    checks.extend(check_imports(&state).await);
    checks.extend(check_import_limits(&state));
    checks.push(check_names(&state).await);
    checks.extend([check_releases(&state), check_lost_sidecars(&state, now)]);
    checks.extend(
        occupant.map(|occupant| advertised_address::check(state.node.cluster(), &occupant)),
    );
    checks.extend(packet_drops::check(&state.forwarder.totals()));
    gateway_names::add_to_checks(&state, &mut checks);
    Json(checks)
}

fn check_registry(
    state: &GatewayState,
    current: &Result<(), ProposeError>,
    now: Instant,
) -> Vec<CheckResult> {
    let (status, catalog) = (state.registry.status(), state.catalog());
    let able = catalog
        .gateways()
        .filter(|facts| facts.role == GatewayRole::Gateway && !catalog.is_draining(facts.node))
        .count();
    let (unresponsive, recover) =
        (unresponsive_members(state, &status, now), state.node.recover_command());
    let lag = state.soft().lag.lag(now, status.applied);
    let voters =
        registry::VoterHealth { unresponsive: &unresponsive, eligible: able, recover: &recover };
    vec![
        registry::check(&status, current, &voters),
        registry::replica(&status, lag),
        registry::voters(&status, &voters),
    ]
}

/// How long each unresponsive registry member has been unresponsive.
fn unresponsive_members(
    state: &GatewayState,
    status: &RegistryStatus,
    now: Instant,
) -> BTreeMap<NodeId, Duration> {
    let (soft, own) = (state.soft(), state.node.id());
    let others = status.voters.iter().chain(&status.learners).filter(|node| **node != own);
    others.filter_map(|node| Some((*node, soft.siblings.dead_for(now, *node)?))).collect()
}

fn check_certificates(state: &GatewayState) -> Vec<CheckResult> {
    let svid = state.node.svid().current();
    let validity = certificates::SvidValidity {
        issued: svid.issued_at(),
        renew_at: svid.renew_at(),
        not_after: svid.not_after(),
    };
    let own = certificates::gateway_svid(validity, SystemTime::now());
    let ca = state.ca();
    vec![own, certificates::seal_key(state.node.role(), state.node.seal(), ca.as_ref().err())]
}

fn check_trust(state: &GatewayState, now: Instant) -> Vec<CheckResult> {
    let (catalog, wall_time) = (state.catalog(), SystemTime::now());
    let ca = catalog.cluster().map(|cluster| &cluster.ca);
    // Start of the current step: the announcement, or the activation of the new root.
    let since = ca.and_then(|ca| match &ca.staged {
        Some(staged) => Some(staged.at),
        None => (ca.roots.len() > 1).then_some(ca.activated_at),
    });
    let rotation = trust::rotation(
        &ca_rotation::rotation_blockers(state, &catalog, now),
        since,
        unix_secs(wall_time),
    );
    let own = state.ca().ok().map(|ca| trust::root(None, ca.expires(), wall_time));
    // If a linked cluster has several roots, only the newest matters.
    let theirs = catalog.links().filter_map(|link| {
        let ends = link
            .roots
            .iter()
            .filter_map(|der| not_after(&[CertificateDer::from(der.as_slice())]).ok());
        Some(trust::root(Some(link.peer.name.as_str()), ends.max()?, wall_time))
    });
    let revocations = trust::revocations(catalog.revoked().len());
    [rotation, revocations].into_iter().chain(own).chain(theirs).collect()
}

fn check_clocks(state: &GatewayState, now: Instant) -> CheckResult {
    let (catalog, local_time) = (state.catalog(), unix_secs(SystemTime::now()));
    let peers = catalog.links().filter_map(|link| {
        let (node, ahead) = state.with_peer(link.peer.id, |peer| peer.clock_skew).flatten()?;
        Some(host::ClockOffset { node, cluster: Some(link.peer.name.clone()), ahead })
    });
    let mut clocks: Vec<_> = peers.collect();
    let soft = state.soft();
    let sibling_clocks = state.gateways().into_iter().map(|facts| facts.node).filter_map(|node| {
        let (status, ago) = soft.siblings.get(now, node)?;
        let theirs = status.unix_time.saturating_add(ago.as_secs());
        let ahead = theirs.cast_signed().saturating_sub(local_time.cast_signed());
        Some(host::ClockOffset { node, cluster: None, ahead })
    });
    clocks.extend(sibling_clocks);
    drop(soft);
    host::clock(local_time, &clocks)
}

fn check_siblings(state: &GatewayState, now: Instant) -> Vec<CheckResult> {
    let (catalog, paths, own) = (state.catalog(), state.forwarder.paths(), state.node.id());
    let (gateways, status) = (state.gateways(), state.registry.status());
    let (has_quorum, recover) = (
        registry::has_quorum(&status.voters, &unresponsive_members(state, &status, now)),
        state.node.recover_command(),
    );
    let recover = (!has_quorum).then_some(recover.as_str());
    let others = gateways.iter().filter(|facts| facts.node != own).map(|facts| {
        let path = paths.iter().find(|path| path.cluster.is_none() && path.node == facts.node);
        let last =
            state.soft().siblings.get(now, facts.node).map(|(status, ago)| (ago, status.revision));
        let last_status = siblings::LastSiblingStatus {
            last,
            uptime: state.uptime(),
            newest: status.applied,
            recover,
        };
        let mode = if catalog.is_draining(facts.node) {
            SiblingMode::Drained
        } else {
            SiblingMode::Active
        };
        siblings::sibling(facts, path, &last_status, mode)
    });
    let local_time = unix_secs(SystemTime::now());
    // Without a quorum they can be neither undrained nor removed.
    let drained =
        gateways.iter().filter(|facts| has_quorum && catalog.is_draining(facts.node)).filter_map(
            |facts| siblings::drained(facts.node, drained_at(&catalog, facts.node), local_time),
        );
    others.chain(drained).collect()
}

/// When `node` was last drained, if the audit log still has the entry.
fn drained_at(catalog: &Catalog, node: NodeId) -> Option<u64> {
    let command = causeway_catalog::CommandBody::from(DrainGateway {
        node,
        draining: true,
        ready: BTreeSet::new(),
    });
    let (name, subject) = (command.name(), command.subject());
    let drains = catalog.audit().filter(|entry| entry.refused.is_none() && entry.command == name);
    drains.filter(|entry| entry.subject == subject).map(|entry| entry.at).max()
}

fn check_links(gateway_state: &GatewayState) -> Vec<CheckResult> {
    let (catalog, paths) = (gateway_state.catalog(), gateway_state.forwarder.paths());
    let own = gateway_state.node.cluster().id;
    let check = |link: &LinkRecord| {
        let (state, stale_for) = links::link_state(gateway_state, link);
        let known = gateway_state.with_peer(link.peer.id, |peer| {
            let sessions = peer.sessions.values().filter(|count| **count > 0).count();
            (sessions, peer.imports.retained(None).count())
        });
        let (sessions, services) = known.unwrap_or_default();
        let of_link: Vec<_> =
            paths.iter().filter(|path| path.cluster == Some(link.peer.id)).collect();
        let observed = link_paths::LinkObservation {
            cluster: &link.peer.name,
            state,
            stale_for,
            policy: link.stale,
            services,
            paused: (link.paused, link.peer_paused),
            paths: &of_link,
            sessions,
            pairs: &pair_statuses(gateway_state, link.peer.id),
            via: &links::via(gateway_state, link.peer.id),
        };
        link_paths::link(&observed, own)
    };
    catalog.links().map(check).collect()
}

fn check_attestors(state: &GatewayState) -> Vec<CheckResult> {
    let catalog = state.catalog();
    attestors::check(catalog.attestors_after(None).count(), &state.attestors.failing(&catalog))
}

/// Checks for enforced access policies that can be bypassed, as reported by the sidecars attached
/// here.
fn check_policy_bypass(state: &GatewayState) -> CheckResult {
    let catalog = state.catalog();
    let is_closed = |service: &ServiceName| {
        catalog.access_policies_of(service).any(|(_, policy)| policy.mode() == AccessMode::Enforce)
    };
    let soft = state.soft();
    let exposed = soft.exposed.all().filter(|(_, service)| is_closed(service));
    policy_bypass::check(
        &exposed.map(|(workload, service)| (workload, service.clone())).collect::<Vec<_>>(),
    )
}

/// Checks for local services whose endpoints are all unavailable.
fn check_services(state: &GatewayState) -> CheckResult {
    let soft = state.soft();
    let mut down = service_health::DownServices::default();
    for name in soft.presence.services() {
        let (healthy, total) = soft.presence.counts(name);
        if healthy > 0 || total == 0 {
            continue;
        }
        down.add(|| {
            let endpoints = soft
                .presence
                .endpoints(name)
                .filter_map(|row| Some((row, row.service(name)?.health)));
            let endpoints = endpoints.take(service_health::MAX_ENDPOINTS);
            let listed = endpoints.map(|(row, health)| service_health::DownEndpoint {
                workload: row.workload,
                identity: row.identity.clone(),
                health,
            });
            service_health::DownService { name: name.clone(), total, endpoints: listed.collect() }
        });
    }
    service_health::local(&down)
}

/// Checks imported services for offers excluded by conflicting definitions, and for endpoints that
/// are all unavailable.
async fn check_imports(state: &GatewayState) -> Vec<CheckResult> {
    let catalog = state.catalog();
    let named = |id: ClusterId| match catalog.link_by_id(id) {
        Some(link) => link.peer.name.to_string(),
        None if id == state.node.cluster().id => state.node.cluster().name.to_string(),
        None => id.to_string(),
    };
    let (mut excluded, mut scanned, mut all) = (Vec::new(), 0, 0);
    let mut down = service_health::DownServices::default();
    for cluster in catalog.links().map(|link| link.peer.id) {
        all += state.with_peer(cluster, |peer| peer.imports.len()).unwrap_or_default();
        let mut after = None;
        while scanned < MAX_IMPORTS_SCANNED {
            let Some(page) = import_page(state, &catalog, cluster, after.as_ref()) else { break };
            scanned += page.count;
            for (name, total) in page.down {
                down.add(|| service_health::DownImport { name, cluster: named(cluster), total });
            }
            for name in page.shared {
                let lost = state.service(&name, state.operator_requester()).conflicts;
                excluded.extend(lost.into_iter().filter(|lost| lost.cluster == cluster).map(
                    |lost| {
                        let (cluster, against) = (named(lost.cluster), named(lost.against));
                        imports::ExcludedImport {
                            service: lost.service,
                            cluster,
                            against,
                            why: lost.reason,
                        }
                    },
                ));
            }
            after = Some(page.last);
            tokio::task::yield_now().await;
        }
    }
    vec![imports::definitions(&excluded, scanned, all), service_health::imported(&down)]
}

/// One page of a linked cluster's imports, in name order.
struct ImportPage {
    count: usize,
    last: ServiceName,
    /// Services that another cluster also has.
    shared: Vec<ServiceName>,
    /// Services that have endpoints but no healthy one, with their endpoint counts.
    down: Vec<(ServiceName, u32)>,
}

/// Returns the imports of `cluster` that follow `after`, or `None` at the end.
fn import_page(
    state: &GatewayState,
    catalog: &Catalog,
    cluster: ClusterId,
    after: Option<&ServiceName>,
) -> Option<ImportPage> {
    let soft = state.soft();
    let peer = soft.peers.get(&cluster)?;
    let offers: Vec<_> = peer.imports.after(after).take(IMPORT_PAGE_SIZE).collect();
    let names: Vec<ServiceName> = offers.iter().map(|import| import.name()).collect();
    let down = offers.iter().filter(|import| import.healthy() == 0 && import.total() > 0);
    let down = down.map(|import| (import.name(), import.total())).collect();
    let others = |name: &ServiceName| {
        let mut others = soft.peers.iter().filter(|(id, _)| **id != cluster);
        others.any(|(_, other)| other.imports.by_name(name).is_some())
    };
    let (count, last) = (names.len(), names.last().cloned()?);
    let shared = names.into_iter().filter(|name| catalog.service(name).is_some() || others(name));
    Some(ImportPage { count, last, shared: shared.collect(), down })
}

/// Checks documents and revocations for unknown names.
async fn check_names(state: &GatewayState) -> CheckResult {
    let state = state.clone();
    // This scans every document.
    let scanned = tokio::task::spawn_blocking(move || {
        let documents = NameChecker::new(&state).check_stored_documents().into_iter();
        let documents = documents.map(|(kind, name, warning)| {
            (format!("{} {name}, {}", kind.to_lowercase(), warning.path), warning.message)
        });
        let revoked = NameChecker::new(&state).check_stored_revocations().into_iter();
        documents
            .chain(revoked.map(|warning| ("revocation".to_owned(), warning.message)))
            .collect::<Vec<_>>()
    });
    unknown_names::check(&scanned.await.unwrap_or_default())
}

/// Checks for linked clusters that exceed the import limit.
fn check_import_limits(state: &GatewayState) -> Vec<CheckResult> {
    let catalog = state.catalog();
    let check = |link: &LinkRecord| {
        state.with_peer(link.peer.id, |peer| {
            let (taken, most) =
                (peer.imports.retained(None).count(), peer.imports.rules().max_imports);
            let over = peer.imports.is_over_cap();
            over.then(|| imports::over_limit(&link.peer.name, taken, most, peer.refused.over_cap))
        })?
    };
    catalog.links().filter_map(check).collect()
}

/// Returns the path status between this gateway and each gateway of `cluster`.
fn pair_statuses(state: &GatewayState, cluster: ClusterId) -> Vec<PairConnectivity> {
    let pairs =
        state.with_peer(cluster, |peer| peer.health.pairs(Instant::now())).unwrap_or_default();
    pairs.into_iter().filter_map(|(_, pair)| pair.verdict).collect()
}

fn check_lost_sidecars(state: &GatewayState, now: Instant) -> CheckResult {
    let (catalog, soft) = (state.catalog(), state.soft());
    let lost = soft.lost.recent(now).map(|lost| lost_sidecars::LostSidecarInfo {
        workload: lost.workload,
        identity: lost.identity.clone(),
        ago: now.saturating_duration_since(lost.at),
        services: catalog
            .services_of(&lost.identity)
            .map(|service| (service.name.clone(), soft.presence.counts(&service.name).0))
            .collect(),
    });
    lost_sidecars::check(&lost.collect::<Vec<_>>())
}

fn check_releases(state: &GatewayState) -> CheckResult {
    let mut workloads: BTreeMap<String, usize> = BTreeMap::new();
    let mut peers = Vec::new();
    let catalog = state.catalog();
    let soft = state.soft();
    for view in soft.presence.workloads() {
        match workloads.get_mut(&view.row.release) {
            Some(count) => *count += 1,
            None => drop(workloads.insert(view.row.release.clone(), 1)),
        }
    }
    for link in catalog.links() {
        let release = soft.peers.get(&link.peer.id).and_then(|peer| peer.release.clone());
        peers.extend(release.map(|release| (link.peer.name.to_string(), release)));
    }
    drop(soft);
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
        let Json(checks) = run(State(state.clone())).await;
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
            assert_eq!(found[name].state, "ok", "{:?}", found[name]);
        }
        assert_eq!(found["registry voters"].state, "warning", "{:?}", found["registry voters"]);
        assert!(found.values().all(|check| check.state == "ok" || check.fix.is_some()));
        gateway.stop().await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_killed_sidecar_is_named_and_a_deregistered_one_is_not() {
        let gateway = Fixture::start().await;
        let state = &gateway.state;
        let identity = "spiffe://iad.mesh/ns/shop/sa/payments";
        let killed =
            state.track_attachment(&identity.parse().unwrap(), WorkloadId(7), None).unwrap();
        let ended =
            state.track_attachment(&identity.parse().unwrap(), WorkloadId(8), None).unwrap();
        state.attach(row(7, identity)).unwrap();
        state.attach(row(8, identity)).unwrap();
        state.deregister(WorkloadId(8));
        drop(ended);
        let deadline = Instant::now() + SOON;
        while state.is_alive(WorkloadId(7))
            || state.soft().lost.recent(Instant::now()).next().is_none()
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
