//! Reports the objects that the platform's controller has rejected.

use super::findings::{CheckFindings, cluster_wide};
use super::{MAX_LISTED, Reason};
use crate::scope::NamespaceScope;
use causeway_api::LocationKind;
use causeway_api::check::warning;
use causeway_api::text::pluralize;
use causeway_gateway_state::GatewayState;

pub(crate) fn check(state: &GatewayState, scope: &NamespaceScope, found: &mut CheckFindings) {
    let mut rejected = state.platform.read().rejected.clone();
    rejected.retain(|namespace, _| scope.contains(namespace));
    if rejected.is_empty() {
        return;
    }
    let total: usize = rejected.values().map(|objects| objects.count as usize).sum();
    let seen =
        format!("{} in {}", pluralize(total, "object"), pluralize(rejected.len(), "namespace"));
    let each = (MAX_LISTED / rejected.len()).max(1);
    let examples = rejected.iter().flat_map(|(namespace, objects)| {
        let place = if namespace.is_empty() { "the cluster" } else { namespace };
        objects.examples.iter().take(each).map(move |example| format!("in {place}, {example}"))
    });
    let why = examples.take(MAX_LISTED).collect::<Vec<_>>().join("; ");
    let fix = "correct or delete them; `kubectl get events --field-selector reason=Rejected` in \
        their namespace and their status have the errors";
    let cluster = cluster_wide(&state.replica, LocationKind::Cluster);
    found.add(Reason::RejectedObject, &cluster, warning("rejected objects", seen, why, fix));
}
