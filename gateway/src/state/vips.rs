//! Virtual address lookup and allocation.
//!
//! Known names are served from the local replica. Other requests are queued with one entry per
//! name, and one task proposes them in batches. Starting a large cluster therefore takes a few
//! commands rather than one per name.

use super::GatewayState;
use causeway_catalog::{AllocateVips, Catalog, CommandOutcome, MAX_VIP_BATCH, Refusal};
use causeway_model::{Revision, Vip, VipName};
use causeway_store::ProposeError;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::{Notify, mpsc};

const LOG_TARGET: &str = "causeway_gateway::hub::vips";

/// Maximum number of pending requests from all sidecars.
const MAX_WAITING: usize = 8_192;
/// Shorter than the sidecar's 2 s timeout, so that it can report the cause of a failure.
const ALLOCATE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long to wait for this replica to apply an allocation before the next batch. After that,
/// names may be proposed again, which is harmless.
const APPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// Why a virtual address request failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct VipRequestError {
    /// Stable reason code.
    pub(crate) reason: &'static str,
    /// Message for the operator.
    pub(crate) message: String,
}

impl VipRequestError {
    pub(crate) fn new(reason: &'static str, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }
}

impl From<&Refusal> for VipRequestError {
    fn from(refusal: &Refusal) -> Self {
        Self::new(refusal.reason(), refusal.to_string())
    }
}

impl From<&ProposeError> for VipRequestError {
    fn from(error: &ProposeError) -> Self {
        Self::new(error.reason(), error.to_string())
    }
}

/// The result of a queued request.
#[derive(Debug)]
pub(crate) struct VipOutcome {
    /// The request id.
    pub(crate) request: u32,
    /// The requested name.
    pub(crate) name: VipName,
    pub(crate) vip: Result<Vip, VipRequestError>,
}

/// A waiting request. The channel must have capacity for all of its pending requests.
#[derive(Debug)]
pub(crate) struct VipWaiter {
    pub(crate) request: u32,
    pub(crate) reply: mpsc::Sender<VipOutcome>,
}

/// Requests waiting for the registry.
#[derive(Debug, Default)]
pub(crate) struct VipQueue {
    waiting: Mutex<QueuedVipRequests>,
    work: Notify,
}

type VipWaitersByName = BTreeMap<VipName, Vec<VipWaiter>>;

#[derive(Debug, Default)]
struct QueuedVipRequests {
    by_name: VipWaitersByName,
    count: usize,
}

impl VipQueue {
    fn lock(&self) -> MutexGuard<'_, QueuedVipRequests> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, name: VipName, waiter: VipWaiter) -> Result<(), VipRequestError> {
        let mut waiting = self.lock();
        if waiting.count >= MAX_WAITING {
            let message = format!(
                "{MAX_WAITING} virtual address requests are waiting for the registry: try again \
                 later"
            );
            return Err(VipRequestError::new("overloaded", message));
        }
        waiting.count += 1;
        waiting.by_name.entry(name).or_default().push(waiter);
        drop(waiting);
        self.work.notify_one();
        Ok(())
    }

    /// Takes all pending requests whose session is still open.
    fn take(&self) -> VipWaitersByName {
        let mut requests = std::mem::take(&mut *self.lock()).by_name;
        requests.retain(|_, waiters| {
            waiters.retain(|waiter| !waiter.reply.is_closed());
            !waiters.is_empty()
        });
        requests
    }
}

/// Sends the result to every waiter.
fn reply(name: &VipName, waiters: Vec<VipWaiter>, vip: &Result<Vip, VipRequestError>) {
    for VipWaiter { request, reply } in waiters {
        // The session may have ended.
        let _ = reply.try_send(VipOutcome { request, name: name.clone(), vip: vip.clone() });
    }
}

impl GatewayState {
    /// The virtual address of `name`, or `None` if one must first be allocated with
    /// [`GatewayState::allocate_vip`].
    pub(crate) fn vip(&self, name: &VipName) -> Result<Option<Vip>, VipRequestError> {
        let catalog = self.ready_catalog()?;
        match catalog.vip(name) {
            Some(vip) => Ok(Some(vip)),
            None if self.is_offered(&catalog, name) => Ok(None),
            None => Err(not_offered(name)),
        }
    }

    /// The name that has this virtual address.
    pub(crate) fn vip_name(&self, vip: Vip) -> Result<VipName, VipRequestError> {
        self.ready_catalog()?.vip_name(vip).ok_or_else(|| {
            let message =
                format!("no name has the virtual address {vip}: resolve the service name again");
            VipRequestError::new("vip-unknown", message)
        })
    }

    /// Queues an allocation for `name`. The result goes to `waiter`.
    pub(crate) fn allocate_vip(
        &self,
        name: VipName,
        waiter: VipWaiter,
    ) -> Result<(), VipRequestError> {
        self.vips.add(name, waiter)
    }

