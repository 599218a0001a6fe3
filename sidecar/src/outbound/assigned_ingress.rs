//! Keeps the ports of an ingress as a platform's controller has configured them.
//!
//! For a backend outside the mesh, the only endpoint is the ingress itself. Its streams reach the
//! inbound proxy in memory, which connects to the servers. Access policies, retries and mirrors
//! thus work as for other backends. The inbound proxy also adds TLS, so a backend that expects it
//! is treated the same way, even if the connections then go through the mesh.

mod joining_backends;
mod mesh_dialer;

use super::{ConnectionProxy, IngressListener};
use crate::backend_dialer::MeshDialer;
use crate::config::IngressSettings;
use crate::ingress::{
    AssignedConfiguration, HostTable, HostTarget, IngressLimits, IngressPort, SharedTls,
};
use crate::names::{ServiceDirectory, SubscribedService};
use crate::socket_ownership::ListenerTasks;
use arc_swap::ArcSwap;
use causeway_control::ControlClient;
use causeway_model::ingress::BackendEntry;
use causeway_model::{
    Defaults, Epoch, Health, Protocol, ReasonCode, ServiceName, ServicePort, SpiffeRole, VipName,
};
use causeway_policy::InboundPolicy;
use causeway_runtime::{BindError, ReadyGuard, all_addresses, bind_tcp};
use causeway_wire::Cid;
use causeway_wire::telemetry::{SidecarProblem, bounded_text};
use causeway_wire::view::{EndpointView, Offer, ServiceView};
use joining_backends::JoiningBackends;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::sync::{CancellationToken, DropGuard};

/// How often ports are retried and certificates checked. A removed backend stays for this long.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

type ServersByPort = BTreeMap<(ServiceName, u16), BackendEntry>;
type SetBackends = dyn Fn(&ServersByPort, &dyn Fn(&BackendEntry) -> MeshDialer) + Send + Sync;
type OpenPorts = BTreeMap<u16, (Arc<IngressPort>, DropGuard)>;

/// Follows the controller's configuration.
pub(crate) struct AssignedIngress {
    pub(crate) control: ControlClient,
    pub(crate) services: Arc<dyn ServiceDirectory>,
    pub(crate) proxy: Arc<ConnectionProxy>,
    pub(crate) runtime: ListenerTasks,
    pub(crate) settings: Arc<IngressSettings>,
    pub(crate) limits: IngressLimits,
    /// For listeners without certificates.
    pub(crate) tls: SharedTls,
    /// The policy of the inbound proxy.
    pub(crate) policy: watch::Receiver<Arc<InboundPolicy>>,
    /// Tells the inbound proxy the backends to which it connects.
    pub(crate) set_servers: Box<SetBackends>,
}

impl AssignedIngress {
    /// Drops `ready` once all ports are open.
    pub(crate) async fn run(self, ready: ReadyGuard) {
        let SpiffeRole::Workload { namespace, account } = self.proxy.identity().role() else {
            return;
        };
        let name = ServiceName::new(account, namespace);
        let mut updates = self.control.ingress();
        let mut config = AssignedConfiguration::default();
        let mut ready = Some(ready);
        let mut ports = OpenPorts::new();
        let mut servers = ServersByPort::new();
        let mut errors = Vec::new();
        let mut defaults = Defaults::default();
        let mut joining = JoiningBackends::default();
        updates.mark_changed();
        loop {
            let has_changed = timeout(CHECK_INTERVAL, updates.changed()).await.is_ok();
            let Some(entries) = updates.borrow().clone() else { continue };
            match has_changed {
                true => config.update(&entries),
                false => servers.clear(),
            }
            let outside = config
                .backends()
                .filter(|backend| !backend.addresses.is_empty() || backend.tls.is_some());
            let outside: ServersByPort = outside
                .map(|backend| ((backend.service.clone(), backend.port), backend.clone()))
                .collect();
            // the policies have arrived before the entries, but may not be compiled yet
            let is_compiled = |policy: &Arc<InboundPolicy>| {
                outside.keys().all(|(service, _)| policy.knows_service(service))
            };
            drop(timeout(CHECK_INTERVAL, self.policy.clone().wait_for(is_compiled)).await);
            servers.extend(outside.clone());
            (self.set_servers)(&servers, &|backend| {
                mesh_dialer::through_mesh(&self.proxy, &*self.services, backend)
            });
            let unmeshed = outside.values().filter(|backend| !backend.addresses.is_empty());
            joining.set_outside(unmeshed.map(|backend| backend.service.clone()).collect());

            let defaults_before =
                std::mem::replace(&mut defaults, *self.control.defaults().borrow());
            if has_changed || defaults != defaults_before || !errors.is_empty() {
                let subscribe = |to: &VipName, port| {
                    joining.hold(&to.service, self.subscribe(to, port, &outside, defaults))
                };
                errors = self.open(&mut ports, config.compile(&name, &subscribe));
            }
            ready.take_if(|_| errors.is_empty());
            self.report(errors.iter().map(ToString::to_string).chain(config.problems()));
        }
    }

