//! A gateway's state for tests: the first gateway of cluster `iad`, without other gateways or
//! sidecars. The other gateway crates include this file in their tests with `#[path]`.

use causeway_catalog::Command;
use causeway_forwarder::{BoundForwarder, ForwarderConfig, SourceLimits};
use causeway_gateway_state::config::load;
use causeway_gateway_state::node::LocalNode;
use causeway_gateway_state::revalidation::wait_until_untrusted;
use causeway_gateway_state::{ClusterPeers, GatewayState, spawn_tasks};
use causeway_identity::{
    BundleStore, ClientAuth, ClusterCa, KeyPair, ServerRule, Svid, SvidSource, client_config,
    server_config,
};
use causeway_model::{ClusterFacts, GatewayFacts, GatewayRole, Locality, NodeId, SpiffeId};
use causeway_runtime::SettingFlags;
use causeway_runtime::{Drain, DrainTrigger, Tasks};
use causeway_store::{Registry, StoreConfig};
use causeway_transport::gateway::GatewayEndpoint;
use causeway_transport::{BootstrapEndpoint, Connection, TransportSettings, close, peer_identity};
use causeway_wire::{CloseCode, alpn};
use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

/// The timeout for events that a test expects.
pub(crate) const SOON: Duration = Duration::from_secs(20);

/// A running gateway.
pub(crate) struct Fixture {
    pub(crate) state: GatewayState,
    pub(crate) peers: ClusterPeers,
    pub(crate) drain: DrainTrigger,
    listen: SocketAddr,
    _dir: tempfile::TempDir,
}

impl Fixture {
    /// Starts the gateway. It accepts no connections unless a server is also started.
    pub(crate) async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let options = SettingFlags::default()
            .with("cluster", "iad")
            .with("name", "iad-1")
            .with("region", "us-ashburn-1")
            .with("zone", "AD-1")
            .with("data-dir", dir.path().join("data").display().to_string())
            .with("listen", "127.0.0.1:0")
            .with("forwarder.threads", "1");
        let config = load(None, options).unwrap();
        let tasks = Tasks::new();
        let forwarder = ForwarderConfig {
            listen: config.listen.clone(),
            threads: 1,
            limits: SourceLimits::default(),
        };
        let forwarder = BoundForwarder::bind(&forwarder).unwrap();
        let listen = forwarder.local_addrs()[0];
        let (node, init) = LocalNode::open(&config, &[listen]).await.unwrap();
        let (own, sockets) = forwarder.control_io().unwrap();
        let forwarder = forwarder.start(node.cluster().id, node.id(), [7; 32], &tasks).unwrap();
        let protocols = [alpn::RAFT, alpn::LINK, alpn::CTL];
        let root = node.roots().first().cloned();
        let tls =
            server_config(node.svid(), node.bundles(), &protocols, ClientAuth::Optional, root)
                .unwrap();
        let endpoint = GatewayEndpoint::new(
            &own,
            sockets,
            node.cluster().id,
            node.id(),
            tls,
            &config.transport,
        )
        .unwrap();
        let peers = ClusterPeers::default();
        causeway_runtime::files::create_private_dir(node.registry_dir()).unwrap();
        let store = StoreConfig::new(node.registry_dir(), node.id());
        let registry = Registry::open(store, Arc::new(peers.clone())).await.unwrap();
        registry
            .initialise(Command { at: 1, by: "test".into(), body: init.unwrap().into() })
            .await
            .unwrap();
        let (drain, drained) = Drain::new();
        let state = GatewayState::new(node, registry, forwarder, endpoint, tasks, drained);
        spawn_tasks(&state, &peers);

