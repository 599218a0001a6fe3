//! Assembles the components of the outbound proxy.

use super::candidates::CandidateSelector;
use super::dial::PeerConnector;
use super::endpoint_selection::EndpointPicker;
use super::http::{ExternalAuthorizer, RequestProxy};
use super::open_stream::StreamConnector;
use super::silent_endpoints::SilentEndpoints;
use super::unresponsive_cluster::ClusterFailover;
use super::{ConnectionProxy, FlowProxy, OutboundAdmission, PeerPool, Preconnector};
use crate::config::SidecarConfig;
use crate::load_balancing::LoadBalancers;
use crate::peer::{MeshMembership, SpareWindows};
use crate::routing::OutboundRouting;
use causeway_control::BalancingWatch;
use causeway_model::Defaults;
use causeway_runtime::Tasks;
use causeway_transport::OverlayEndpoint;
use std::sync::Arc;
use tokio::sync::watch;

/// What the outbound proxy needs from the rest of the sidecar.
pub(crate) struct OutboundBuilder {
    pub(crate) admission: OutboundAdmission,
    pub(crate) endpoint: OverlayEndpoint,
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) spare_windows: SpareWindows,
    pub(crate) routing: Arc<OutboundRouting>,
    pub(crate) balancing: BalancingWatch,
    pub(crate) gateway_alive: watch::Receiver<bool>,
    pub(crate) defaults: watch::Receiver<Defaults>,
    /// How many services may be kept connected.
    pub(crate) preconnects: usize,
    /// Between 0 and 1, for the balancers' jitter.
    pub(crate) random: f64,
}

/// The components that the rest of the sidecar calls.
pub(crate) struct OutboundComponents {
    pub(crate) connections: Arc<ConnectionProxy>,
    pub(crate) flows: Arc<FlowProxy>,
    pub(crate) preconnector: Arc<Preconnector>,
    pub(crate) pool: PeerPool,
    pub(crate) authorizer: Arc<ExternalAuthorizer>,
}

impl OutboundBuilder {
    pub(crate) fn build(self, config: &SidecarConfig, tasks: &Tasks) -> OutboundComponents {
        let pool = self.pool(config, tasks);
        let limits = &config.limits;
        let Self { admission, membership, routing, balancing, gateway_alive, .. } = self;
        let selector = CandidateSelector {
            instance: membership.instance,
            locality: membership.locality.clone(),
            subset_size: limits.endpoints_per_service as usize,
        };
        let failover = ClusterFailover::new(pool.clone(), selector.clone());
        let silent = SilentEndpoints::new(
            pool.clone(),
            selector.clone(),
            self.defaults,
            limits.max_connections,
        );
        let metrics = admission.metrics.clone();
        let timeout = limits.connect_timeout.get();
        let picker =
            Arc::new(EndpointPicker::new(pool.clone(), selector, balancing, metrics, timeout));
        let preconnector = Arc::new(Preconnector::new(
            Arc::clone(&picker),
            pool.clone(),
            gateway_alive,
            self.preconnects,
            limits.peer_idle_timeout.get(),
        ));
        let streams = Arc::new(StreamConnector::new(
            picker,
            failover,
            silent,
            pool.clone(),
            Arc::clone(&membership),
            admission.metrics.compression.clone(),
        ));
        let flows = Arc::new(FlowProxy::new(admission.clone(), Arc::clone(&streams)));
        let requests =
            RequestProxy::new(&admission, &streams, &routing, &config.balance, membership.instance);
        let authorizer = Arc::clone(&requests.authorizer);
        let connections = Arc::new(ConnectionProxy {
            admission,
            routing,
            streams,
            preconnector: Arc::clone(&preconnector),
            requests: Arc::new(requests),
        });
        OutboundComponents { connections, flows, preconnector, pool, authorizer }
    }

    fn pool(&self, config: &SidecarConfig, tasks: &Tasks) -> PeerPool {
        let connector = PeerConnector {
            endpoint: self.endpoint.clone(),
            membership: Arc::clone(&self.membership),
            metrics: self.admission.metrics.clone(),
            tasks: tasks.clone(),
            timeout: config.limits.connect_timeout.get(),
            keep_alive: config.transport.keep_alive,
            spare_windows: self.spare_windows.clone(),
            sessions: Default::default(),
            idle_timeout: config.limits.peer_idle_timeout.get(),
        };
        let balancers = LoadBalancers::new(
            config.balance.clone(),
            self.membership.cluster,
            self.admission.metrics.balance.clone(),
            self.gateway_alive.clone(),
            self.random,
        );
        PeerPool::new(connector, Arc::new(balancers))
    }
}
