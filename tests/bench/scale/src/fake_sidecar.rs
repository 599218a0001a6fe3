//! A simulated sidecar: joins, attaches, registers and subscribes over the control protocol.

use crate::fake_cluster::SERVER_NAME;
use crate::probes::Probed;
use causeway_identity::{
    BundleStore, KeyPair, ServerRule, Svid, SvidSource, TrustBundle, client_config,
};
use causeway_model::{ClusterId, Health, NodeId, ServiceName, TrustDomain, WorkloadId};
use causeway_test_chaos::Admin;
use causeway_transport::{
    BootstrapEndpoint, Connection, FrameReader, FrameWriter, TransportSettings, exporter,
};
use causeway_wire::alpn;
use causeway_wire::control::{
    Attach, Attached, Hello, Join, Register, ReportHealth, ServedService, Subscribe, ToGateway,
    ToSidecar,
};
use causeway_wire::join_token::{EXPORTER_LABEL, JoinToken, join_proof};
use causeway_wire::view::{ServiceView, VersionInfo};
use serde_json::json;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

/// The delay before reconnecting.
const AGAIN: Duration = Duration::from_millis(500);

/// The identity and gateway address of a simulated sidecar. Many sidecars may share one.
#[derive(Clone)]
pub(crate) struct Identity {
    svid: SvidSource,
    bundles: BundleStore,
    cluster: ClusterId,
    trust_domain: TrustDomain,
    gateway: SocketAddr,
}

/// A control session.
pub(crate) struct Session {
    /// Closed when the session is dropped.
    _connection: Connection,
    writer: FrameWriter,
    reader: FrameReader,
}

async fn open(connection: Connection) -> Option<Session> {
    let (send, receive) = connection.open_bi().await.ok()?;
    Some(Session {
        _connection: connection,
        writer: FrameWriter::new(send),
        reader: FrameReader::new(receive),
    })
}

impl Identity {
    /// Joins with a token.
    pub(crate) async fn join(
        endpoint: &BootstrapEndpoint,
        gateway: SocketAddr,
        token: &JoinToken,
    ) -> Self {
        let core = &token.core;
        let rule = ServerRule::Pinned {
            roots: vec![core.root_fingerprint],
            trust_domain: core.trust_domain.clone(),
        };
        let tls = client_config(rule, &BundleStore::new(), None, alpn::CTL).unwrap();
        let connecting =
            endpoint.connect(gateway, core.cluster_id, NodeId::ANY, tls, SERVER_NAME).unwrap();
        let connection = connecting.await.expect("a connection to join");
        let proven = exporter(&connection, EXPORTER_LABEL, &[]).unwrap();
        let mut session = open(connection).await.expect("a stream");
        session.hello(None).await.expect("the message is sent");
        let key = KeyPair::generate().unwrap();
        let csr = key.csr().unwrap();
        let proof = join_proof(&core.verifier(), &proven, &csr);
        session
            .send(Join { request: 1, token: core.id, proof, csr })
            .await
            .expect("the message is sent");
        let issued = loop {
            match session.receive().await.expect("an answer") {
                ToSidecar::Issued(issued) => break issued,
                ToSidecar::Refused(refused) => panic!("no SVID: {refused:?}"),
                _ => {}
            }
        };
        let bundles = BundleStore::new();
        bundles
            .set(TrustBundle::new(issued.bundle.trust_domain.clone(), issued.bundle.roots).unwrap())
            .unwrap();
        Self {
            svid: SvidSource::new(Svid::new(issued.chain, key).unwrap()),
            bundles,
            cluster: core.cluster_id,
            trust_domain: core.trust_domain.clone(),
            gateway,
        }
    }

    async fn connect(&self, endpoint: &BootstrapEndpoint) -> Option<Session> {
        let rule = ServerRule::GatewayOf(self.trust_domain.clone());
        let tls = client_config(rule, &self.bundles, Some(&self.svid), alpn::CTL).unwrap();
        let connecting =
            endpoint.connect(self.gateway, self.cluster, NodeId::ANY, tls, SERVER_NAME).unwrap();
        open(connecting.await.ok()?).await
    }

    /// Attaches a new instance. Like the methods below, returns `None` if the connection is lost.
    pub(crate) async fn attach(&self, endpoint: &BootstrapEndpoint) -> Option<Attached> {
        let mut session = self.connect(endpoint).await?;
        session.hello(None).await?;
        session.send(Attach { request: 1 }).await?;
        loop {
            match session.receive().await? {
                ToSidecar::Attached(attached) => return Some(attached),
                ToSidecar::Refused(refused) => panic!("not attached: {refused:?}"),
                _ => {}
            }
        }
    }

