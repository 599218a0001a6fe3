//! Finds TCP connections that may have reached another cluster's database of the same name.

use super::service_traffic::WINDOW_SECS;
use crate::health_checks::Reason;
use crate::health_checks::findings::{cause, location};
use crate::traffic::caller_name;
use causeway_api::LocationKind;
use causeway_api::diagnosis::DiagnosedCause;
use causeway_catalog::Catalog;
use causeway_gateway_state::ClusterReplica;
use causeway_gateway_state::telemetry::EdgeSums;
use causeway_model::{ClusterName, Defaults, ServiceName, VipName};
use std::collections::BTreeMap;

const REMEDY: &str = "if the two have different data, look for misplaced writes there, and set \
    defaults to 0.3; otherwise set `failover: true` in the Service document, or annotate the \
    Kubernetes Service with causeway.mesh/failover=true";

pub(super) fn find(replica: &ClusterReplica, sums: &EdgeSums) -> Vec<DiagnosedCause> {
    let catalog = replica.catalog();
    if catalog.defaults() >= Defaults::V0_3 {
        return Vec::new();
    }
    let own = replica.node.cluster();
    let mut causes = BTreeMap::new();
    for (edge, _, counts) in &sums.edges {
        if edge.caller_cluster == own.id
            && counts.requests == 0
            && counts.bytes_to_server > 0
            && let Some(link) = edge.cluster.and_then(|cluster| catalog.link_by_id(cluster))
            && is_implicit(&catalog, &edge.service, &link.peer.name)
        {
            let found = causes.entry(&edge.service).or_insert_with(|| {
                let detail = format!(
                    "in the last {WINDOW_SECS} s, callers sent data to the service of the same \
                     name in {}",
                    link.peer.name
                );
                let at = location(LocationKind::Service, &edge.service, own.name.as_str());
                cause(Reason::ImplicitFailover, at, detail, REMEDY.to_owned())
            });
            found.affected.push(format!("{} in {}", caller_name(&edge.caller), own.name));
        }
    }
    causes.into_values().collect()
}

/// Whether this cluster has the service, and nothing says that its calls belong in `other`.
fn is_implicit(catalog: &Catalog, name: &ServiceName, other: &ClusterName) -> bool {
    let rules = catalog.routes_of(name).flat_map(|(_, record)| record.route.rules.iter());
    let mut backends = rules.flat_map(|rule| rule.backend_refs.iter());
    catalog.service(name).is_some_and(|service| !service.is_placeholder() && !service.failover)
        && catalog.export_of(name).is_none()
        && !backends.any(|backend| backend.clusterset || backend.cluster.as_ref() == Some(other))
        && catalog.vip(&VipName { service: name.clone(), cluster: Some(other.clone()) }).is_none()
}
