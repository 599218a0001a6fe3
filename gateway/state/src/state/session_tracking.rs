//! Tracks open sessions, and what their sidecars need from linked clusters.

use super::connection_limits::{ConnectionCounts, check_workload};
use super::{ConnectionLimitError, GatewayState, LinkedCluster, SoftState, StateChange};
use causeway_identity::{PeerTrust, VerifyError};
use causeway_model::{ClusterId, ServiceHandle, SpiffeId, WorkloadId};
use causeway_wire::link::{UseServices, WatchPeerInstances};
use std::time::Instant;

impl GatewayState {
    /// Counts a control connection of `workload` until the guard is dropped.
    pub fn track_attachment(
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
    pub fn open_session(&self, identity: SpiffeId) -> Result<SessionGuard, ConnectionLimitError> {
        let mut soft = self.soft();
        soft.connections.open(&identity)?;
        self.update_connection_gauges(&soft.connections);
        Ok(SessionGuard { state: self.clone(), identity })
    }

    /// Counts a connection without a certificate, on any protocol, until the guard is dropped.
    pub fn open_anonymous(&self) -> Result<AnonymousGuard, ConnectionLimitError> {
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
    pub fn mark_seen(&self, workload: WorkloadId) {
        self.soft().presence.handle_seen(Instant::now(), workload);
    }

    /// Records that `workload` was issued an SVID for `key`.
    pub fn record_renewal(&self, workload: WorkloadId, key: [u8; 32]) {
        self.soft().presence.handle_renewed(Instant::now(), workload, key);
        self.presence_work.notify_one();
    }

    /// Records the remote services that `workload` uses and the remote instances it is connected
    /// to.
    pub fn set_demand(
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

    /// The instances of `cluster` that this gateway's sidecars are connected to.
    pub fn watched_instances(&self, cluster: ClusterId) -> WatchPeerInstances {
        self.soft().instances.wanted(cluster)
    }

    /// Whether a workload of this cluster is alive or may still reattach.
    pub fn is_alive(&self, workload: WorkloadId) -> bool {
        self.soft().presence.is_alive(workload)
    }

    /// Handles a linked cluster's report that one of its instances is gone.
    pub fn handle_peer_instance_gone(&self, cluster: ClusterId, instance: WorkloadId) {
        let watchers = self.soft().instances.handle_gone(cluster, instance);
        if !watchers.is_empty() {
            self.notify(StateChange::PeerWorkloadGone(cluster, instance));
        }
    }

    /// Returns the services of `cluster` that this gateway's sidecars use, and drops the cached
    /// endpoints of the rest.
    pub fn refresh_used_services(&self, cluster: ClusterId) -> UseServices {
        let soft = &mut *self.soft();
        let uses = soft.uses.wanted(cluster);
        if let Some(peer) = soft.peers.get_mut(&cluster) {
            peer.endpoints.set_used(uses.handles.iter().copied().collect());
        }
        uses
    }
}

impl SoftState {
    /// Removes `workload` without recording it as lost.
    pub(super) fn deregister(&mut self, now: Instant, workload: WorkloadId) {
        self.lost.deregister(workload);
        self.presence.handle_deregister(now, workload);
    }
}

impl LinkedCluster {
    /// Takes a permit to write the cluster's facts to the registry, or returns when one is
    /// available.
    pub fn try_acquire_facts_write(&mut self, now: Instant) -> Result<(), Instant> {
        self.facts_limit.try_take(now)
    }
}

/// Counts a control connection until dropped.
pub struct SessionGuard {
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
pub struct AnonymousGuard {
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
pub struct AttachmentGuard {
    state: GatewayState,
    workload: WorkloadId,
    /// Trust status of the sidecar's newest known SVID.
    peer_trust: Option<PeerTrust>,
}

impl AttachmentGuard {
    /// Records a newly issued SVID.
    pub fn record_renewal(&mut self, peer_trust: PeerTrust) {
        self.peer_trust = Some(peer_trust);
    }

    /// Whether the sidecar's newest SVID is revoked, so that it cannot reconnect.
    fn is_revoked(&self) -> bool {
        let check = |peer_trust: &PeerTrust| self.state.node.bundles().check_trust(peer_trust);
        let revoked = |error| {
            matches!(error, VerifyError::Revoked { .. } | VerifyError::SignerRevoked { .. })
        };
        self.peer_trust.as_ref().and_then(|peer_trust| check(peer_trust).err()).is_some_and(revoked)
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