    /// The parameters for sending an instance's probes.
    pub(crate) fn probed(&self, attached: &Attached) -> Probed {
        Probed {
            gateway: self.gateway,
            cluster: self.cluster,
            workload: attached.workload,
            secret: attached.probe_key.clone(),
        }
    }

    /// Opens a session and registers an instance that serves `services`.
    pub(crate) async fn session(
        &self,
        endpoint: &BootstrapEndpoint,
        workload: WorkloadId,
        services: &[ServiceName],
    ) -> Option<Session> {
        let mut session = self.connect(endpoint).await?;
        session.hello(Some(workload)).await?;
        let served = |name: &ServiceName| ServedService {
            name: name.clone(),
            ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
            health: Health::Healthy,
        };
        let services = services.iter().map(served).collect();
        session
            .send(Register {
                request: 2,
                services,
                locality: None,
                weight: 100,
                overlay: Vec::new(),
            })
            .await?;
        loop {
            match session.receive().await? {
                ToSidecar::Registered(_) => return Some(session),
                ToSidecar::Refused(refused) => panic!("not registered: {refused:?}"),
                _ => {}
            }
        }
    }
}

impl Session {
    async fn hello(&mut self, workload: Option<WorkloadId>) -> Option<()> {
        self.send(Hello { version: VersionInfo::current(), workload }).await
    }

    async fn send(&mut self, message: impl Into<ToGateway>) -> Option<()> {
        self.writer.send(&message.into()).await.ok()
    }

    async fn receive(&mut self) -> Option<ToSidecar> {
        self.reader.next().await.ok().flatten()
    }

    /// Subscribes to services.
    pub(crate) async fn subscribe(&mut self, services: Vec<ServiceName>) -> Option<()> {
        self.send(Subscribe { services }).await
    }

    /// Reports the health of a service.
    pub(crate) async fn report(&mut self, service: ServiceName, health: Health) -> Option<()> {
        self.send(ReportHealth { service, health }).await
    }

    /// Receives the next service update.
    pub(crate) async fn next_view(&mut self) -> Option<ServiceView> {
        loop {
            if let ToSidecar::Service(view) = self.receive().await? {
                return Some(view);
            }
        }
    }
}

/// A sidecar that subscribes to services and forwards each update with its number and the time.
pub(crate) struct User {
    pub(crate) number: u32,
    pub(crate) identity: Identity,
    pub(crate) endpoint: BootstrapEndpoint,
    pub(crate) services: Vec<ServiceName>,
    pub(crate) sender: Sender<Update>,
}

/// A sidecar's number, the time of receipt, and the update.
pub(crate) type Update = (u32, Instant, ServiceView);

impl User {
    /// Retries until attached, then runs in the background until the receiver is dropped. Counts
    /// lost connections.
    pub(crate) async fn start(self, probing: Sender<Probed>, lost: Arc<AtomicU64>) {
        let attached = loop {
            match self.identity.attach(&self.endpoint).await {
                Some(attached) => break attached,
                None => lose(&lost).await,
            }
        };
        probing.send(self.identity.probed(&attached)).expect("the probe task is running");
        let workload = attached.workload;
        let mut session = loop {
            match self.session(workload).await {
                Some(session) => break session,
                None => lose(&lost).await,
            }
        };
        tokio::spawn(async move {
            loop {
                while let Some(view) = session.next_view().await {
                    if self.sender.send((self.number, Instant::now(), view)).is_err() {
                        return;
                    }
                }
                lose(&lost).await;
                if let Some(again) = self.session(workload).await {
                    session = again;
                }
            }
        });
    }

    async fn session(&self, workload: WorkloadId) -> Option<Session> {
        let mut session = self.identity.session(&self.endpoint, workload, &[]).await?;
        session.subscribe(self.services.clone()).await?;
        Some(session)
    }
}

async fn lose(lost: &AtomicU64) {
    lost.fetch_add(1, Relaxed);
    tokio::time::sleep(AGAIN).await;
}

/// Creates a join token for a workload that serves `services`.
pub(crate) fn token(admin: &Admin, services: &[ServiceName], account: &str) -> JoinToken {
    let declared: Vec<String> = services.iter().map(|name| format!("{name}:80/http")).collect();
    let wanted = json!({
        "role": "workload", "services": declared, "namespace": "shop", "account": account,
        "uses": 1000
    });
    let made = admin.post("/v1/tokens", &wanted).done();
    made["token"].as_str().expect("a token").parse().expect("a join token")
}

/// An endpoint for control connections, with its own loopback address.
pub(crate) fn endpoint(number: u32) -> BootstrapEndpoint {
    let octet = |value: u32| u8::try_from(value).expect("less than 256");
    let ip = Ipv4Addr::new(127, 19, octet(number / 250), octet(1 + number % 250));
    BootstrapEndpoint::bind(ip.into(), &TransportSettings::default()).expect("a free port")
}
