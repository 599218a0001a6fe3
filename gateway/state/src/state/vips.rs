//! Virtual address lookup and allocation.
//!
//! Known names are served from the local replica. Other requests are queued with one entry per
//! name, and one task proposes them in batches. Starting a large cluster therefore takes a few
//! commands rather than one per name.

use super::{ClusterReplica, LinkTable};
use crate::request_error::RequestError;
use causeway_catalog::{
    AllocateVips, Catalog, CommandOutcome, CommandRefusal, MAX_VIP_BATCH, MAX_VIPS,
};
use causeway_model::{GatewayFacts, ReasonCode, Revision, Vip, VipName};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Notify, mpsc};
use tokio_util::sync::CancellationToken;

/// Replicas from before this format would not allocate clusterset or member addresses.
const CLUSTERSET_FORMAT: u16 = 5;
/// Maximum number of pending requests from all sidecars.
const MAX_WAITING: usize = 8_192;
/// Shorter than the sidecar's 2 s timeout, so that it can report the cause of a failure.
const ALLOCATE_TIMEOUT: Duration = Duration::from_millis(1_500);
/// How long to wait for this replica to apply an allocation before the next batch. After that,
/// names may be proposed again, which is harmless.
const APPLY_TIMEOUT: Duration = Duration::from_millis(200);

/// The result of a queued request.
#[derive(Debug)]
pub struct VipOutcome {
    /// The request id.
    pub request: u32,
    /// The requested name.
    pub name: VipName,
    /// Its address, or why it has none.
    pub vip: Result<Vip, RequestError>,
}

/// A waiting request. The channel must have capacity for all of its pending requests.
#[derive(Debug)]
pub struct VipWaiter {
    /// The request id.
    pub request: u32,
    /// Where the result is sent.
    pub reply: mpsc::Sender<VipOutcome>,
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
    fn add(&self, name: VipName, waiter: VipWaiter) -> Result<(), RequestError> {
        let mut waiting = self.waiting.lock();
        if waiting.count >= MAX_WAITING {
            let message = format!(
                "{MAX_WAITING} virtual address requests are waiting for the registry: try again \
                 later"
            );
            return Err(RequestError::new(ReasonCode::Overloaded, message));
        }
        waiting.count += 1;
        waiting.by_name.entry(name).or_default().push(waiter);
        drop(waiting);
        self.work.notify_one();
        Ok(())
    }

    /// Takes all pending requests whose session is still open.
    fn take(&self) -> VipWaitersByName {
        let mut requests = std::mem::take(&mut *self.waiting.lock()).by_name;
        requests.retain(|_, waiters| {
            waiters.retain(|waiter| !waiter.reply.is_closed());
            !waiters.is_empty()
        });
        requests
    }
}

/// Sends the result to every waiter.
fn reply(name: &VipName, waiters: Vec<VipWaiter>, vip: &Result<Vip, RequestError>) {
    for VipWaiter { request, reply } in waiters {
        // The session may have ended.
        let _ = reply.try_send(VipOutcome { request, name: name.clone(), vip: vip.clone() });
    }
}

/// Looks up and allocates virtual addresses.
pub struct VipAllocator {
    replica: Arc<ClusterReplica>,
    links: Arc<LinkTable>,
    queue: VipQueue,
}

impl VipAllocator {
    pub(super) fn new(replica: Arc<ClusterReplica>, links: Arc<LinkTable>) -> Self {
        Self { queue: VipQueue::default(), replica, links }
    }

    /// The virtual address of `name`, or `None` if one must first be allocated with
    /// [`Self::allocate_vip`].
    pub fn vip(&self, name: &VipName) -> Result<Option<Vip>, RequestError> {
        let catalog = self.ready_catalog()?;
        match catalog.vip(name) {
            Some(vip) => Ok(Some(vip)),
            None if self.is_offered(&catalog, name) => Ok(None),
            None => Err(not_offered(name)),
        }
    }

    /// The name that has this virtual address.
    pub fn vip_name(&self, vip: Vip) -> Result<VipName, RequestError> {
        self.ready_catalog()?.vip_name(vip).ok_or_else(|| {
            let message =
                format!("no name has the virtual address {vip}: resolve the service name again");
            RequestError::new(ReasonCode::VipUnknown, message)
        })
    }

