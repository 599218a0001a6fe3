//! Gathers the checks that read every import or document, and so may take long.

use super::findings::{CheckFindings, cluster_wide, local, location};
use super::{Reason, imports, service_health, unknown_names};
use crate::name_check::NameChecker;
use crate::traffic::ClusterDirectory;
use causeway_api::diagnosis::CauseLocation;
use causeway_api::{ApiWarning, LocationKind};
use causeway_gateway_state::{GatewayState, LinkTable};
use causeway_model::{ClusterId, ServiceName};
use std::collections::HashSet;

/// Maximum number of imports scanned for conflicts. More would take seconds.
const MAX_IMPORTS_SCANNED: usize = 100_000;
/// Imports scanned per hold of the state's locks.
const IMPORT_PAGE_SIZE: usize = 128;

pub(crate) async fn check(state: &GatewayState) -> CheckFindings {
    let work = |state: &GatewayState| {
        let mut found = check_imports(state);
        found.append(check_names(state));
        found
    };
    crate::traffic::compute(state, work).await
}

/// Checks imported services for offers excluded by conflicting definitions, and for endpoints that
/// are all unavailable.
fn check_imports(state: &GatewayState) -> CheckFindings {
    let catalog = state.replica.catalog();
    let mut seen = HashSet::new();
    let mut shared = HashSet::new();
    let mut scanned = 0;
    let mut all = 0;
    let mut down = service_health::DownServices::default();
    for peer in catalog.links().map(|link| &link.peer) {
        all += state.links.with_peer(peer.id, |peer| peer.imports.len()).unwrap_or_default();
        let mut after = None;
        while scanned < MAX_IMPORTS_SCANNED
            && let Some(page) = import_page(&state.links, peer.id, after.as_ref())
        {
            scanned += page.names.len();
            after = page.names.last().cloned();
            for (name, total) in page.down {
                let cluster = peer.name.to_string();
                down.add(|| service_health::DownImport { name, cluster, total });
            }
            let is_shared =
                |name: &ServiceName| catalog.service(name).is_some() || !seen.insert(name.clone());
            shared.extend(page.names.into_iter().filter(is_shared));
        }
    }
    let differences = compare_copies(state, &shared);
    let mut found = CheckFindings::default();
    found.checks.extend(imports::other_policies(&differences.other_policies));
    let definitions = imports::definitions(&differences.excluded, scanned, all);
    found.add(
        Reason::ServiceConflict,
        &cluster_wide(&state.replica, LocationKind::Cluster),
        definitions,
    );
    found.checks.push(service_health::imported(&down));
    found.gaps.extend(down.gap());
    if scanned >= MAX_IMPORTS_SCANNED && scanned < all {
        found.gaps.push(format!(
            "only {scanned} of {all} imports were checked for conflicts and unhealthy endpoints"
        ));
    }
    for one in down.each() {
        let Some(import) = one.first() else { continue };
        let at = location(LocationKind::Service, &import.name, &import.cluster);
        found.add_part(Reason::NoEndpoints, &at, service_health::imported(&one));
    }
    found
}

/// How the copies of services differ between clusters.
#[derive(Default)]
struct CopyDifferences {
    excluded: Vec<imports::ExcludedImport>,
    other_policies: Vec<String>,
}

/// Compares the offers of `shared`, the services that several clusters have.
fn compare_copies(state: &GatewayState, shared: &HashSet<ServiceName>) -> CopyDifferences {
    if shared.is_empty() {
        return CopyDifferences::default();
    }
    let mut other_policies = Vec::new();
    let names = ClusterDirectory::new(&state.replica);
    let mut conflicts = Vec::new();
    let select = |name: &ServiceName| shared.contains(name);
    state.services.scan(usize::MAX, &select, &mut |merged| {
        other_policies.extend(imports::copies_with_other_policies(&merged.view));
        conflicts.extend(merged.conflicts);
    });
    let excluded = conflicts.into_iter().map(|lost| imports::ExcludedImport {
        service: lost.service,
        cluster: names.name(lost.cluster),
        against: names.name(lost.against),
        why: lost.reason,
    });
    CopyDifferences { excluded: excluded.collect(), other_policies }
}

/// One page of a linked cluster's imports, in name order.
struct ImportPage {
    names: Vec<ServiceName>,
    /// Services that have endpoints but no healthy one, with their endpoint counts.
    down: Vec<(ServiceName, u32)>,
}

/// Returns the imports of `cluster` that follow `after`, or `None` at the end.
fn import_page(
    links: &LinkTable,
    cluster: ClusterId,
    after: Option<&ServiceName>,
) -> Option<ImportPage> {
    let linked = links.read();
    let peer = linked.get(&cluster)?;
    let offers: Vec<_> = peer.imports.after(after).take(IMPORT_PAGE_SIZE).collect();
    let names = offers.iter().map(|import| import.name()).collect();
    let down = offers.iter().filter(|import| import.healthy() == 0 && import.total() > 0);
    let down = down.map(|import| (import.name(), import.total())).collect();
    (!offers.is_empty()).then_some(ImportPage { names, down })
}

/// Checks documents and revocations for unknown names.
fn check_names(state: &GatewayState) -> CheckFindings {
    let mut found = CheckFindings::default();
    let mut unknown = Vec::new();
    for (kind, name, warning) in NameChecker::new(state).check_stored_documents() {
        let place = format!("{} {name}, {}", kind.to_lowercase(), warning.path);
        let fault = broken_reference(state, kind, &name, &warning);
        let entry = (place, warning.message);
        if let Some((reason, at)) = fault {
            found.add_part(reason, &at, unknown_names::check(std::slice::from_ref(&entry)));
        }
        unknown.push(entry);
    }
    let revoked = NameChecker::new(state).check_stored_revocations().into_iter();
    unknown.extend(revoked.map(|warning| ("revocation".to_owned(), warning.message)));
    found.checks.push(unknown_names::check(&unknown));
    found
}

/// The cause that an unknown name in a document stands for, if it makes calls fail.
fn broken_reference(
    state: &GatewayState,
    kind: &str,
    document: &str,
    warning: &ApiWarning,
) -> Option<(Reason, CauseLocation)> {
    let path = warning.path.as_str();
    let is_backend =
        kind == "Route" && path.contains(".backendRefs[") && !path.contains(".filters");
    let is_export_target = kind == "Export" && path.starts_with("spec.to[");
    if is_export_target || (is_backend && path.ends_with(".cluster")) {
        return Some((
            Reason::UnlinkedCluster,
            location(LocationKind::Cluster, &warning.name, &warning.name),
        ));
    }
    let catalog = is_backend.then(|| state.replica.catalog())?;
    let parent = catalog.route(&document.parse().ok()?)?.route.parent_refs.first()?;
    let service = Some(parent.name.to_string());
    let at =
        CauseLocation { service, ..local(&state.replica, LocationKind::Service, &warning.name) };
    Some((Reason::RouteToUnknownService, at))
}
