//! Finds callers in other clusters that a change here has cut off. Their calls fail in their own
//! cluster, so this one only sees them disappear.

use crate::health_checks::Reason;
use crate::health_checks::findings::{cause, location};
use crate::traffic::{ClusterDirectory, caller_name};
use causeway_api::diagnosis::DiagnosedCause;
use causeway_api::text::join_limited;
use causeway_api::{DocumentChange, LocationKind};
use causeway_catalog::Catalog;
use causeway_gateway_state::GatewayState;
use causeway_model::{ClusterId, ServiceName};
use causeway_stats::EdgeKey;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// For how many seconds after its change this is reported.
const REPORTED_SECS: u32 = 300;
/// The callers are those of this many seconds before that.
const EARLIER_SECS: u32 = 60;
/// A caller has stopped after this many seconds without a call.
const SILENT_SECS: u32 = 4;

/// `now` is in Unix seconds.
pub(super) fn causes(state: &GatewayState, now: u64) -> Vec<DiagnosedCause> {
    let recent = state.history.since(now.saturating_sub(REPORTED_SECS.into()));
    let mut withdrawals = BTreeMap::<ServiceName, DocumentChange>::new();
    for change in recent.filter(may_withdraw) {
        if let Ok(service) = change.name.parse() {
            withdrawals.entry(service).or_insert(change);
        }
    }
    if withdrawals.is_empty() {
        return Vec::new();
    }
    let catalog = state.replica.catalog();
    let own = state.replica.node.cluster();
    let is_cut_off = |key: &EdgeKey| {
        let change = withdrawals.get(&key.service).filter(|_| key.caller_cluster != own.id);
        change
            .is_some_and(|change| is_withdrawn(&catalog, change, &key.service, key.caller_cluster))
    };
    let callers = |seconds| {
        let span = state.telemetry.store().span(seconds, state.telemetry.now());
        let edges = state.telemetry.edges_in(&span, is_cut_off).edges;
        BTreeSet::from_iter(edges.into_iter().map(|(key, ..)| key))
    };
    let clusters = ClusterDirectory::new(&state.replica);
    let mut stopped = BTreeMap::<ServiceName, Vec<String>>::new();
    for key in &callers(REPORTED_SECS + EARLIER_SECS) - &callers(SILENT_SECS) {
        let caller =
            format!("{} in {}", caller_name(&key.caller), clusters.name(key.caller_cluster));
        stopped.entry(key.service).or_default().push(caller);
    }
    let to_cause = |(service, affected): (ServiceName, Vec<String>)| {
        let at = location(LocationKind::Service, &service, own.name.as_str());
        let detail = format!("no more calls arrive from {}", join_limited(&affected, 3, ", "));
        let remedy = "nothing, if that is intended; `causeway diagnose` in the callers' cluster \
            shows whether their calls fail";
        let since = withdrawals.get(&service).map(|change| change.at);
        DiagnosedCause { since, affected, ..cause(Reason::StoppedCalls, at, detail, remedy) }
    };
    stopped.into_iter().map(to_cause).collect()
}

fn ports(spec: Option<&Value>) -> &[Value] {
    spec.and_then(|spec| spec["ports"].as_array()).map_or(&[], Vec::as_slice)
}

fn may_withdraw(change: &DocumentChange) -> bool {
    let after = ports(change.after.as_ref());
    match change.kind.as_str() {
        "Export" => change.before.is_some(),
        "Service" => ports(change.before.as_ref()).iter().any(|port| !after.contains(port)),
        _ => false,
    }
}

/// Whether `change` still keeps `cluster` from a port of `service`.
fn is_withdrawn(
    catalog: &Catalog,
    change: &DocumentChange,
    service: &ServiceName,
    cluster: ClusterId,
) -> bool {
    let Some(link) = catalog.link_by_id(cluster) else { return false };
    let is_exported =
        catalog.export_of(service).is_some_and(|export| catalog.is_exported_over(export, link));
    let declared = catalog.service(service).into_iter().flat_map(|known| known.ports.iter());
    let declared: Vec<Value> = declared.map(|port| port.to_string().into()).collect();
    !is_exported || ports(change.before.as_ref()).iter().any(|port| !declared.contains(port))
}
