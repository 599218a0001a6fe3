//! A simulated sidecar. It sends the handshakes, messages and probes of an idle real one, at a
//! fraction of the cost, so that 10,000 fit on two cores beside their gateways.

mod enrollment;
mod network;
mod probes;
mod socket;
mod stream;

pub(crate) use enrollment::token;
pub(crate) use network::SimulatedNetwork;

use causeway_model::{Backoff, Health, ServiceName, WorkloadId};
use causeway_runtime::clock::{unix_now, unix_secs};
use causeway_wire::control::{
    Deregister, Register, ReportHealth, ServedService, Subscribe, ToSidecar, WatchInstances,
};
use causeway_wire::join_token::JoinToken;
use causeway_wire::telemetry::{IDLE_STATUS_INTERVAL, SidecarStatus, TrafficReport};
use enrollment::SimulatedInstance;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use stream::SimulatedStream;
use tokio::sync::watch;
use tokio::time::{interval, sleep, timeout};
use tokio_util::sync::CancellationToken;

/// These are the values of a real sidecar.
const SESSIONS: usize = 2;
const RECONNECT_JITTER: Duration = Duration::from_secs(3);
const OVERLOADED_BACKOFF: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(15));
const DEREGISTER_TIMEOUT: Duration = Duration::from_secs(1);

/// What a sidecar and its replacements have in common.
pub(crate) struct SimulatedWorkload {
    pub(crate) token: JoinToken,
    pub(crate) serves: Vec<ServiceName>,
    pub(crate) uses: Vec<ServiceName>,
}

/// What is kept of the first offer in a view.
pub(crate) struct ReceivedOfferSummary {
    pub(crate) healthy: u32,
    pub(crate) endpoints: Vec<(WorkloadId, Health)>,
}

/// The latest view of each service in one session, and when it arrived.
type ReceivedViews = BTreeMap<ServiceName, (Instant, Option<ReceivedOfferSummary>)>;

pub(crate) struct SimulatedSidecar {
    network: Arc<SimulatedNetwork>,
    instance: SimulatedInstance,
    uses: Vec<ServiceName>,
    health: watch::Sender<BTreeMap<ServiceName, Health>>,
    /// The gateways that it has or opens a session with.
    chosen: Mutex<Vec<usize>>,
    /// The registered sessions, by gateway.
    sessions: watch::Sender<BTreeMap<usize, ReceivedViews>>,
    stop: CancellationToken,
}

impl SimulatedSidecar {
    /// Joins with a new key and address, and starts to open sessions.
    pub(crate) async fn start(
        network: &Arc<SimulatedNetwork>,
        workload: &SimulatedWorkload,
    ) -> Arc<Self> {
        let health = workload.serves.iter().map(|name| (name.clone(), Health::Healthy));
        let sidecar = Arc::new(Self {
            network: network.clone(),
            instance: Box::pin(SimulatedInstance::enroll(network, &workload.token)).await,
            uses: workload.uses.clone(),
            health: watch::Sender::new(health.collect()),
            chosen: Mutex::default(),
            sessions: watch::Sender::default(),
            stop: CancellationToken::new(),
        });
        for number in 0..sidecar.wanted_sessions() {
            tokio::spawn(sidecar.clone().keep_session(number == 0));
        }
        sidecar
    }

    pub(crate) fn workload(&self) -> WorkloadId {
        self.instance.workload
    }

    pub(crate) fn report_health(&self, service: &ServiceName, health: Health) {
        self.health.send_modify(|all| _ = all.insert(service.clone(), health));
    }

    /// Deregisters in the background.
    pub(crate) fn stop(&self) {
        self.stop.cancel();
    }

    /// Waits until the first gateway has confirmed its registration.
    pub(crate) async fn wait_registered(&self) {
        let _ = self.sessions.subscribe().wait_for(|sessions| !sessions.is_empty()).await;
    }

    /// Waits until it has all its sessions with gateways other than `dead`, or stops.
    pub(crate) async fn wait_attached(&self, dead: Option<usize>) {
        let mut sessions = self.sessions.subscribe();
        let attached = sessions.wait_for(|sessions| {
            sessions.keys().filter(|gateway| Some(**gateway) != dead).count()
                == self.wanted_sessions()
        });
        self.stop.run_until_cancelled(async { attached.await.is_ok() }).await;
    }

    /// Waits until every session has a view of `service` that `is_wanted`. Returns when the last
    /// one arrived, or `None` if the sidecar stops.
    pub(crate) async fn wait_seen(
        &self,
        service: &ServiceName,
        is_wanted: impl Fn(Option<&ReceivedOfferSummary>) -> bool,
    ) -> Option<Instant> {
        let mut sessions = self.sessions.subscribe();
        let seen = sessions.wait_for(|sessions| {
            let mut views = sessions.values().map(|views| views.get(service));
            !sessions.is_empty()
                && views.all(|view| view.is_some_and(|(_, offer)| is_wanted(offer.as_ref())))
        });
        let seen = self.stop.run_until_cancelled(seen).await?.ok()?;
        seen.values().map(|views| views[service].0).max()
    }

