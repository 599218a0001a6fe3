//! A server whose application port belongs to `pay.shop` and `new.shop`, and the ways to reach it.

use super::{Cluster, Forwarder, Node, Setup, WINDOW, application};
use crate::config::SidecarConfig;
use crate::inbound::PlaintextProxy;
use crate::routing::OutboundRoute;
use crate::served_services::port_bindings;
use causeway_model::{AccessPolicy, PortKey, ServiceName};
use causeway_policy::{AccessRules, InboundPolicy};
use causeway_wire::view::ServiceView;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// Where an application listens that is open to other hosts.
pub(in crate::tests) const POD: &str = "127.0.0.9:0";

pub(in crate::tests) struct Pod {
    pub(in crate::tests) server: Node,
    pub(in crate::tests) client: Node,
    pub(in crate::tests) proxy: Arc<PlaintextProxy>,
    /// Connections to this address are treated as captured on their way to the application.
    pub(in crate::tests) plain: SocketAddr,
    config: SidecarConfig,
    pub(in crate::tests) cluster: Cluster,
    forwarder: Forwarder,
}

impl Pod {
    /// Starts a server with this `[inbound]` table, whose plaintext proxy knows no policies yet.
    pub(in crate::tests) async fn start(upstream: SocketAddr, inbound: &str) -> Self {
        let cluster = Cluster::new("iad", 1);
        let forwarder = Forwarder::start(&[&cluster]);
        let trusts = [&cluster];
        let client = Setup {
            forwarder: &forwarder,
            cluster: &cluster,
            trusts: &trusts,
            instance: 1,
            account: "web",
            upstream: None,
            direct: false,
            window: WINDOW,
        };
        let server = Setup { instance: 2, account: "pay", upstream: Some(upstream), ..client };
        let settings = format!("overlay = '{POD}'\n[inbound]\n{inbound}");
        let config = server.config(&settings, "");
        let client = client.start().await;
        let server = server.start_configured(&settings, "").await;
        let admission = server.outbound.admission.clone();
        let proxy = Arc::new(PlaintextProxy::new(&config, admission, server.drain()));
        let (listener, plain) = application().await;
        let captured = Arc::clone(&proxy);
        tokio::spawn(async move {
            while let Ok((tcp, from)) = listener.accept().await {
                tcp.set_nodelay(true).unwrap();
                tokio::spawn(captured.serve(tcp, from, upstream));
            }
        });
        Self { server, client, proxy, plain, config, cluster, forwarder }
    }

    /// Starts another sidecar in the cluster.
    pub(in crate::tests) async fn neighbour(
        &self,
        instance: u64,
        account: &str,
        settings: &str,
    ) -> Node {
        let setup = Setup {
            forwarder: &self.forwarder,
            cluster: &self.cluster,
            trusts: &[&self.cluster],
            instance,
            account,
            upstream: None,
            direct: false,
            window: WINDOW,
        };
        setup.start_configured(settings, "").await
    }

    /// Gives `new.shop` one policy with these rules. `pay.shop` has none.
    /// Takes effect with the next policies.
    pub(in crate::tests) fn declare_http(&mut self) {
        for spec in self.config.serve.iter_mut().filter(|spec| spec.port.port == 80) {
            spec.port = "80/http".parse().unwrap();
        }
    }

    pub(in crate::tests) fn rules(&self, rules: &Value) {
        self.policies(Some(&[json!({ "service": "new.shop", "rules": rules })]));
    }

    /// Sets the policies of `new.shop`; `None` if they are unknown.
    pub(in crate::tests) fn policies(&self, policies: Option<&[Value]>) {
        let twin: ServiceName = "new.shop".parse().unwrap();
        let name = "a.b".parse().unwrap();
        let mut access = BTreeMap::from([(super::service(), AccessRules::default())]);
        if let Some(policies) = policies {
            let all: Vec<Arc<AccessPolicy>> = serde_json::from_value(json!(policies)).unwrap();
            let named = all.iter().map(|policy| (&name, policy));
            access.insert(twin.clone(), AccessRules::for_service(&twin, named, Arc::default()));
        }
        let policy =
            InboundPolicy::new(self.server.own.clone(), self.config.services(), [].into(), access);
        let policy = policy.with_application(port_bindings(&self.config, [].iter(), None));
        self.server.exports.send_replace(Arc::new(policy));
        self.proxy.attach(&self.server.inbound);
    }

    /// Opens a listener of the client for `port` of `service`.
    pub(in crate::tests) async fn through_mesh(&self, service: &str, port: u16) -> SocketAddr {
        let service: ServiceName = service.parse().unwrap();
        let mut offer = self.cluster.offer("pay");
        offer.ports = vec![port.to_string().parse().unwrap()].try_into().unwrap();
        offer.endpoints = vec![self.cluster.endpoint(2)];
        let Node { view, outbound, .. } = &self.client;
        view.send_replace(Some(Arc::new(ServiceView {
            name: service.clone(),
            offers: vec![offer],
        })));
        let route = OutboundRoute::new(service, PortKey::tcp(port), view.subscribe());
        let (listener, addr) = application().await;
        tokio::spawn(Arc::clone(outbound).listen(listener.into_std().unwrap(), route));
        addr
    }
}