        Self { state, peers, drain, listen, _dir: dir }
    }

    /// Passes every connection to `serve` while its peer is trusted, as the control server does.
    pub(crate) fn serving<F>(
        self,
        serve: fn(GatewayState, Connection, Option<SpiffeId>) -> F,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let state = self.state.clone();
        let stop = self.state.tasks.token();
        self.state.tasks.spawn("test server", async move {
            while let Some(Some(incoming)) = stop.run_until_cancelled(state.endpoint.accept()).await
            {
                let tasks = state.tasks.clone();
                let state = state.clone();
                tasks.spawn("test connection", async move {
                    let Ok(connection) = incoming.await else { return };
                    let serving =
                        serve(state.clone(), connection.clone(), peer_identity(&connection).ok());
                    let untrusted = wait_until_untrusted(state.replica.node.bundles(), &connection);
                    tokio::select! {
                        () = serving => {}
                        (code, message) = untrusted => close(&connection, code, &message),
                    }
                });
            }
        });
        self
    }

    /// Connects using `protocol`, with an SVID for `id` signed by `ca`.
    pub(crate) async fn connect(&self, protocol: &[u8], ca: &ClusterCa, id: &SpiffeId) -> Client {
        let key = KeyPair::generate().unwrap();
        let csr = key.csr().unwrap();
        let hour = Duration::from_secs(3600);
        let chain = ca.sign_svid(&csr, id, SystemTime::now(), hour).unwrap();
        let svid = SvidSource::new(Svid::new(chain, key).unwrap());
        self.dial(protocol, Some(&svid)).await
    }

    /// Connects using `protocol`, with `svid` or without a certificate.
    pub(crate) async fn dial(&self, protocol: &[u8], svid: Option<&SvidSource>) -> Client {
        let node = &self.state.replica.node;
        let bundles: &BundleStore = node.bundles();
        let rule = ServerRule::GatewayNode(node.spiffe_id());
        let tls = client_config(rule, bundles, svid, protocol).unwrap();
        let local = IpAddr::V4(Ipv4Addr::LOCALHOST);
        let endpoint = BootstrapEndpoint::bind(local, &TransportSettings::default()).unwrap();
        let connecting =
            endpoint.connect(self.listen, node.cluster().id, node.id(), tls, "gateway").unwrap();
        let connection = tokio::time::timeout(SOON, connecting).await.unwrap().unwrap();
        Client { connection, _endpoint: endpoint }
    }

    /// The gateway's metrics as text.
    pub(crate) fn metrics(&self) -> String {
        let metrics = causeway_runtime::Metrics::new();
        metrics.registry(|registry| self.state.metrics.register(registry));
        metrics.encode()
    }

    /// Waits until the gateway's metrics contain `line`.
    pub(crate) async fn shows(&self, line: &str) {
        let deadline = tokio::time::Instant::now() + SOON;
        while !self.metrics().lines().any(|found| found == line) {
            assert!(tokio::time::Instant::now() < deadline, "{line} is not in {}", self.metrics());
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    pub(crate) async fn stop(self) {
        self.state.endpoint.close(CloseCode::GoingAway, "the test is over");
        self.state.replica.registry.shutdown().await.unwrap();
        self.state.tasks.shutdown(Duration::from_secs(5)).await.unwrap();
    }
}

/// A connection to the gateway and its QUIC endpoint.
pub(crate) struct Client {
    pub(crate) connection: Connection,
    _endpoint: BootstrapEndpoint,
}

/// A linked cluster.
pub(crate) fn cluster_facts(name: &str, id: u32) -> ClusterFacts {
    ClusterFacts {
        name: name.parse().unwrap(),
        id: id.try_into().unwrap(),
        trust_domain: format!("{name}.mesh").parse().unwrap(),
        locality: Locality { region: name.into(), zone: "a".into() },
    }
}

/// A gateway of a linked cluster.
pub(crate) fn gateway_facts(node: u64) -> GatewayFacts {
    GatewayFacts {
        node: NodeId(node),
        role: GatewayRole::Gateway,
        locality: Locality { region: "phx".into(), zone: "a".into() },
        cluster_addrs: vec!["127.9.0.1:7443".parse().unwrap()],
        link_addrs: vec!["127.9.0.2:7443".parse().unwrap()],
    }
}

/// A temporary tmpfs mount, unmounted on drop.
pub(crate) struct Mounted(pub(crate) tempfile::TempDir);

impl Mounted {
    /// Mounts a tmpfs of `kib` KiB. Returns `None` if that fails, because mounting requires root.
    pub(crate) fn of(kib: usize) -> Option<Self> {
        let dir = tempfile::tempdir().unwrap();
        let options = format!("size={kib}k");
        let mut mount = std::process::Command::new("mount");
        mount.args(["-t", "tmpfs", "-o", &options, "causeway-test"]).arg(dir.path());
        let mounted = mount.output().is_ok_and(|output| output.status.success());
        if !mounted {
            writeln!(std::io::stderr(), "SKIPPED small disk: mounting needs root").unwrap();
        }
        mounted.then_some(Self(dir))
    }

    pub(crate) fn remount(&self, options: &str) {
        let options = format!("remount,{options}");
        let done = std::process::Command::new("mount")
            .args(["-o", &options])
            .arg(self.0.path())
            .status()
            .unwrap();
        assert!(done.success());
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        let _ = std::process::Command::new("umount").arg(self.0.path()).status();
    }
}