    /// Queues an allocation for `name`. The result goes to `waiter`.
    pub fn allocate_vip(&self, name: VipName, waiter: VipWaiter) -> Result<(), RequestError> {
        let is_older = |gateway: &&GatewayFacts| {
            self.replica.registry.lacks_format(gateway.node, CLUSTERSET_FORMAT)
        };
        if (name.is_clusterset() || name.is_member())
            && let Some(older) = self.replica.catalog().gateways().find(is_older)
        {
            let message = format!(
                "gateway {} cannot store the clusterset or member addresses of {}: upgrade it",
                older.node, name.service
            );
            return Err(RequestError::new(ReasonCode::MemberTooOld, message));
        }
        // Pods come and go, and must not use up the addresses of services.
        if name.is_member() && self.replica.catalog().vip_count() >= MAX_VIPS / 2 {
            return Err(CommandRefusal::VipExhausted { name }.into());
        }
        self.queue.add(name, waiter)
    }

    fn ready_catalog(&self) -> Result<Arc<Catalog>, RequestError> {
        let catalog = self.replica.catalog();
        if catalog.cluster().is_some() {
            return Ok(catalog);
        }
        Err(RequestError::not_ready(self.replica.node.id()))
    }

    /// Whether this or a linked cluster offers the service. A pinned name only matches its cluster.
    fn is_offered(&self, catalog: &Catalog, name: &VipName) -> bool {
        let meant = |cluster| name.pinned_cluster().is_none_or(|pinned| pinned == cluster);
        if meant(&self.replica.node.cluster().name) && catalog.service(&name.service).is_some() {
            return true;
        }
        let peers = self.links.read();
        catalog
            .links()
            .filter(|link| !link.paused && !link.peer_paused && meant(&link.peer.name))
            .any(|link| {
                let peer = peers.get(&link.peer.id);
                peer.is_some_and(|peer| peer.imports.by_name(&name.service).is_some())
            })
    }

    /// Proposes queued allocations until shutdown.
    pub(super) async fn run(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = self.queue.work.notified() => {}
                () = stop.cancelled() => return,
            }
            let mut requests = self.queue.take();
            let catalog = self.replica.catalog();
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
            if let Some(revision) = self.propose(requests).await {
                let _ = self.replica.registry.wait_applied(revision, APPLY_TIMEOUT).await;
            }
        }
    }

    /// Proposes all `requests` and replies to them. Returns the revision of the last change.
    async fn propose(&self, mut requests: VipWaitersByName) -> Option<Revision> {
        let by = format!("gateway {}", self.replica.node.id());
        let mut last_revision = None;
        while !requests.is_empty() {
            let names: Vec<VipName> = requests.keys().take(MAX_VIP_BATCH).cloned().collect();
            match self.allocate_now(&by, names.clone()).await {
                Ok((revision, vips)) => {
                    last_revision = Some(revision);
                    for (name, vip) in names.iter().zip(vips) {
                        let waiters = requests.remove(name).unwrap_or_default();
                        reply(name, waiters, &vip.map_err(RequestError::from));
                    }
                }
                // The remaining batches would fail for the same reason.
                Err(failed) => {
                    tracing::warn!(
                        names = requests.len(),
                        reason = failed.reason.as_str(),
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

    async fn allocate_now(
        &self,
        by: &str,
        names: Vec<VipName>,
    ) -> Result<VipAllocation, RequestError> {
        let count = names.len();
        let proposed = match tokio::time::timeout(
            ALLOCATE_TIMEOUT,
            self.replica.propose(by, AllocateVips { names }),
        )
        .await
        {
            Ok(proposed) => proposed?,
            Err(_) if self.replica.registry.status().leader.is_none() => {
                let message = "the registry has no leader: new virtual addresses cannot be \
                    allocated until a majority of its gateways is back; existing ones keep working";
                return Err(RequestError::new(ReasonCode::NoQuorum, message));
            }
            Err(_) => {
                let message = format!(
                    "the registry did not allocate a virtual address within {ALLOCATE_TIMEOUT:?}: \
                     try again"
                );
                return Err(RequestError::new(ReasonCode::Timeout, message));
            }
        };
        match proposed.outcome {
            CommandOutcome::Vips { vips } if vips.len() == count => Ok((proposed.revision, vips)),
            _ => Err(RequestError::new(
                ReasonCode::Internal,
                "unexpected response from the registry: try again",
            )),
        }
    }
}

fn not_offered(name: &VipName) -> RequestError {
    let service = &name.service;
    let message = match name.pinned_cluster() {
        Some(cluster) => format!(
            "cluster {cluster} does not offer service {service} to this cluster: link to it and \
             export the service there, or use {service} without a cluster"
        ),
        None => format!(
            "service {service} is unknown: neither this cluster nor a linked one has it; start a \
             sidecar that serves it, or export it from the cluster that does"
        ),
    };
    RequestError::new(ReasonCode::ServiceUnknown, message)
}

/// The revision, and one result per requested name.
type VipAllocation = (Revision, Vec<Result<Vip, CommandRefusal>>);

#[cfg(test)]
mod tests;
