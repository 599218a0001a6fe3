//! An ingress with the backend `new.shop`, which has no sidecar.

use super::{Node, Pod, application};
use crate::config::{IngressConfig, IngressProtocol};
use crate::ingress::{HostTable, HostTarget, IngressLimits, IngressPort, ListenerTls};
use crate::outbound::IngressListener;
use crate::routing::OutboundRoute;
use causeway_identity::{ServerRule, client_config};
use causeway_model::{AccessPolicy, PortKey, ServiceName};
use causeway_policy::{AccessRules, InboundPolicy};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::Arc;

const SETTINGS: &str = "state-dir = '/nowhere'\ntls-passthrough = '127.0.0.1:1=new.shop:80'";

pub(in crate::tests) struct Ingress {
    pub(in crate::tests) node: Node,
    pub(in crate::tests) http: SocketAddr,
    pub(in crate::tests) passthrough: SocketAddr,
}

fn backend() -> ServiceName {
    "new.shop".parse().unwrap()
}

impl Ingress {
    /// Starts it with the account `edge`. It accepts no QUIC connections, not even its own.
    pub(in crate::tests) async fn start(pod: &Pod, server: SocketAddr) -> Self {
        let mut node = pod.neighbour(9, "edge", "preconnect = false").await;
        node.stop_accepting().await;
        node.outbound.attach_ingress(node.inbound.local_ingress());
        let entry = serde_json::json!({ "service": backend(), "port": 80, "addresses": [server] });
        let backends = [((backend(), 80), serde_json::from_value(entry).unwrap())].into();
        node.inbound.app.set_backends(&backends, &|_| unreachable!("it is outside the mesh"));
        let mut offer = pod.cluster.offer("edge");
        offer.endpoints = vec![pod.cluster.endpoint(9)];
        node.learns(vec![offer]);
        let http = listen(&node, IngressProtocol::Http).await;
        let passthrough = listen(&node, IngressProtocol::Passthrough).await;
        Self { node, http, passthrough }
    }

    /// Sets the backend's policies.
    pub(in crate::tests) fn policies(&self, policies: &[Value]) {
        let all: Vec<Arc<AccessPolicy>> = serde_json::from_value(json!(policies)).unwrap();
        let name = "a.b".parse().unwrap();
        let named = all.iter().map(|policy| (&name, policy));
        let access = [(backend(), AccessRules::for_service(&backend(), named, Arc::default()))];
        let policy = InboundPolicy::new(self.node.own.clone(), [].into(), [].into(), access.into());
        self.node.exports.send_replace(Arc::new(policy));
    }

    /// Opens a stream to its inbound proxy.
    pub(in crate::tests) fn open_stream(&self) -> crate::quic_stream::StreamHalves {
        Arc::new(self.node.inbound.local_ingress()).open()
    }

    /// Uses up the limit of inbound streams.
    pub(in crate::tests) fn overload(&self) {
        self.node.inbound.streams.forget_permits(usize::MAX);
    }

    /// First bytes that the passthrough listener accepts.
    pub(in crate::tests) fn client_hello(&self) -> Vec<u8> {
        let rule =
            ServerRule::OneOf([self.node.inbound.membership.svid.current().id().clone()].into());
        let config =
            client_config(rule, self.node.bundles(), None, causeway_wire::alpn::DATA).unwrap();
        let mut client =
            rustls::ClientConnection::new(config, "a.test".try_into().unwrap()).unwrap();
        let mut hello = Vec::new();
        client.write_tls(&mut hello).unwrap();
        hello
    }
}

async fn listen(node: &Node, protocol: IngressProtocol) -> SocketAddr {
    let file = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&file, SETTINGS).unwrap();
    let settings = IngressConfig::load(Some(file.path()), Default::default()).unwrap().ingress;
    let route = OutboundRoute::new(backend(), PortKey::tcp(80), node.view.subscribe());
    let target = HostTarget { protocol, route, assigned: None };
    let tls = Arc::new(ListenerTls::new(Arc::default(), None).unwrap());
    let port = Arc::new(IngressPort {
        limits: IngressLimits::new(&settings),
        settings: Arc::new(settings),
        hosts: Arc::new(HostTable::new([(None, target)].into_iter())).into(),
        tls: protocol.has_tls().then(|| Arc::new(tls.into())),
    });
    let (socket, addr) = application().await;
    let listener = Arc::new(IngressListener { proxy: Arc::clone(&node.outbound), port });
    node.tasks.spawn("ingress", listener.listen(socket.into_std().unwrap()));
    addr
}
