//! The services that the workload serves: configured ones, and those a platform controller assigns
//! at run time.

mod bindings;
mod exposure_check;

pub(crate) use bindings::BindingSources;
#[cfg(test)]
pub(crate) use bindings::port_bindings;
pub(crate) use exposure_check::watch_exposure;

use crate::config::{ServeSpec, SidecarConfig, services};
use crate::health::{self, HealthCallback, HealthMetrics, RefusingPorts};
use crate::inbound::AppConnector;
use causeway_control::ControlClient;
use causeway_model::{Health, PortSet, ServiceName};
use causeway_runtime::{Readiness, Tasks};
use causeway_wire::control::{Assigned, MAX_SERVED, ServedService};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// How long a removed port still accepts streams, until clients have learned of the removal.
const REMOVAL_DELAY: Duration = Duration::from_secs(2);

/// The ports that currently accept streams.
pub(crate) type ServedPorts = watch::Receiver<Arc<Vec<ServeSpec>>>;

/// The health of each service, combined from application checks and the platform's status.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServedHealth(Arc<Mutex<HealthSources>>);

#[derive(Debug, Default)]
struct HealthSources {
    application: BTreeMap<ServiceName, Health>,
    platform: BTreeMap<ServiceName, Health>,
}

impl HealthSources {
    fn health(&self, service: &ServiceName) -> Health {
        let of = |sources: &BTreeMap<ServiceName, Health>| {
            sources.get(service).copied().unwrap_or_default()
        };
        match (of(&self.platform), of(&self.application)) {
            (Health::Draining, _) | (_, Health::Draining) => Health::Draining,
            (platform, application) => platform.max(application),
        }
    }
}

impl ServedHealth {
    /// Starts from the initially `registered` services.
    pub(crate) fn new(registered: &[ServedService]) -> Self {
        let application =
            registered.iter().map(|served| (served.name.clone(), served.health)).collect();
        Self(Arc::new(Mutex::new(HealthSources { application, ..HealthSources::default() })))
    }

    /// Returns a callback that takes check results and reports the combined health to gateways.
    pub(crate) fn callback(&self, control: &ControlClient) -> HealthCallback {
        let service_health = self.clone();
        let control = control.clone();
        Arc::new(move |service, health| {
            // held while reporting, to keep changes in order
            let mut sources = service_health.0.lock();
            sources.application.insert(service.clone(), health);
            control.report_health(service, sources.health(service));
        })
    }
}

/// Merges configured and assigned ports, up to the limits on services and ports. Configured ports
/// win.
fn merge_assigned(configured: &[ServeSpec], assigned: &Assigned) -> Vec<ServeSpec> {
    let mut all = configured.to_vec();
    let mut taken: BTreeSet<_> =
        all.iter().map(|serve| (serve.service.clone(), serve.port.key())).collect();
    let mut count: BTreeMap<ServiceName, usize> = BTreeMap::new();
    all.iter().for_each(|serve| *count.entry(serve.service.clone()).or_default() += 1);
    for service in &assigned.services {
        for port in &service.ports {
            let fits = match count.get(&service.name) {
                Some(ports) => *ports < PortSet::MAX,
                None => count.len() < MAX_SERVED,
            };
            if fits && taken.insert((service.name.clone(), port.port.key())) {
                *count.entry(service.name.clone()).or_default() += 1;
                all.push(ServeSpec {
                    service: service.name.clone(),
                    port: port.port,
                    upstream: port.target,
                    host: None,
                });
            }
        }
    }
    all
}

/// Applies a controller's assignments.
pub(crate) struct AssignmentFollower {
    pub(crate) config: SidecarConfig,
    pub(crate) control: ControlClient,
    pub(crate) app: AppConnector,
    pub(crate) service_health: ServedHealth,
    pub(crate) metrics: HealthMetrics,
    pub(crate) served: watch::Sender<Arc<Vec<ServeSpec>>>,
    pub(crate) tasks: Tasks,
    pub(crate) readiness: Readiness,
}

