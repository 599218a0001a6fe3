//! What sessions hear: attached sidecars, and what linked clusters tell.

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

/// How many refused offers of a linked cluster are kept to be shown.
const MAX_REFUSED: usize = 20;

impl GatewayState {
    /// A sidecar registered, or changed what it registered.
    pub(crate) fn attach(&self, row: WorkloadRow) -> Result<(), RowError> {
        self.soft().presence.handle_attach(Instant::now(), row)?;
        self.presence_work.notify_one();
        Ok(())
    }

    /// A control connection of `workload` stands, made with an SVID of that standing; it is no longer counted when the guard is
    /// dropped.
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

    /// A control connection of `identity` begins; it is no longer counted when the guard is dropped.
    pub(crate) fn open_session(&self, identity: SpiffeId) -> Result<SessionGuard, ConnectionLimitError> {
        let mut soft = self.soft();
        soft.connections.open(&identity)?;
        self.update_connection_gauges(&soft.connections);
        Ok(SessionGuard { state: self.clone(), identity })
    }

    /// A connection without a certificate begins, over any protocol; it is no longer counted when the guard is dropped.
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

    /// Something came from `workload` on its control connection.
    pub(crate) fn mark_seen(&self, workload: WorkloadId) {
        self.soft().presence.handle_seen(Instant::now(), workload);
    }

    /// `workload` says that it stops.
    pub(crate) fn deregister(&self, workload: WorkloadId) {
        self.soft().deregister(Instant::now(), workload);
        self.forwarder.remove_workload(workload);
        self.presence_work.notify_one();
    }

    /// `workload` was issued an SVID for that key.
    pub(crate) fn record_renewal(&self, workload: WorkloadId, key: [u8; 32]) {
        self.soft().presence.handle_renewed(Instant::now(), workload, key);
        self.presence_work.notify_one();
    }

    /// `workload` reports the health of a service.
    pub(crate) fn set_health(&self, workload: WorkloadId, service: &ServiceName, set_health: Health) {
        self.soft().presence.handle_health(Instant::now(), workload, service, set_health);
        self.presence_work.notify_one();
    }

    /// The services of other clusters that `workload` uses, and the instances there that it is connected to.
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

    /// What this gateway's sidecars want of `cluster`.
    pub(crate) fn demand(&self, cluster: ClusterId) -> (UseServices, WatchPeerInstances) {
        let soft = self.soft();
        (soft.uses.wanted(cluster), soft.instances.wanted(cluster))
    }

    /// Whether a workload of this cluster lives, or may still be about to re-attach.
    pub(crate) fn is_alive(&self, workload: WorkloadId) -> bool {
        self.soft().presence.is_alive(workload)
    }

    /// A linked cluster says that an instance of it is gone.
    pub(crate) fn handle_peer_instance_gone(&self, cluster: ClusterId, instance: WorkloadId) {
        let watchers = self.soft().instances.handle_gone(cluster, instance);
        if !watchers.is_empty() {
            self.notify(StateChange::PeerWorkloadGone(cluster, instance));
        }
    }

    /// The services of `cluster` that this gateway's sidecars use. The endpoints of others are forgotten.
    pub(crate) fn refresh_used_services(&self, cluster: ClusterId) -> UseServices {
        let soft = &mut *self.soft();
        let uses = soft.uses.wanted(cluster);
        if let Some(peer) = soft.peers.get_mut(&cluster) {
            peer.endpoints.set_used(uses.handles.iter().copied().collect());
        }
        uses
    }

    /// Changes what is known of a linked cluster; nothing when it is not linked (any longer). The services that the
    /// change names are told.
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
    /// `workload` is gone, and nobody wonders why.
    pub(super) fn deregister(&mut self, now: Instant, workload: WorkloadId) {
        self.lost.deregister(workload);
        self.presence.handle_deregister(now, workload);
    }
}

/// Offers of a linked cluster that were not taken.
#[derive(Debug, Default)]
pub(crate) struct RefusedOffers {
    /// The newest, oldest first: at most [`MAX_REFUSED`].
    pub(crate) newest: VecDeque<RefusedOffer>,
    /// How many were refused.
    pub(crate) count: u64,
    /// How many the limit kept out.
    pub(crate) over_cap: u64,
}

impl LinkedCluster {
    /// Whether what the cluster says of itself may be proposed now, which then counts; else when it may.
    pub(crate) fn try_acquire_facts_write(&mut self, now: Instant) -> Result<(), Instant> {
        self.facts_limit.try_take(now)
    }

    /// Notes what was refused; returns the services whose offers changed: all of them when the peer fell silent, or speaks
    /// again.
    pub(crate) fn apply_import_change(&mut self, change: ImportChange) -> BTreeSet<ServiceName> {
        let refused = &mut self.refused;
        refused.count += change.refused_count;
        refused.over_cap += change.over_cap;
        for offer in change.refused {
            let known = refused.newest.iter().any(|old| *old == offer);
            if !known {
                tracing::warn!(
                    target: LOG_TARGET,
                    cluster = %self.imports.peer().name, service = %offer.name, reason = offer.fault.reason(),
                    "an offer of a linked cluster was refused: {}", offer.fault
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

/// A control connection, counted.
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

/// A connection without a certificate, counted.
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

/// A control connection of an attached sidecar, counted.
pub(crate) struct AttachmentGuard {
    state: GatewayState,
    workload: WorkloadId,
    /// Of the newest SVID that its sidecar is known to have.
    peer_trust: Option<PeerTrust>,
}

impl AttachmentGuard {
    /// Its sidecar was issued an SVID of that standing.
    pub(crate) fn record_renewal(&mut self, peer_trust: PeerTrust) {
        self.peer_trust = Some(peer_trust);
    }

    /// Whether the sidecar has no SVID that would bring it back.
    fn is_revoked(&self) -> bool {
        let judge = |peer_trust: &PeerTrust| self.state.node.bundles().check_trust(peer_trust);
        let revoked =
            |error| matches!(error, VerifyError::Revoked { .. } | VerifyError::SignerRevoked { .. });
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
