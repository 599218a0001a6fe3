//! The production client state with a real state directory, but without tasks or connections.

use super::cluster::Registry;
use super::kinds::{CA, query, service};
use crate::bootstrap::{Enroller, ExpectedCluster, JoinedSidecar, RestoredState};
use crate::client::ControlClient;
use crate::client::configuration_feed::ConfigurationFeed;
use crate::client::shared_state::ClientState;
use crate::config::{ControlConfig, WorkloadConfig};
use crate::state_dir::{StateDir, StateSnapshot};
use crate::store::IncarnationError;
use causeway_identity::{BundleStore, KeyPair, Svid, SvidSource};
use causeway_model::{ClusterFacts, ClusterId, Health, Locality, PortSet};
use causeway_transport::{Overlay, TransportSettings};
use causeway_wire::control::ServedService;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::task::{Context, Waker};
use std::time::{Duration, SystemTime};

pub(super) struct Sidecar {
    pub(super) client: ControlClient,
    /// What would be on disk after a crash.
    saved: StateSnapshot,
}

/// How a sidecar's previous process ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exit {
    Stopped,
    /// It has only completed the saves that do not wait.
    Killed,
    /// An earlier release has rewritten the state file since.
    RolledBack,
}

impl Sidecar {
    /// Starts with `saved`, and attaches to `gateway` of `registry`.
    pub(super) fn start(
        saved: Option<StateSnapshot>,
        registry: &Registry,
        gateway: usize,
    ) -> Result<Self, IncarnationError> {
        let bundles = BundleStore::new();
        let trusted = saved.as_ref().map_or(vec![CA.bundle()], |saved| saved.bundles.clone());
        bundles.replace_all(trusted).unwrap();
        let mut restored = saved.map(RestoredState::from).unwrap_or_default();
        let attached = registry.attached(gateway);
        restored.attach(&registry.origin(gateway), &attached)?;

        let cluster = ClusterFacts {
            name: "iad".parse().unwrap(),
            id: ClusterId::new(7).unwrap(),
            trust_domain: CA.trust_domain().clone(),
            locality: Locality { region: "r".into(), zone: "z".into() },
        };
        let served =
            ServedService { name: service(), ports: PortSet::default(), health: Health::Healthy };
        let config = WorkloadConfig {
            serve: vec![served],
            instance: Some("pod".into()),
            ..WorkloadConfig::default()
        };
        let key = KeyPair::generate().unwrap();
        let svid = issue_svid(key.clone());
        let settings = TransportSettings::default();
        let overlay = Overlay::bind((Ipv4Addr::LOCALHOST, 0).into(), &settings).unwrap();
        let expected = ExpectedCluster { id: cluster.id, trust_domain: CA.trust_domain().clone() };
        let ip = Ipv4Addr::LOCALHOST.into();
        let enroller =
            Enroller::new(expected, &config, Vec::new(), key, None, bundles.clone(), ip, settings);
        let joined = JoinedSidecar {
            is_locality_assumed: true,
            config,
            svid,
            bundles,
            cluster,
            attached,
            restored,
            state: None,
            enroller,
        };
        let (shared, _) = ClientState::new(joined, overlay, ControlConfig::default());
        shared.addresses.watch(query());
        let saved = shared.snapshot();
        Ok(Self { client: ControlClient { shared: Arc::new(shared) }, saved })
    }

    pub(super) fn connect(&self, registry: &Registry, gateway: usize) -> ConfigurationFeed {
        let protocol = registry.gateways[gateway].protocol;
        let shared = Arc::clone(&self.client.shared);
        ConfigurationFeed::open(shared, &registry.origin(gateway), protocol).unwrap()
    }

    /// Saves if the client has asked for that to happen at once.
    pub(super) fn save_if_urgent(&mut self) {
        let request = std::pin::pin!(self.client.shared.storage.wait_urgent());
        if request.poll(&mut Context::from_waker(Waker::noop())).is_ready() {
            self.saved = self.client.shared.snapshot();
        }
    }

    /// What the next process would read from the state directory.
    pub(super) fn state_after(&self, exit: Exit) -> Option<StateSnapshot> {
        let saved = match exit {
            Exit::Killed => self.saved.clone(),
            Exit::Stopped => self.client.shared.snapshot(),
            Exit::RolledBack => {
                StateSnapshot { store: Default::default(), ..self.client.shared.snapshot() }
            }
        };
        let dir = tempfile::tempdir().unwrap();
        StateDir::open(dir.path(), None).unwrap().0.save_snapshot(&saved).unwrap();
        StateDir::open(dir.path(), None).unwrap().1.snapshot
    }
}

fn issue_svid(key: KeyPair) -> SvidSource {
    let id = "spiffe://iad.mesh/ns/shop/sa/pay".parse().unwrap();
    let lifetime = Duration::from_secs(3600);
    let chain = CA.sign_svid(&key.csr().unwrap(), &id, SystemTime::now(), lifetime).unwrap();
    SvidSource::new(Svid::new(chain, key).unwrap())
}