impl AssignmentFollower {
    /// Runs until the tasks are cancelled.
    pub(crate) async fn run(self) {
        let mut assigned = self.control.assigned();
        let end = self.tasks.token();
        if self.config.instance.is_none() {
            // keep the sender alive for the receivers
            return end.cancelled().await;
        }
        // the health checks of the assigned services
        let mut checks: Option<Tasks> = None;
        let mut forget_at: Option<Instant> = None;
        let mut now = self.config.serve.clone();
        loop {
            let assignment = assigned.borrow_and_update().clone();
            if let Some(assignment) = assignment {
                let next = merge_assigned(&self.config.serve, &assignment);
                if next != now {
                    checks.take().iter().for_each(Tasks::cancel);
                    checks = Some(self.serve(&assignment, &next).await);
                    forget_at = Some(Instant::now() + REMOVAL_DELAY);
                    now = next;
                } else {
                    self.set_platform(&assignment);
                }
            }
            tokio::select! {
                () = end.cancelled() => return,
                changed = assigned.changed() => if changed.is_err() { return },
                () = sleep_until(forget_at.unwrap_or_else(Instant::now)),
                if forget_at.is_some() => {
                    forget_at = None;
                    self.app.set_served(&self.config, &now);
                    self.served.send_replace(Arc::new(now.clone()));
                }
            }
        }
    }

    /// Serves `next`, plus the previous ports for a short time. Returns the health check tasks of
    /// the assigned ports.
    async fn serve(&self, assignment: &Assigned, next: &[ServeSpec]) -> Tasks {
        let before = Arc::clone(&self.served.borrow());
        let is_gone = |old: &&ServeSpec| {
            !next.iter().any(|new| (&new.service, new.port.key()) == (&old.service, old.port.key()))
        };
        let taken: Vec<ServeSpec> =
            next.iter().chain(before.iter().filter(is_gone)).cloned().collect();
        self.app.set_served(&self.config, &taken);
        self.served.send_replace(Arc::new(taken));

        let is_assigned = |serve: &&ServeSpec| !self.config.serve.contains(serve);
        let assigned: Vec<ServeSpec> = next.iter().filter(is_assigned).cloned().collect();
        let config = SidecarConfig { serve: assigned, health: Vec::new(), ..self.config.clone() };
        let refusing = RefusingPorts::find(&config, &self.app).await;
        {
            let mut sources = self.service_health.0.lock();
            for service in config.services().keys().filter(|service| !self.is_configured(service)) {
                sources
                    .application
                    .insert(service.clone(), health::initial_health(&config, &refusing, service));
            }
        }
        let checks = self.tasks.child();
        let on_change = self.service_health.callback(&self.control);
        health::start(
            &config,
            &self.app,
            &refusing,
            on_change,
            &self.metrics,
            &checks,
            &self.readiness,
        );
        if self.app.reports_closed_ports {
            self.app.closed_ports.report_now(&self.control);
        }
        self.register(assignment, next);
        let names: Vec<String> = services(next).keys().map(ToString::to_string).collect();
        tracing::info!(
            services = names.join(" "),
            "the controller updated the services of this workload"
        );
        checks
    }

    fn is_configured(&self, service: &ServiceName) -> bool {
        self.config.serve.iter().any(|serve| serve.service == *service)
    }

    fn register(&self, assignment: &Assigned, next: &[ServeSpec]) {
        // held while reporting, as in `ServedHealth::callback`
        let mut sources = self.service_health.0.lock();
        sources.platform = platform(assignment);
        let served = services(next).into_iter();
        let served = served.map(|(name, ports)| ServedService {
            health: sources.health(&name),
            name,
            ports,
        });
        self.control.serve(served.collect());
    }

    /// Applies an assignment in which only the health changed.
    fn set_platform(&self, assignment: &Assigned) {
        let mut sources = self.service_health.0.lock();
        sources.platform = platform(assignment);
        for service in &assignment.services {
            self.control.report_health(&service.name, sources.health(&service.name));
        }
    }
}

