//! Adapts the control plane client for the data path.

use super::closed_sockets::ClosedSocketUpdater;
use crate::config::{SidecarConfig, services};
use crate::egress::closed_exits;
use crate::inbound::SilenceHold;
use crate::names::ServiceWatch;
use crate::peer::{InstanceDiscovery, TrustMonitor, own_addresses};
use crate::served_services::{BindingSources, ServedPorts};
use causeway_control::{
    ControlClient, ControlStatus, PlacementStatus, RegistrationError, ServiceSubscription,
};
use causeway_model::{ClusterId, ServiceName, WorkloadId};
use causeway_policy::{AccessRules, InboundPolicy};
use causeway_runtime::{ReadyGuard, Tasks};
use causeway_wire::control::ServiceAccess;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Implements [`InstanceDiscovery`] with the control plane client.
pub(super) struct ControlDiscovery {
    control: ControlClient,
    pub(super) own_ips: Vec<IpAddr>,
    pub(super) closed_sockets: Option<ClosedSocketUpdater>,
    /// The services in which its configuration gives it a name.
    member_of: Vec<ServiceName>,
    placement: watch::Receiver<PlacementStatus>,
    /// Keeps the subscriptions alive.
    subscriptions: Mutex<BTreeMap<ServiceName, ServiceSubscription>>,
}

impl ControlDiscovery {
    pub(super) fn new(
        control: ControlClient,
        config: &SidecarConfig,
        closed_sockets: Option<ClosedSocketUpdater>,
    ) -> Self {
        Self {
            closed_sockets,
            own_ips: own_addresses(config.overlay, &[]).iter().map(SocketAddr::ip).collect(),
            member_of: config.member.iter().flat_map(|_| config.services().into_keys()).collect(),
            placement: control.addresses().placement(),
            control,
            subscriptions: Mutex::default(),
        }
    }

    /// The control connections.
    pub(super) fn control(&self) -> &ControlClient {
        &self.control
    }

    /// Subscribes to `service` for the life of the sidecar.
    pub(super) fn subscribe(&self, service: &ServiceName) -> ServiceWatch {
        let mut subscriptions = self.subscriptions.lock();
        let subscription =
            subscriptions.entry(service.clone()).or_insert_with(|| self.control.subscribe(service));
        subscription.receiver()
    }
}

impl InstanceDiscovery for ControlDiscovery {
    fn gone(&self, cluster: ClusterId, instance: WorkloadId) -> BoxFuture<'static, ()> {
        let watch = self.control.watch_instance(cluster, instance);
        Box::pin(async move { watch.gone().await })
    }

    fn member_of(&self, called: &ServiceName) -> Option<ServiceName> {
        let placement = self.placement.borrow();
        let services = match &*placement {
            PlacementStatus::Known(placement) => &placement.member_of,
            _ => &self.member_of,
        };
        services.iter().min_by_key(|service| *service != called).cloned()
    }
}

/// Drops `guard` once a gateway has accepted the registration. Fails if gateways refuse it, since
/// waiting would not help.
///
/// # Errors
/// The workload is not allowed to serve its services.
pub(super) async fn registration(
    mut state: watch::Receiver<ControlStatus>,
    guard: ReadyGuard,
    token: CancellationToken,
) -> Result<(), RegistrationError> {
    let mut guard = Some(guard);
    loop {
        let (registered, refused) = {
            let state = state.borrow_and_update();
            (state.registered, state.registration_error.clone())
        };
        if let Some(error) = refused {
            return Err(error);
        }
        if registered {
            drop(guard.take());
        }
        tokio::select! {
            () = token.cancelled() => return Ok(()),
            changed = state.changed() => if changed.is_err() { token.cancelled().await },
        }
    }
}

