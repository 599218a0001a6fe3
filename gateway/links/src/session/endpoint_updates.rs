//! Sends the endpoints of the services that a linked cluster uses.

use super::LinkedGateway;
use super::evacuations::EvacuationUpdates;
use super::outgoing::hash;
use causeway_catalog::Catalog;
use causeway_gateway_state::assessments::EvacuationAssessments;
use causeway_gateway_state::evacuation::adapt_for_older_peer;
use causeway_gateway_state::throttle::UpdateThrottle;
use causeway_gateway_state::{
    ClusterReplica, GatewayState, LinkTable, ServiceViews, policy_digest,
};
use causeway_model::{ClusterName, Epoch, Revision, ServiceHandle, ServiceName};
use causeway_wire::codec::to_vec;
use causeway_wire::link::{Endpoints, LinkMessage};
use causeway_wire::telemetry::links::LINK_FORMAT_5;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// Endpoint changes within this time are batched.
const ENDPOINTS_DELAY: Duration = Duration::from_millis(5);
/// How often to check whether a service has endpoints again after a restart.
pub(super) const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A service that the peer uses.
#[derive(Default)]
struct UsedService {
    /// The export revision, CID key epoch and policy revision when the endpoints were last read.
    version: EndpointsVersion,
    /// Hash of the endpoints last sent.
    sent_hash: Option<u64>,
}

type EndpointsVersion = (Option<Revision>, Option<Epoch>, Revision);

/// Pending endpoint lists of the services that the peer uses.
pub(super) struct EndpointUpdates<'h> {
    replica: &'h ClusterReplica,
    links: &'h LinkTable,
    services: &'h ServiceViews,
    peer: &'h LinkedGateway,
    used: BTreeMap<ServiceHandle, UsedService>,
    /// The services in use whose endpoints may have changed.
    changed: BTreeSet<ServiceHandle>,
    pub(super) throttle: UpdateThrottle,
    to_send: BTreeSet<ServiceHandle>,
    pub(super) evacuations: EvacuationUpdates,
    assessments: &'h EvacuationAssessments,
}

impl<'h> EndpointUpdates<'h> {
    pub(super) fn new(state: &'h GatewayState, peer: &'h LinkedGateway) -> Self {
        Self {
            replica: &state.replica,
            links: &state.links,
            services: &state.services,
            peer,
            used: BTreeMap::new(),
            changed: BTreeSet::new(),
            throttle: UpdateThrottle::new(ENDPOINTS_DELAY, ENDPOINTS_DELAY),
            to_send: BTreeSet::new(),
            evacuations: EvacuationUpdates::default(),
            assessments: &state.assessments,
        }
    }

    /// Reads everything again, after changes were missed.
    pub(super) fn resync(&mut self, now: Instant) {
        self.refresh_evacuations();
        self.changed.extend(self.used.keys());
        self.throttle.schedule(now);
    }

    /// Returns whether they have changed.
    fn refresh_evacuations(&mut self) -> bool {
        self.evacuations.refresh(self.replica, self.assessments, &self.peer.cluster.name)
    }

    /// Marks the endpoints of `name` as possibly changed, if the peer uses it.
    pub(super) fn service_changed(&mut self, now: Instant, name: &ServiceName) {
        let catalog = self.replica.catalog();
        let Some(export) =
            catalog.export_of(name).filter(|e| catalog.is_exported_to(e, &self.peer.cluster.name))
        else {
            return;
        };
        if self.used.contains_key(&export.handle) {
            self.changed.insert(export.handle);
            self.throttle.schedule(now);
        }
    }

    /// Marks the used services whose endpoints the catalog change may affect.
    pub(super) fn catalog_changed(&mut self, now: Instant) {
        let catalog = self.replica.catalog();
        let current = |handle| version(&catalog, handle, &self.peer.cluster.name);
        let changed = self.used.iter().filter(|(handle, used)| used.version != current(**handle));
        self.changed.extend(changed.map(|(handle, _)| handle));
        if self.refresh_evacuations() {
            self.changed.extend(self.used.keys());
        }
        if !self.changed.is_empty() {
            self.throttle.schedule(now);
        }
    }

    /// Replaces the set of services that the peer uses.
    pub(super) fn set_used_services(&mut self, handles: Vec<ServiceHandle>) {
        let handles: BTreeSet<ServiceHandle> = handles.into_iter().collect();
        self.used.retain(|handle, _| handles.contains(handle));
        for handle in handles {
            if let std::collections::btree_map::Entry::Vacant(entry) = self.used.entry(handle) {
                entry.insert(UsedService::default());
                self.to_send.insert(handle);
            }
        }
    }

    /// The next endpoint list that differs from what the peer has.
    pub(super) fn next(&mut self, now: Instant) -> Option<LinkMessage> {
        if let Some(evacuations) = self.evacuations.next() {
            return Some(evacuations.into());
        }
        if self.throttle.take(now) {
            self.to_send.append(&mut self.changed);
        }
        while let Some(handle) = self.to_send.pop_first() {
            let Some(used) = self.used.get_mut(&handle) else { continue };
            let catalog = self.replica.catalog();
            used.version = version(&catalog, handle, &self.peer.cluster.name);
            let mut endpoints = self.services.endpoints_for(&self.peer.cluster.name, handle);
            if !self.evacuations.are_supported()
                && let Some(export) = catalog.service_by_handle(handle)
            {
                let evacuated = self.services.evacuated(&catalog, &export.service);
                let key = handle.0 ^ u64::from(self.peer.cluster.id.get());
                adapt_for_older_peer(&mut endpoints, &evacuated, key);
            }
            if endpoints.is_empty()
                && used.sent_hash.is_none()
                && self.links.is_awaiting_sidecars(self.peer.cluster.id)
            {
                self.changed.insert(handle);
                self.throttle.schedule(now + STARTUP_POLL_INTERVAL);
                continue;
            }
            let policy_digest = match catalog.service_by_handle(handle) {
                Some(export)
                    if !endpoints.is_empty() && self.evacuations.protocol >= LINK_FORMAT_5 =>
                {
                    policy_digest(&catalog, &export.service)
                }
                _ => None,
            };
            let (has_silent, listing) = match catalog.service_by_handle(handle) {
                Some(export)
                    if self.evacuations.protocol >= LINK_FORMAT_5
                        && catalog.is_exported_to(export, &self.peer.cluster.name) =>
                {
                    (
                        self.services.has_silent(&export.service),
                        self.services.listing(&export.service),
                    )
                }
                _ => Default::default(),
            };
            // Endpoints that cannot be encoded cannot be sent.
            let bytes =
                to_vec(&(&endpoints, policy_digest, has_silent, &listing)).inspect_err(|error| {
                    tracing::debug!(?handle, %error, "cannot send endpoints");
                });
            let Ok(bytes) = bytes else { continue };
            let hash = hash(&bytes);
            if used.sent_hash.replace(hash) != Some(hash) {
                tracing::debug!(?handle, endpoints = endpoints.len(), "sending endpoints");
                return Some(
                    Endpoints { handle, endpoints, policy_digest, has_silent, listing }.into(),
                );
            }
        }
        None
    }
}

fn version(catalog: &Catalog, handle: ServiceHandle, peer: &ClusterName) -> EndpointsVersion {
    let export = catalog.service_by_handle(handle).filter(|one| catalog.is_exported_to(one, peer));
    let key = catalog.cluster().and_then(|cluster| cluster.newest_cid_key());
    (export.map(|export| export.changed), key.map(|(epoch, _)| epoch), catalog.access_revision())
}
