//! The simulated sidecars of one cluster: starts and replaces them, and times their changes.

use crate::latencies::Latencies;
use crate::simulated::{
    ReceivedOfferSummary, SimulatedNetwork, SimulatedSidecar, SimulatedWorkload, token,
};
use causeway_model::{Health, ServiceName, WorkloadId};
use causeway_test_chaos::Admin;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio::time::{interval, timeout};

/// Sidecars per service. A view holds all of them.
const REPLICAS: usize = 10;
/// Services that a sidecar uses, besides the first one, which all use.
const USED: usize = 3;
/// The time between two sidecars of a cold start.
const START_INTERVAL: Duration = Duration::from_millis(1);
/// The time in which as many sidecars are replaced as there are: 1% every 10 s.
const LIFETIME: Duration = Duration::from_secs(1000);
/// A change or reattachment that is not complete by then is recorded with this time.
const TIMEOUT: Duration = Duration::from_secs(300);

pub(super) struct SidecarPopulation {
    workloads: Vec<SimulatedWorkload>,
    pub(super) network: Arc<SimulatedNetwork>,
    /// The sidecar of each workload, once it is attached.
    running: Mutex<BTreeMap<usize, Arc<SimulatedSidecar>>>,
    subscribers: BTreeMap<ServiceName, Vec<usize>>,
    /// How long each change of a replacement took to reach its last subscriber.
    pub(super) delays: Mutex<Latencies>,
}

impl SidecarPopulation {
    /// Creates the services and tokens of `count` workloads.
    pub(super) fn new(admin: &Admin, count: usize, network: Arc<SimulatedNetwork>) -> Arc<Self> {
        let name = |number: usize| format!("app{number}.shop").parse::<ServiceName>().unwrap();
        let services = count.div_ceil(REPLICAS);
        let tokens: Vec<_> = (0..services)
            .map(|index| token(admin, &[name(index)], &format!("app{index}")))
            .collect();
        let mut workloads = Vec::new();
        let mut subscribers = BTreeMap::<_, Vec<_>>::new();
        for number in 0..count {
            let own = number / REPLICAS;
            let others = (own..own + USED).map(|next| 1 + next % (services - 1));
            let uses: Vec<_> = others.chain([0]).map(name).collect();
            uses.iter()
                .for_each(|service| subscribers.entry(service.clone()).or_default().push(number));
            let token = tokens[own].clone();
            let serves = vec![name(own)];
            workloads.push(SimulatedWorkload { token, serves, uses });
        }
        let (running, delays) = Default::default();
        Arc::new(Self { workloads, network, running, subscribers, delays })
    }

    pub(super) fn attached(&self) -> usize {
        self.running.lock().unwrap().len()
    }

    /// Starts all sidecars, and waits until they are attached.
    pub(super) async fn start_all(self: &Arc<Self>, at_once: usize) {
        let mut starting = JoinSet::new();
        let mut tick = interval(START_INTERVAL);
        for number in 0..self.workloads.len() {
            if starting.len() >= at_once {
                starting.join_next().await.transpose().expect("a sidecar starts");
            }
            tick.tick().await;
            let all = self.clone();
            starting.spawn(async move {
                let sidecar = SimulatedSidecar::start(&all.network, &all.workloads[number]).await;
                all.add_when_attached(number, sidecar).await;
            });
        }
        starting.join_all().await;
    }

    async fn add_when_attached(&self, number: usize, sidecar: Arc<SimulatedSidecar>) {
        sidecar.wait_attached(None).await;
        self.running.lock().unwrap().insert(number, sidecar);
    }

    /// Replaces sidecars at a steady rate until `end` completes, and waits for those replacements.
    /// The service that all use is left alone.
    pub(super) async fn replace_during<T>(self: &Arc<Self>, end: impl Future<Output = T>) -> T {
        let count = self.workloads.len();
        let mut tick = interval(LIFETIME / u32::try_from(count).unwrap());
        let mut replacing = JoinSet::new();
        let mut end = std::pin::pin!(end);
        let mut position = rand::random_range(0..count);
        loop {
            tokio::select! {
                _ = tick.tick() => {
                    // A large prime visits every sidecar before it repeats one.
                    position = (position + 104_729) % (count - REPLICAS);
                    replacing.spawn(self.clone().replace(REPLICAS + position));
                }
                result = &mut end => {
                    timeout(TIMEOUT, replacing.join_all()).await.expect("replacements attach");
                    return result;
                }
            }
        }
    }

    async fn replace(self: Arc<Self>, number: usize) {
        let Some(old) = self.running.lock().unwrap().remove(&number) else { return };
        old.stop();
        let removed = self.time_change(number, old.workload(), None).await;
        let new = SimulatedSidecar::start(&self.network, &self.workloads[number]).await;
        new.wait_registered().await;
        let added = self.time_change(number, new.workload(), Some(Health::Healthy)).await;
        self.add_when_attached(number, new).await;
        let mut delays = self.delays.lock().unwrap();
        delays.add(removed);
        delays.add(added);
    }

    /// Changes an endpoint of the service that all use. Returns the time until all see it.
    pub(super) async fn change_common_service(&self, health: Health) -> Duration {
        let server = self.running.lock().unwrap()[&0].clone();
        server.report_health(&self.workloads[0].serves[0], health);
        self.time_change(0, server.workload(), Some(health)).await
    }

    async fn time_change(
        &self,
        of: usize,
        instance: WorkloadId,
        health: Option<Health>,
    ) -> Duration {
        let service = &self.workloads[of].serves[0];
        let is_current = |offer: Option<&ReceivedOfferSummary>| {
            let mut endpoints = offer.iter().flat_map(|offer| &offer.endpoints);
            endpoints.find(|endpoint| endpoint.0 == instance).map(|endpoint| endpoint.1) == health
        };
        time(async {
            for subscriber in self.sidecars(self.subscribers[service].iter().copied()) {
                subscriber.wait_seen(service, is_current).await;
            }
        })
        .await
    }

    /// The time until every sidecar has two sessions without the `dead` gateway.
    pub(super) async fn time_reattachment(&self, dead: usize) -> Duration {
        time(async {
            for sidecar in self.sidecars(0..self.workloads.len()) {
                sidecar.wait_attached(Some(dead)).await;
            }
        })
        .await
    }

    fn sidecars(&self, numbers: impl Iterator<Item = usize>) -> Vec<Arc<SimulatedSidecar>> {
        let running = self.running.lock().unwrap();
        numbers.filter_map(|number| running.get(&number).cloned()).collect()
    }
}

async fn time(work: impl Future<Output = ()>) -> Duration {
    let begun = Instant::now();
    // Yielding between thousands of checks would add the scheduler's delay to each.
    let _ = timeout(TIMEOUT, tokio::task::unconstrained(work)).await;
    begun.elapsed()
}
