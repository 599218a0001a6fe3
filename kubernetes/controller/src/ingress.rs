//! Implements the Gateway API's `Gateway` with one Deployment of `causeway ingress` each.
//!
//! Every controller watches the objects (`cache`), computes the result (`plan`), and sends the
//! configuration to its gateway, which passes it on to the ingresses. Only the leader writes
//! Deployments and status (`writer`).

mod assignment;
mod authorities;
mod backend_tls;
mod backends;
mod ca_bundle;
mod cache;
mod condition_reason;
mod gateways;
mod listeners;
mod objects;
mod plan;
mod refusal;
mod route_index;
mod routes;
#[cfg(test)]
mod tests;
mod tls_policy;
mod workload;
mod writer;

pub use workload::IngressTemplate;
pub(crate) use writer::IngressWriter;

use crate::admin::{GatewayAdminApi, GatewayAdminError};
use crate::pods::DeclaredSnapshot;
use crate::quota::QuotaRules;
use crate::rejections::{RejectionLog, RejectionSource};
use cache::IngressObjects;
use causeway_api::ingresses::IngressesRequest;
use causeway_model::ReasonCode;
use futures_util::StreamExt;
use http::Method;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use plan::{IngressPlan, PendingWrites};
use route_index::RouteIndex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long changes are batched.
const DEBOUNCE: Duration = Duration::from_millis(1);
/// Maximum time between updates. A gateway that has restarted gets everything at the next one.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Keeps the gateway in this pod up to date, and publishes what the leader has to write.
pub(crate) async fn run(
    client: Client,
    admin: GatewayAdminApi,
    mut declared: watch::Receiver<DeclaredSnapshot>,
    quotas: QuotaRules,
    rejections: RejectionLog,
    writes: watch::Sender<Arc<PendingWrites>>,
) {
    let mut objects = IngressObjects::new();
    objects.quotas = quotas;
    let mut index = RouteIndex::default();
    let mut events = objects.watch(&client);
    let mut sent = None;
    let mut has_warned = false;
    let [mut next, mut earliest, mut heartbeat] = [Instant::now(); 3];
    loop {
        tokio::select! {
            Some(update) = events.next() => update(&mut objects),
            Ok(()) = declared.changed() => objects.declared = declared.borrow().clone(),
            () = sleep_until(next), if objects.is_complete() => {
                let began = Instant::now();
                let now = format!("{:.0}", Timestamp::now());
                let plan = IngressPlan::new(&mut objects, &mut index, &now);
                rejections.set(RejectionSource::Ingresses, plan.rejected);
                // planning takes at most a third of the time
                earliest = Instant::now() + 2 * began.elapsed();
                if began < heartbeat && sent.as_ref().is_some_and(|sent| is_sent(&index, sent)) {
                    writes.send_replace(Arc::new(plan.writes));
                    next = heartbeat;
                    continue;
                }
                heartbeat = began + HEARTBEAT_INTERVAL;
                next = heartbeat;
                let (method, request) = request(&mut index, objects.revision, sent.take());
                match admin.call::<serde_json::Value>(method, "/v1/ingresses", &request).await {
                    Ok(_) => {
                        sent = Some(index.ingresses.keys().cloned().collect());
                        has_warned = false;
                        writes.send_replace(Arc::new(plan.writes));
                    }
                    Err(error) => {
                        next = began + RETRY_DELAY;
                        warn_once(&error, &mut has_warned);
                    }
                }
                continue;
            }
        }
        next = next.min(earliest.max(Instant::now() + DEBOUNCE));
    }
}

fn warn_once(error: &GatewayAdminError, has_warned: &mut bool) {
    // That one is expected after a restart of the gateway.
    if error.reason() != ReasonCode::AssignmentsUnknown && !std::mem::replace(has_warned, true) {
        tracing::warn!(%error, "cannot send the ingress configuration to the gateway, retrying");
    }
}

/// Whether nothing has changed since the request with the ingresses in `sent`.
fn is_sent(index: &RouteIndex, sent: &BTreeSet<Arc<str>>) -> bool {
    index.ingresses.keys().eq(sent)
        && index.ingresses.values().all(|ingress| ingress.changes.is_empty())
}

/// Takes the changes, if the gateway has got the last request, with the ingresses in `sent`.
/// Otherwise the request has all entries.
fn request(
    index: &mut RouteIndex,
    revision: u64,
    sent: Option<BTreeSet<Arc<str>>>,
) -> (Method, IngressesRequest) {
    let method = if sent.is_some() { Method::PATCH } else { Method::PUT };
    let mut ingresses: BTreeMap<_, _> =
        sent.into_iter().flatten().map(|name| (name.to_string(), None)).collect();
    for (name, ingress) in &mut index.ingresses {
        let mut changes = std::mem::take(&mut ingress.changes);
        if method == Method::PUT {
            changes = ingress
                .entries
                .iter()
                .map(|(key, entry)| (key.clone(), Some(entry.clone())))
                .collect();
        }
        ingresses.insert(name.to_string(), Some(changes));
    }
    (method, IngressesRequest { revision, ingresses })
}
