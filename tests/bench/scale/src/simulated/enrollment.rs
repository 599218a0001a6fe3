//! Joins and attaches a simulated sidecar, each over its own connection.

use super::network::SimulatedNetwork;
use super::socket::SimulatedPath;
use super::stream::SimulatedStream;
use causeway_identity::{
    BundleStore, KeyPair, ServerRule, Svid, SvidSource, TrustBundle, client_config,
};
use causeway_model::{Backoff, ClusterId, ServiceName, WorkloadId};
use causeway_test_chaos::Admin;
use causeway_transport::exporter;
use causeway_wire::control::{Attach, Attached, Issued, Join, ToSidecar};
use causeway_wire::join_token::{EXPORTER_LABEL, JoinToken, TokenCore, join_proof};
use causeway_wire::{CidKeys, alpn};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

/// The backoff of a real sidecar that a gateway sheds while it starts.
const START_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(30));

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

/// The address, identity and keys of an attached sidecar.
pub(super) struct SimulatedInstance {
    pub(super) host: usize,
    pub(super) workload: WorkloadId,
    pub(super) svid: SvidSource,
    cid_keys: CidKeys,
    tls: Arc<rustls::ClientConfig>,
}

impl SimulatedInstance {
    /// Tries until it succeeds, and starts its probes.
    pub(super) async fn enroll(network: &SimulatedNetwork, token: &JoinToken) -> Self {
        let host = network.new_host();
        let core = &token.core;
        let key = KeyPair::generate().unwrap();
        let path = || SimulatedPath { host, gateway: network.choose_gateway(&[]) };
        let Issued { chain, bundle, .. } = with_backoff(|| join(network, path(), core, &key)).await;
        let svid = SvidSource::new(Svid::new(chain, key).unwrap());
        let bundles = BundleStore::new();
        bundles.set(TrustBundle::new(bundle.trust_domain, bundle.roots).unwrap()).unwrap();
        let rule = ServerRule::GatewayOf(core.trust_domain.clone());
        let tls = client_config(rule, &bundles, Some(&svid), alpn::CTL).unwrap();
        let attached = with_backoff(|| attach(network, path(), core.cluster_id, tls.clone())).await;
        network.start_probes(host, core.cluster_id, &attached);
        let secrets = attached.cid_keys.iter().map(|secret| (secret.epoch, secret.key));
        let cid_keys = CidKeys::new(core.cluster_id, secrets);
        Self { host, workload: attached.workload, svid, cid_keys, tls }
    }

    pub(super) fn cluster(&self) -> ClusterId {
        self.cid_keys.cluster()
    }

    /// Opens the stream of a session.
    pub(super) async fn connect(
        &self,
        network: &SimulatedNetwork,
        gateway: usize,
    ) -> Option<SimulatedStream> {
        let path = SimulatedPath { host: self.host, gateway };
        network.wait_admitted(path).await?;
        let own_id = self.cid_keys.encode(self.workload, rand::random());
        let connection = network.connect(path, self.cluster(), self.tls.clone(), own_id).await?;
        SimulatedStream::open(connection, Some(self.workload)).await
    }
}

async fn with_backoff<T, F: Future<Output = Option<T>>>(attempt: impl Fn() -> F) -> T {
    let mut backoff = Backoff::new(START_BACKOFF.0, START_BACKOFF.1);
    loop {
        if let Some(result) = attempt().await {
            return result;
        }
        tokio::time::sleep(backoff.next_delay(rand::random())).await;
    }
}

async fn join(
    network: &SimulatedNetwork,
    path: SimulatedPath,
    core: &TokenCore,
    key: &KeyPair,
) -> Option<Issued> {
    let roots = vec![core.root_fingerprint];
    let trust_domain = core.trust_domain.clone();
    let rule = ServerRule::Pinned { roots, trust_domain };
    let tls = client_config(rule, &BundleStore::new(), None, alpn::CTL).unwrap();
    let connection = network.connect(path, core.cluster_id, tls, None).await?;
    let csr = key.csr().unwrap();
    let binding = exporter(&connection, EXPORTER_LABEL, &[]).ok()?;
    let proof = join_proof(&core.verifier(), &binding, &csr);
    let mut stream = SimulatedStream::open(connection, None).await?;
    stream.send(Join { request: 1, token: core.id, proof, csr }).await?;
    loop {
        if let ToSidecar::Issued(issued) = stream.receive().await? {
            return Some(issued);
        }
    }
}

async fn attach(
    network: &SimulatedNetwork,
    path: SimulatedPath,
    cluster: ClusterId,
    tls: Arc<rustls::ClientConfig>,
) -> Option<Attached> {
    let connection = network.connect(path, cluster, tls, None).await?;
    let mut stream = SimulatedStream::open(connection, None).await?;
    stream.send(Attach { request: 1 }).await?;
    loop {
        if let ToSidecar::Attached(attached) = stream.receive().await? {
            return Some(attached);
        }
    }
}
