//! Assembles the parts of the client, and handles the events that concern several of them.

use super::addresses::AddressCache;
use super::advice::LoggedAdvice;
use super::configuration::{Configuration, KeyedOverlay, Published};
use super::identity::Identity;
use super::instance_watches::InstanceWatches;
use super::report_queues::ReportQueues;
use super::session_table::SessionTable;
use super::storage::Storage;
use super::subscriptions::ServiceCache;
use super::vips::VipResolver;
use super::workload::LocalWorkload;
use crate::bootstrap::{Enroller, JoinedSidecar, RestoredState};
use crate::cluster_names::ClusterNames;
use crate::config::ControlConfig;
use crate::dry_runs::DryRunBuffer;
use crate::metrics::ClientMetrics;
use crate::state_dir::{SavedLookups, StateSnapshot};
use crate::store::{GatewayOrigin, IncarnationError, Succession};
use crate::trust_bundles::trusted_bundles;
use causeway_model::{ClusterFacts, NodeId, ServiceName};
use causeway_telemetry::{ObservingWorkload, TrafficSink};
use causeway_transport::Overlay;
use causeway_wire::control::{Attached, Keys};
use std::sync::Arc;
use std::time::Instant;

/// What the sidecar reports to gateways and to its operator.
pub(super) struct Reports {
    pub(super) dry_runs: DryRunBuffer,
    pub(super) traffic: TrafficSink,
    pub(super) queues: ReportQueues,
    pub(super) advice: LoggedAdvice,
}

/// The parts that the client's tasks share. Each has its own locks; the configuration's come first.
pub(super) struct ClientState {
    pub(super) cluster: ClusterFacts,
    pub(super) cluster_names: ClusterNames,
    pub(super) workload: LocalWorkload,
    pub(super) identity: Arc<Identity>,
    pub(super) config: Configuration,
    pub(super) services: Arc<ServiceCache>,
    pub(super) watches: Arc<InstanceWatches>,
    pub(super) vips: VipResolver,
    pub(super) addresses: AddressCache,
    pub(super) sessions: SessionTable,
    pub(super) reports: Reports,
    pub(super) storage: Arc<Storage>,
    pub(super) metrics: ClientMetrics,
    pub(super) overlay: Overlay,
}

impl ClientState {
    /// Creates the initial state and installs the keys in the overlay.
    pub(super) fn new(
        joined: JoinedSidecar,
        overlay: Overlay,
        ControlConfig { metrics, dry_runs, traffic, cluster_names, egress, .. }: ControlConfig,
    ) -> (Self, Enroller) {
        let published = Published::new(&joined.restored.store, egress);
        let workload = LocalWorkload::new(&joined, &published);
        let JoinedSidecar { svid, bundles, cluster, restored, state, enroller, .. } = joined;
        let RestoredState { store, lookups } = restored;
        cluster_names.insert(&cluster.trust_domain, &cluster.name);
        for (domain, name) in store.access.iter().flat_map(|(_, held)| &held.value().clusters) {
            cluster_names.insert(domain, name);
        }
        let storage = Arc::new(Storage::new(state, metrics.save_errors.clone()));
        let identity =
            Arc::new(Identity::new(svid, bundles, store.trust_revision(), storage.clone()));
        let services =
            Arc::new(ServiceCache::new(lookups.services, Instant::now(), metrics.clone()));
        let addresses =
            AddressCache::new(lookups.summary, published.placement.subscribe(), services.clone());
        let keyed =
            KeyedOverlay { overlay: overlay.clone(), cluster: cluster.id, workload: workload.id };
        let config = Configuration::new(store, published, keyed, identity.clone(), storage.clone());
        let reports = Reports {
            dry_runs,
            traffic,
            queues: ReportQueues::default(),
            advice: LoggedAdvice::default(),
        };
        let shared = Self {
            cluster,
            cluster_names,
            workload,
            identity,
            config,
            services,
            watches: Arc::new(InstanceWatches::new(metrics.clone())),
            vips: VipResolver::new(lookups.vips, metrics.vips.clone()),
            addresses,
            sessions: SessionTable::default(),
            reports,
            storage,
            metrics,
            overlay,
        };
        shared.describe_workload();
        (shared, enroller)
    }

    /// Tells the traffic sink which workload it observes.
    pub(super) fn describe_workload(&self) {
        let names = self.cluster_names.clone();
        self.reports.traffic.set_workload(ObservingWorkload {
            identity: self.identity.svid.current().id().clone(),
            locality: self.workload.locality(),
            description: self.reports.traffic.description(),
            cluster_name: Box::new(move |domain| names.get(domain)),
        });
    }

    /// Takes the incarnation, keys and gateways from the gateway that an isolated sidecar found.
    pub(super) fn on_reattached(
        &self,
        origin: &GatewayOrigin,
        attached: Attached,
    ) -> Result<(), IncarnationError> {
        let Attached { cid_keys, probe_key, gateways, .. } = attached;
        if self.config.attach(origin, &gateways, &self.workload.served())? != Succession::Same {
            // gateways only replace the services in use
            self.services.forget_idle();
            self.config.retain_routes(self.used_services());
        }
        let source = self.config.source(origin)?;
        let keys = self.config.update_keys(source, &Keys { cid_keys, probe_key });
        let gateways = self.config.update_gateways(source, gateways);
        if let Err(error) = keys.and(gateways) {
            tracing::debug!(gateway = %origin.node, %error, "dropped part of an attach response");
        }
        Ok(())
    }

    pub(super) fn on_session_opened(&self, node: NodeId, protocol: u16) {
        self.addresses.on_session_opened(node, protocol);
        self.check_placement_support();
    }

    /// Handles the end of the session with `node`. Its configuration stays in use.
    pub(super) fn on_session_closed(&self, node: NodeId, now: Instant) {
        self.sessions.remove(node);
        self.reports.queues.remove(node);
        self.config.on_session_closed(node, now);
        self.addresses.on_session_closed(node, now);
        self.check_placement_support();
        if self.services.remove_gateway(node) {
            self.services_changed();
        }
    }

    fn check_placement_support(&self) {
        if self.addresses.is_unsupported() {
            self.config.mark_placement_unsupported();
        }
    }

    /// Drops what only lost gateways have said, after its grace period.
    pub(super) fn expire(&self, now: Instant) {
        if self.config.expire(now) {
            self.describe_workload();
        }
        self.addresses.expire_answers(now);
        if self.services.expire(now) {
            self.services_changed();
        }
    }

    /// Counts a change of a service and schedules saving it.
    pub(super) fn services_changed(&self) {
        self.metrics.service_updates.inc();
        self.storage.save_later();
    }

    /// Tests whether a service is served or cached.
    pub(super) fn used_services(&self) -> impl Fn(&ServiceName) -> bool {
        let served = self.workload.served();
        move |service: &ServiceName| served.contains(service) || self.services.contains(service)
    }

    /// Returns the state to save, and drops what is no longer used.
    pub(super) fn snapshot(&self) -> StateSnapshot {
        let now = Instant::now();
        let lookups = SavedLookups {
            services: self.services.snapshot(now),
            vips: self.vips.entries(),
            summary: self.addresses.snapshot(now),
        };
        self.config.retain_routes(self.used_services());
        self.config.read(|store| {
            // read here, so that they match their revision
            let bundles = trusted_bundles(&self.identity.bundles);
            StateSnapshot::new(self.cluster.clone(), bundles, store, lookups)
        })
    }
}