fn platform(assignment: &Assigned) -> BTreeMap<ServiceName, Health> {
    assignment.services.iter().map(|service| (service.name.clone(), service.health)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::control::{AssignedPort, AssignedService};

    fn service(name: &str, ports: &[(&str, u16)]) -> AssignedService {
        let port = |(port, target): &(&str, u16)| AssignedPort {
            port: port.parse().unwrap(),
            target: ([127, 0, 0, 1], *target).into(),
        };
        AssignedService {
            name: name.parse().unwrap(),
            ports: ports.iter().map(port).collect(),
            health: Health::Healthy,
        }
    }

    #[test]
    fn the_ports_of_an_instance_are_known_once_the_controller_says_so() {
        let text = "state-dir = \"s\"\ninstance = \"pod\"";
        let config = SidecarConfig::from_toml("x".as_ref(), text, Default::default()).unwrap();
        let known = |services: Option<Vec<_>>| {
            let assigned = services.map(|services| Assigned { services, ..Assigned::default() });
            let ports = port_bindings(&config, [].iter(), assigned.as_ref());
            (ports.is_complete, ports.bindings.len())
        };
        let web = service("web.shop", &[("80", 8080)]);
        assert_eq!([known(None), known(Some(vec![]))], [(false, 0); 2]);
        assert_eq!(known(Some(vec![web.clone()])), (false, 1));
        assert_eq!(known(Some(vec![web, service("causeway-workload.shop", &[])])), (true, 1));
    }

    #[test]
    fn a_service_that_leaves_and_returns_has_its_rules_at_every_step() {
        let text = "state-dir = \"s\"\ninstance = \"pod\"";
        let config = SidecarConfig::from_toml("x".as_ref(), text, Default::default()).unwrap();
        let db = service("db.shop", &[("5432", 5432)]);
        let assigned = Assigned { services: vec![db.clone()], ..Assigned::default() };
        let specs = merge_assigned(&[], &assigned);
        let rules_of = |name: &ServiceName| Some((name.clone(), Default::default()));
        let mut history = causeway_control::AssignmentHistory::default();
        history.record(&assigned);
        for (is_assigned, is_served) in [(true, true), (false, true), (false, false), (true, false)]
        {
            let served = if is_served { &specs[..] } else { &[] };
            let mut rules = BTreeMap::new();
            let assigned = is_assigned.then_some(&assigned);
            let defaults = Default::default();
            BindingSources { config: &config, served, assigned, history: &history, defaults }
                .bind(&mut rules, rules_of);
            assert!(rules.contains_key(&db.name), "assigned {is_assigned}, served {is_served}");
        }
    }

    #[test]
    fn configured_ports_come_first_and_limits_hold() {
        let configured = ["web.shop:80=127.0.0.1:1".parse().unwrap()];
        let told = |services| Assigned { revision: 1, services, ..Assigned::default() };
        let some = merge_assigned(
            &configured,
            &told(vec![service("web.shop", &[("80/http", 8080), ("90", 9090)])]),
        );
        let upstreams: Vec<u16> = some.iter().map(|serve| serve.upstream.port()).collect();
        assert_eq!(upstreams, [1, 9090]);
        let many = (0..MAX_SERVED).map(|n| service(&format!("s{n}.shop"), &[("80", 1)])).collect();
        assert_eq!(services(&merge_assigned(&configured, &told(many))).len(), MAX_SERVED);
        let ports: Vec<String> = (1..=2 * PortSet::MAX).map(|port| port.to_string()).collect();
        let ports: Vec<(&str, u16)> = ports.iter().map(|port| (port.as_str(), 1)).collect();
        let many = merge_assigned(&[], &told(vec![service("a.b", &ports)]));
        assert_eq!(services(&many).len(), 1, "a service with too many ports would be none");
    }

    #[test]
    fn a_service_is_healthy_if_platform_and_application_are() {
        let name: ServiceName = "web.shop".parse().unwrap();
        let health = |platform, application| {
            let of = |health| BTreeMap::from([(name.clone(), health)]);
            HealthSources { application: of(application), platform: of(platform) }.health(&name)
        };
        use Health::{Draining, Healthy, Unhealthy};
        assert_eq!(health(Healthy, Healthy), Healthy);
        assert_eq!(
            (health(Unhealthy, Healthy), health(Healthy, Unhealthy)),
            (Unhealthy, Unhealthy)
        );
        assert_eq!(health(Draining, Unhealthy), Draining);
        assert_eq!(HealthSources::default().health(&name), Healthy);
    }
}