fn service_rules(entry: &ServiceAccess) -> (ServiceName, AccessRules) {
    let policies = entry.policies.iter().map(|(name, policy)| (name, policy));
    let clusters = Arc::new(entry.clusters.iter().cloned().collect());
    let rules = AccessRules::for_service(&entry.service, policies, clusters);
    (entry.service.clone(), rules.with_selections(entry.selections.clone()))
}

type RecompilePolicy = dyn Fn() + Send + Sync;

/// The inbound policy, recompiled when exports, access policies, served or assigned ports change.
/// The function does that at once, and makes open calls check it.
pub(super) fn policy(
    config: &SidecarConfig,
    control: &ControlClient,
    mut served: ServedPorts,
    tasks: &Tasks,
) -> (watch::Receiver<Arc<InboundPolicy>>, Arc<RecompilePolicy>) {
    let own = control.cluster().trust_domain;
    let mut exported = control.exported();
    let mut access = control.access();
    let mut assigned = control.assigned();
    let mut backends = control.backend_policies();
    let mut defaults = control.defaults();
    let mut egress = control.egress();
    let config = config.clone();
    let control = control.clone();
    let ports = served.clone();
    let compile = move || {
        let specs = Arc::clone(&ports.borrow());
        let assigned = control.assigned().borrow().clone();
        let history = Arc::clone(&control.assignment_history().borrow());
        let served = services(&specs);
        // read in the reverse of the order gateways send them, so a service that is restricted and
        // then exported never appears unrestricted
        let exports = BTreeMap::clone(&control.exported().borrow());
        let backends = control.backend_policies();
        let mut rules: BTreeMap<_, _> =
            backends.borrow().values().map(|(_, access)| service_rules(access)).collect();
        let access = control.access().borrow().clone();
        let rules_of = |service: &ServiceName| access.get(service).map(service_rules);
        let sources = BindingSources {
            config: &config,
            served: &specs,
            assigned: assigned.as_deref(),
            history: &history,
            defaults: *control.defaults().borrow(),
        };
        let application = sources.bind(&mut rules, rules_of);
        // gateways send them before the access policies
        let egress = control.egress().borrow().clone().unwrap_or_default();
        let exits = closed_exits(&config, &egress, sources.defaults);
        let policy = InboundPolicy::new(own.clone(), served, exports, rules);
        Arc::new(
            policy
                .with_application(application)
                .with_closed_exits(exits)
                .with_defaults(sources.defaults),
        )
    };
    let (sender, policy) = watch::channel(compile());
    let sender = Mutex::new(sender);
    // locked first, so that an older result cannot replace a newer one
    let recompile = Arc::new(move || drop(sender.lock().send_replace(compile())));
    let on_change = Arc::clone(&recompile);
    let stop = tasks.token();
    tasks.spawn("inbound policy", async move {
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                changed = exported.changed() => if changed.is_err() { return },
                changed = access.changed() => if changed.is_err() { return },
                changed = assigned.changed() => if changed.is_err() { return },
                changed = served.changed() => if changed.is_err() { return },
                changed = defaults.changed() => if changed.is_err() { return },
                changed = egress.changed() => if changed.is_err() { return },
                changed = backends.changed() => if changed.is_err() { return },
            }
            on_change();
        }
    });
    (policy, recompile)
}

/// Runs `hold` until `stop` is cancelled.
pub(super) async fn refresh_after_silences(
    hold: Arc<SilenceHold>,
    control: ControlClient,
    trust: TrustMonitor,
    recompile: Arc<RecompilePolicy>,
    stop: CancellationToken,
) {
    // other tasks do the same, but perhaps only after the calls have run
    let enforce = || {
        if let Some(svid) = control.revoked_svid() {
            trust.close_revoked(&svid);
        }
        trust.evaluate_all();
        recompile();
    };
    let refresh = || control.confirm_configuration().inspect(|_| enforce());
    stop.run_until_cancelled(hold.run(refresh)).await;
    // a revocation stops the process
    enforce();
    hold.stop().await;
}