    /// Returns why ports could not be opened.
    fn open(
        &self,
        ports: &mut OpenPorts,
        wanted: BTreeMap<u16, HostTable<HostTarget>>,
    ) -> Vec<BindError> {
        let is_gone = |number: &u16, (port, _): &mut (Arc<IngressPort>, _)| {
            wanted.get(number).map(has_tls) != Some(port.tls.is_some())
        };
        // open connections must not keep its routes
        for (_, (port, _)) in ports.extract_if(.., is_gone) {
            port.hosts.store(HostTable::new(std::iter::empty()).into());
        }
        let mut errors = Vec::new();
        for (number, hosts) in wanted {
            match ports.get(&number) {
                Some((port, _)) => port.hosts.store(hosts.into()),
                None => errors.extend(self.listen(ports, number, hosts).err()),
            }
        }
        errors
    }

    fn listen(
        &self,
        ports: &mut OpenPorts,
        number: u16,
        hosts: HostTable<HostTarget>,
    ) -> Result<(), BindError> {
        let socket = bind_tcp("the ingress", "the listener's port", all_addresses(number))?;
        let port = Arc::new(IngressPort {
            settings: Arc::clone(&self.settings),
            limits: self.limits.clone(),
            tls: has_tls(&hosts).then(|| self.tls.clone()),
            hosts: ArcSwap::from_pointee(hosts),
        });
        let closed = CancellationToken::new();
        ports.insert(number, (Arc::clone(&port), closed.clone().drop_guard()));
        let listener = Arc::new(IngressListener { proxy: Arc::clone(&self.proxy), port });
        self.runtime.spawn(format!("ingress port {number}"), async move {
            closed.run_until_cancelled(listener.listen(socket)).await.unwrap_or(Ok(()))
        });
        Ok(())
    }

    fn subscribe(
        &self,
        to: &VipName,
        port: u16,
        outside: &ServersByPort,
        defaults: Defaults,
    ) -> SubscribedService {
        let backend = outside.get(&(to.service.clone(), port));
        let is_own = |one: &BackendEntry| !to.is_clusterset() || one.tls.is_some();
        if !backend.is_some_and(is_own) {
            return self.services.subscribe(to);
        }
        let Some(own) = self.own_view(&to.service, outside) else {
            return self.services.subscribe(to);
        };
        if defaults < Defaults::V0_3 {
            return own;
        }
        // only for the backend's routes, whose per-client limits the inbound proxy applies
        let routes = self.services.subscribe(to);
        SubscribedService { view: own.view, guard: Box::new((own.guard, routes)) }
    }

    /// The view of `service`, if it is among the backends `outside` the mesh.
    fn own_view(
        &self,
        service: &ServiceName,
        outside: &ServersByPort,
    ) -> Option<SubscribedService> {
        let ports = outside.range((service.clone(), 0)..=(service.clone(), u16::MAX));
        let ports = ports.map(|(&(_, port), _)| ServicePort { port, protocol: Protocol::Tcp });
        let ports = Some(Vec::from_iter(ports)).filter(|ports| !ports.is_empty())?;
        let endpoint = EndpointView {
            instance: self.control.workload(),
            // never dialed
            cid: Cid::endpoint(self.control.cluster().id, Epoch(0), 0, 0),
            locality: self.control.locality(),
            weight: 1,
            health: Health::Healthy,
        };
        let offer = Offer {
            cluster: self.control.cluster(),
            handle: None,
            ports: ports.try_into().ok()?,
            identities: vec![self.proxy.identity()],
            healthy: 1,
            total: 1,
            stale_for: None,
            endpoints: vec![endpoint],
            evacuated: Default::default(),
            policy_digest: None,
            has_silent: false,
            scope: Default::default(),
            listing: Default::default(),
        };
        let view = ServiceView { name: service.clone(), offers: vec![offer] };
        let (sender, view) = watch::channel(Some(view.into()));
        Some(SubscribedService { view, guard: Box::new(sender) })
    }

    fn report(&self, texts: impl Iterator<Item = String>) {
        let problem = |text: String| SidecarProblem {
            reason: ReasonCode::IngressListener.into(),
            service: None,
            text: bounded_text(&text),
        };
        self.proxy
            .admission
            .metrics
            .traffic
            .set_problems(ReasonCode::IngressListener, texts.map(problem).collect());
    }
}

fn has_tls(hosts: &HostTable<HostTarget>) -> bool {
    hosts.targets().any(|target| target.protocol.has_tls())
}
