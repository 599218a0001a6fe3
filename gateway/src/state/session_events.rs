//! Applies events from sidecar and link sessions to the gateway state.

use super::connection_limits::{ConnectionCounts, check_workload};
use super::{ConnectionLimitError, GatewayState, LinkedCluster, SoftState, StateChange};
use causeway_federation::{ImportChange, RefusedOffer};
use causeway_identity::{PeerTrust, VerifyError};
use causeway_model::{ClusterId, Health, ServiceHandle, ServiceName, SpiffeId, WorkloadId};
use causeway_presence::{RowError, WorkloadRow};
use causeway_wire::link::{UseServices, WatchPeerInstances};
use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

const LOG_TARGET: &str = "causeway_gateway::hub::feed";

/// Maximum number of refused offers kept per linked cluster, for display.
const MAX_REFUSED: usize = 20;

impl GatewayState {
    /// Records a new or changed registration.
    pub(crate) fn attach(&self, row: WorkloadRow) -> Result<(), RowError> {
        self.soft().presence.handle_attach(Instant::now(), row)?;
        self.presence_work.notify_one();
        Ok(())
    }

    /// Counts a control connection of `workload` until the guard is dropped.
    pub(crate) fn track_attachment(
        &self,
        identity: &SpiffeId,
        workload: WorkloadId,
        peer_trust: Option<PeerTrust>,
    ) -> Result<AttachmentGuard, ConnectionLimitError> {
        let mut soft = self.soft();
        let open = soft.attached.get(&workload).copied().unwrap_or(0);
        check_workload(identity, workload, open)?;
        soft.attached.insert(workload, open + 1);
        soft.trust_reports.open(workload);
        soft.lost.open(workload, identity);
        Ok(AttachmentGuard { state: self.clone(), workload, peer_trust })
    }

    /// Counts a control connection of `identity` until the guard is dropped.
    pub(crate) fn open_session(
        &self,
        identity: SpiffeId,
    ) -> Result<SessionGuard, ConnectionLimitError> {
        let mut soft = self.soft();
        soft.connections.open(&identity)?;
        self.update_connection_gauges(&soft.connections);
        Ok(SessionGuard { state: self.clone(), identity })
    }

    /// Counts a connection without a certificate, on any protocol, until the guard is dropped.
    pub(crate) fn open_anonymous(&self) -> Result<AnonymousGuard, ConnectionLimitError> {
        let mut soft = self.soft();
        soft.connections.open_anonymous()?;
        self.update_connection_gauges(&soft.connections);
        Ok(AnonymousGuard { state: self.clone() })
    }

    fn update_connection_gauges(&self, sessions: &ConnectionCounts) {
        let count = |open| i64::try_from(open).unwrap_or(i64::MAX);
        self.metrics.control.set(count(sessions.len()));
        self.metrics.anonymous.set(count(sessions.anonymous()));
    }

    /// Records activity on the control connection of `workload`.
    pub(crate) fn mark_seen(&self, workload: WorkloadId) {
        self.soft().presence.handle_seen(Instant::now(), workload);
    }

    /// Deregisters a workload that is shutting down.
    pub(crate) fn deregister(&self, workload: WorkloadId) {
        self.soft().deregister(Instant::now(), workload);
        self.forwarder.remove_workload(workload);
        self.presence_work.notify_one();
    }

    /// Records that `workload` was issued an SVID for `key`.
    pub(crate) fn record_renewal(&self, workload: WorkloadId, key: [u8; 32]) {
        self.soft().presence.handle_renewed(Instant::now(), workload, key);
        self.presence_work.notify_one();
    }

    /// Records the health that `workload` reported for a service.
    pub(crate) fn set_health(
        &self,
        workload: WorkloadId,
        service: &ServiceName,
        set_health: Health,
    ) {
        self.soft().presence.handle_health(Instant::now(), workload, service, set_health);
        self.presence_work.notify_one();
    }

    /// Records the remote services that `workload` uses and the remote instances it is connected
    /// to.
    pub(crate) fn set_demand(
        &self,
        workload: WorkloadId,
        uses: Vec<(ClusterId, ServiceHandle)>,
        instances: Vec<(ClusterId, WorkloadId)>,
    ) {
        let mut soft = self.soft();
        let _ = soft.uses.set(workload, uses);
        let _ = soft.instances.set(workload, instances);
        let mut changed = soft.uses.take_changed();
        changed.extend(soft.instances.take_changed());
        drop(soft);
        self.notify_demand(changed);
    }

    /// The services and instances that this gateway's sidecars need from `cluster`.
    pub(crate) fn demand(&self, cluster: ClusterId) -> (UseServices, WatchPeerInstances) {
        let soft = self.soft();
        (soft.uses.wanted(cluster), soft.instances.wanted(cluster))
    }

    /// Whether a workload of this cluster is alive or may still reattach.
    pub(crate) fn is_alive(&self, workload: WorkloadId) -> bool {
        self.soft().presence.is_alive(workload)
    }

    /// Handles a linked cluster's report that one of its instances is gone.
    pub(crate) fn handle_peer_instance_gone(&self, cluster: ClusterId, instance: WorkloadId) {
        let watchers = self.soft().instances.handle_gone(cluster, instance);
        if !watchers.is_empty() {
            self.notify(StateChange::PeerWorkloadGone(cluster, instance));
        }
    }