    fn wanted_sessions(&self) -> usize {
        self.network.gateways().min(SESSIONS)
    }

    async fn keep_session(self: Arc<Self>, reports_status: bool) {
        let mut backoff = Backoff::new(OVERLOADED_BACKOFF.0, OVERLOADED_BACKOFF.1);
        while !self.stop.is_cancelled() {
            let gateway = {
                let mut chosen = self.chosen.lock().unwrap();
                let gateway = self.network.choose_gateway(&chosen);
                chosen.push(gateway);
                gateway
            };
            let is_dead = tokio::select! {
                _ = self.run_session(gateway, reports_status) => false,
                () = self.network.wait_dead(gateway) => true,
            };
            let was_registered =
                self.sessions.send_if_modified(|sessions| sessions.remove(&gateway).is_some());
            self.chosen.lock().unwrap().retain(|chosen| *chosen != gateway);
            if was_registered && !is_dead && !self.stop.is_cancelled() {
                self.network.lost_sessions.fetch_add(1, Relaxed);
            }
            let delay = if was_registered {
                backoff.reset();
                RECONNECT_JITTER.mul_f64(rand::random())
            } else {
                backoff.next_delay(rand::random())
            };
            self.stop.run_until_cancelled(sleep(delay)).await;
        }
        self.network.stop_probes(self.instance.host);
    }

    /// Returns `None` if the connection is lost.
    async fn run_session(&self, gateway: usize, reports_status: bool) -> Option<()> {
        let mut health = self.health.subscribe();
        let mut stream = Box::pin(self.open_session(gateway)).await?;
        let mut status = interval(IDLE_STATUS_INTERVAL);
        loop {
            tokio::select! {
                message = stream.receive() => self.handle_message(gateway, message?),
                _ = status.tick(), if reports_status => stream.send(self.status()).await?,
                _ = health.changed() => {
                    let all = health.borrow().clone();
                    for (service, health) in all {
                        stream.send(ReportHealth { service, health }).await?;
                    }
                }
                () = self.stop.cancelled() => break,
            }
        }
        stream.send(Deregister {}).await?;
        timeout(DEREGISTER_TIMEOUT, stream.connection.closed()).await.ok().map(drop)
    }

    async fn open_session(&self, gateway: usize) -> Option<SimulatedStream> {
        let mut stream = self.instance.connect(&self.network, gateway).await?;
        let served = |(name, health): (&ServiceName, &Health)| ServedService {
            name: name.clone(),
            ports: vec!["80/http".parse().unwrap()].try_into().unwrap(),
            health: *health,
        };
        let services = self.health.borrow().iter().map(served).collect();
        let overlay = vec![self.network.address(self.instance.host)];
        stream
            .send(Register {
                request: 1,
                services,
                locality: None,
                weight: 100,
                overlay,
                former: Vec::new(),
                member: None,
                closed_ports: Default::default(),
            })
            .await?;
        stream.send(Subscribe { services: self.uses.clone() }).await?;
        // The gateway then tells it if its own lease ends.
        let instances = vec![(self.instance.cluster(), self.workload())];
        stream.send(WatchInstances { instances }).await?;
        Some(stream)
    }

    fn handle_message(&self, gateway: usize, message: ToSidecar) {
        match message {
            ToSidecar::Registered(_) => {
                self.sessions.send_modify(|all| _ = all.insert(gateway, BTreeMap::new()));
            }
            ToSidecar::Service(view) => self.sessions.send_modify(|all| {
                let views = all.get_mut(&gateway).expect("views follow the registration");
                let offer = view.offers.first().map(|offer| ReceivedOfferSummary {
                    healthy: offer.healthy,
                    endpoints: offer
                        .endpoints
                        .iter()
                        .map(|endpoint| (endpoint.instance, endpoint.health))
                        .collect(),
                });
                views.insert(view.name, (Instant::now(), offer));
            }),
            ToSidecar::InstancesGone(_) if !self.stop.is_cancelled() => {
                self.network.declared_gone.fetch_add(1, Relaxed);
            }
            _ => {}
        }
    }

    fn status(&self) -> TrafficReport {
        let svid_expires_at = unix_secs(self.instance.svid.current().not_after());
        let status =
            SidecarStatus { unix_time: unix_now(), svid_expires_at, ..SidecarStatus::default() };
        TrafficReport { status: Some(status), ..TrafficReport::default() }
    }
}