    fn ready_catalog(&self) -> Result<std::sync::Arc<Catalog>, VipRequestError> {
        let catalog = self.catalog();
        if catalog.cluster().is_some() {
            return Ok(catalog);
        }
        let node = self.node.id();
        let message =
            format!("gateway {node} has not received the registry yet: try again in a moment");
        Err(VipRequestError::new("not-ready", message))
    }

    /// Whether this or a linked cluster offers the service. A pinned name only matches its cluster.
    fn is_offered(&self, catalog: &Catalog, name: &VipName) -> bool {
        let meant = |cluster| name.cluster.as_ref().is_none_or(|pinned| pinned == cluster);
        if meant(&self.node.cluster().name) && catalog.service(&name.service).is_some() {
            return true;
        }
        let soft = self.soft();
        catalog
            .links()
            .filter(|link| !link.paused && !link.peer_paused && meant(&link.peer.name))
            .any(|link| {
                let peer = soft.peers.get(&link.peer.id);
                peer.is_some_and(|peer| peer.imports.by_name(&name.service).is_some())
            })
    }
}

fn not_offered(name: &VipName) -> VipRequestError {
    let service = &name.service;
    let message = match &name.cluster {
        Some(cluster) => format!(
            "cluster {cluster} does not offer service {service} to this cluster: link to it and \
             export the service there, or use {service} without a cluster"
        ),
        None => format!(
            "service {service} is unknown: neither this cluster nor a linked one has it; start a \
             sidecar that serves it, or export it from the cluster that does"
        ),
    };
    VipRequestError::new("service-unknown", message)
}

/// Proposes queued allocations until shutdown.
pub(super) async fn run_allocator(state: GatewayState) {
    let stop = state.tasks.token();
    loop {
        tokio::select! {
            () = state.vips.work.notified() => {}
            () = stop.cancelled() => return,
        }
        let mut requests = state.vips.take();
        let catalog = state.catalog();
        requests = requests
            .into_iter()
            .filter_map(|(name, waiters)| match catalog.vip(&name) {
                Some(vip) => {
                    reply(&name, waiters, &Ok(vip));
                    None
                }
                None => Some((name, waiters)),
            })
            .collect();
        if let Some(revision) = propose(&state, requests).await {
            let _ = state.registry.wait_applied(revision, APPLY_TIMEOUT).await;
        }
    }
}

/// Proposes all `requests` and replies to them. Returns the revision of the last change.
async fn propose(state: &GatewayState, mut requests: VipWaitersByName) -> Option<Revision> {
    let by = format!("gateway {}", state.node.id());
    let mut last_revision = None;
    while !requests.is_empty() {
        let names: Vec<VipName> = requests.keys().take(MAX_VIP_BATCH).cloned().collect();
        match allocate_now(state, &by, names.clone()).await {
            Ok((revision, vips)) => {
                last_revision = Some(revision);
                for (name, vip) in names.iter().zip(vips) {
                    let waiters = requests.remove(name).unwrap_or_default();
                    reply(name, waiters, &vip.map_err(|refusal| VipRequestError::from(&refusal)));
                }
            }
            // The remaining batches would fail for the same reason.
            Err(failed) => {
                tracing::warn!(
                    target: LOG_TARGET,
                    names = requests.len(),
                    reason = failed.reason,
                    "virtual address allocation failed: {}",
                    failed.message
                );
                let failed = Err(failed);
                requests.into_iter().for_each(|(name, waiters)| reply(&name, waiters, &failed));
                return last_revision;
            }
        }
    }
    last_revision
}

/// The revision, and one result per requested name.
type VipAllocation = (Revision, Vec<Result<Vip, Refusal>>);

async fn allocate_now(
    state: &GatewayState,
    by: &str,
    names: Vec<VipName>,
) -> Result<VipAllocation, VipRequestError> {
    let count = names.len();
    let proposed = match tokio::time::timeout(
        ALLOCATE_TIMEOUT,
        state.propose(by, AllocateVips { names }),
    )
    .await
    {
        Ok(proposed) => proposed.map_err(|error| VipRequestError::from(&error))?,
        Err(_) if state.registry.status().leader.is_none() => {
            let message = "the registry has no leader: new virtual addresses cannot be allocated \
                until a majority of its gateways is back; existing ones keep working";
            return Err(VipRequestError::new("no-quorum", message));
        }
        Err(_) => {
            let message = format!(
                "the registry did not allocate a virtual address within {ALLOCATE_TIMEOUT:?}: try \
                 again"
            );
            return Err(VipRequestError::new("timeout", message));
        }
    };
    match proposed.outcome {
        CommandOutcome::Vips { vips } if vips.len() == count => Ok((proposed.revision, vips)),
        _ => Err(VipRequestError::new(
            "internal",
            "unexpected response from the registry: try again",
        )),
    }
}

#[cfg(test)]
mod tests;