    /// Returns the services of `cluster` that this gateway's sidecars use, and drops the cached
    /// endpoints of the rest.
    pub(crate) fn refresh_used_services(&self, cluster: ClusterId) -> UseServices {
        let soft = &mut *self.soft();
        let uses = soft.uses.wanted(cluster);
        if let Some(peer) = soft.peers.get_mut(&cluster) {
            peer.endpoints.set_used(uses.handles.iter().copied().collect());
        }
        uses
    }

    /// Updates the state of a linked cluster and notifies sessions of the affected services. `None`
    /// if it is not linked.
    pub(crate) fn with_peer_mut<T>(
        &self,
        cluster: ClusterId,
        change: impl FnOnce(&mut LinkedCluster) -> (T, ImportChange),
    ) -> Option<T> {
        let mut soft = self.soft();
        let peer = soft.peers.get_mut(&cluster)?;
        let (result, changed) = change(peer);
        let services = peer.apply_import_change(changed);
        drop(soft);
        self.notify_services(services);
        Some(result)
    }
}

impl SoftState {
    /// Removes `workload` without recording it as lost.
    pub(super) fn deregister(&mut self, now: Instant, workload: WorkloadId) {
        self.lost.deregister(workload);
        self.presence.handle_deregister(now, workload);
    }
}

/// Refused offers of a linked cluster.
#[derive(Debug, Default)]
pub(crate) struct RefusedOffers {
    /// The most recent [`MAX_REFUSED`], oldest first.
    pub(crate) newest: VecDeque<RefusedOffer>,
    /// Total number refused.
    pub(crate) count: u64,
    /// Number dropped by the import limit.
    pub(crate) over_cap: u64,
}

impl LinkedCluster {
    /// Takes a permit to write the cluster's facts to the registry, or returns when one is
    /// available.
    pub(crate) fn try_acquire_facts_write(&mut self, now: Instant) -> Result<(), Instant> {
        self.facts_limit.try_take(now)
    }

    /// Records refused offers and returns the services whose offers changed: all of them if the
    /// link became stale or recovered.
    pub(crate) fn apply_import_change(&mut self, change: ImportChange) -> BTreeSet<ServiceName> {
        let refused = &mut self.refused;
        refused.count += change.refused_count;
        refused.over_cap += change.over_cap;
        for offer in change.refused {
            let known = refused.newest.iter().any(|old| *old == offer);
            if !known {
                tracing::warn!(
                    target: LOG_TARGET,
                    cluster = %self.imports.peer().name, service = %offer.name,
                    reason = offer.fault.reason(),
                    "refused an offer from a linked cluster: {}", offer.fault
                );
                refused.newest.push_back(offer);
            }
            if refused.newest.len() > MAX_REFUSED {
                refused.newest.pop_front();
            }
        }
        let mut services = change.changed;
        if change.staleness.is_some() {
            services.extend(self.imports.retained(None).map(|import| import.name()));
        }
        services
    }
}

/// Counts a control connection until dropped.
pub(crate) struct SessionGuard {
    state: GatewayState,
    identity: SpiffeId,
}

impl Drop for SessionGuard {
    fn drop(&mut self) {
        let mut soft = self.state.soft();
        soft.connections.close(&self.identity);
        self.state.update_connection_gauges(&soft.connections);
    }
}

/// Counts a connection without a certificate until dropped.
pub(crate) struct AnonymousGuard {
    state: GatewayState,
}

impl Drop for AnonymousGuard {
    fn drop(&mut self) {
        let mut soft = self.state.soft();
        soft.connections.close_anonymous();
        self.state.update_connection_gauges(&soft.connections);
    }
}

/// Counts a control connection of an attached sidecar until dropped.
pub(crate) struct AttachmentGuard {
    state: GatewayState,
    workload: WorkloadId,
    /// Trust status of the sidecar's newest known SVID.
    peer_trust: Option<PeerTrust>,
}

impl AttachmentGuard {
    /// Records a newly issued SVID.
    pub(crate) fn record_renewal(&mut self, peer_trust: PeerTrust) {
        self.peer_trust = Some(peer_trust);
    }

    /// Whether the sidecar's newest SVID is revoked, so that it cannot reconnect.
    fn is_revoked(&self) -> bool {
        let judge = |peer_trust: &PeerTrust| self.state.node.bundles().check_trust(peer_trust);
        let revoked = |error| {
            matches!(error, VerifyError::Revoked { .. } | VerifyError::SignerRevoked { .. })
        };
        self.peer_trust.as_ref().and_then(|peer_trust| judge(peer_trust).err()).is_some_and(revoked)
    }
}

impl Drop for AttachmentGuard {
    fn drop(&mut self) {
        let (now, revoked) = (Instant::now(), self.is_revoked());
        let mut soft = self.state.soft();
        let Some(count) = soft.attached.get_mut(&self.workload) else { return };
        *count -= 1;
        if *count > 0 {
            return;
        }
        soft.attached.remove(&self.workload);
        soft.trust_reports.close(self.workload);
        soft.exposed.forget(self.workload);
        if revoked {
            soft.deregister(now, self.workload);
        } else {
            soft.lost.close(now, self.workload);
            soft.presence.handle_detach(now, self.workload);
        }
        soft.uses.remove(self.workload);
        soft.instances.remove(self.workload);
        let mut changed = soft.uses.take_changed();
        changed.extend(soft.instances.take_changed());
        drop(soft);
        if revoked {
            self.state.forwarder.remove_workload(self.workload);
        }
        self.state.presence_work.notify_one();
        self.state.notify_demand(changed);
    }
}
