//! The service ports that a controller has assigned to this workload so far.
//!
//! Leaving a service must not open a port. So the service's access policies keep applying to it
//! until a service that the workload has joined later leads there.

use causeway_model::{PortKey, ServiceName};
use causeway_wire::control::{Assigned, AssignedPort, AssignedService};
use serde::{Deserialize, Serialize};

const MAX_FORMER_PORTS: usize = 1024;

/// A service port that is or was assigned.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecordedPort {
    /// The service.
    pub service: ServiceName,
    /// Its port, and the application behind it.
    pub port: AssignedPort,
    /// The generation in which it was last added.
    joined: u64,
    state: PortState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum PortState {
    Assigned,
    Removed,
    /// Removed, and a later service has its application port.
    Replaced,
}

impl RecordedPort {
    /// Whether the service's policies apply to the application port, even if it is not assigned.
    /// A proxy's target belongs to another workload.
    pub fn protects_target(&self) -> bool {
        self.state != PortState::Replaced && self.port.target.ip().is_loopback()
    }

    fn application_port(&self) -> PortKey {
        PortKey { port: self.port.target.port(), ..self.port.port.key() }
    }
}

/// The assigned ports, and then the former ones, the latest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AssignmentHistory {
    ports: Vec<RecordedPort>,
    /// Ends with a complete assignment, because a new pod joins its services in any order.
    generation: u64,
}

impl AssignmentHistory {
    /// All recorded ports.
    pub fn ports(&self) -> &[RecordedPort] {
        &self.ports
    }

    /// Records the current assignment.
    pub fn record(&mut self, assigned: &Assigned) {
        let mut former = std::mem::take(&mut self.ports);
        for AssignedService { name, ports, .. } in &assigned.services {
            for port in ports {
                let known = former.iter().position(|one| one.port == *port && one.service == *name);
                let known = known.map(|index| former.remove(index));
                let kept = known.filter(|one| one.state == PortState::Assigned);
                self.ports.push(kept.unwrap_or_else(|| RecordedPort {
                    service: name.clone(),
                    port: *port,
                    joined: self.generation,
                    state: PortState::Assigned,
                }));
            }
        }
        // an incomplete assignment does not tell what was removed
        if assigned.services.iter().any(AssignedService::marks_complete) {
            former.iter_mut().for_each(|one| one.state = self.state_after_removal(one));
            if self.ports.iter().chain(&former).any(|one| one.joined == self.generation) {
                self.generation += 1;
            }
        }
        former.sort_by_key(|one| one.state);
        former.truncate(MAX_FORMER_PORTS);
        self.ports.append(&mut former);
    }

    fn state_after_removal(&self, removed: &RecordedPort) -> PortState {
        let replaces = |one: &RecordedPort| {
            one.joined > removed.joined && one.application_port() == removed.application_port()
        };
        if removed.state == PortState::Replaced || self.ports.iter().any(replaces) {
            PortState::Replaced
        } else {
            PortState::Removed
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::Health;

    /// The services that protect a port after `steps`. Each lists its services, which lead to port
    /// 5432 unless their name is `metrics`. A step with a `?` is incomplete.
    fn protecting(steps: &[&str]) -> String {
        let service = |name: &str| {
            let target = ([127, 0, 0, 1], if name == "metrics" { 9187 } else { 5432 }).into();
            let port = AssignedPort { port: "80".parse().unwrap(), target };
            let ports = if name == "causeway-workload" { Vec::new() } else { vec![port] };
            let name = format!("{name}.shop").parse().unwrap();
            AssignedService { name, ports, health: Health::Healthy }
        };
        let mut history = AssignmentHistory::default();
        for step in steps {
            let marker = (!step.contains('?')).then_some("causeway-workload");
            let names = step.split_whitespace().filter(|name| *name != "?").chain(marker);
            let assigned =
                Assigned { services: names.map(service).collect(), ..Assigned::default() };
            history.record(&assigned);
            let once = history.clone();
            history.record(&assigned);
            assert_eq!(history, once, "repeating {step:?}");
        }
        let ports = history.ports().iter().filter(|one| one.protects_target());
        let mut names: Vec<_> = ports.map(|one| one.service.to_string()).collect();
        names.sort();
        names.join(" ").replace(".shop", "")
    }

    #[test]
    fn a_service_protects_its_port_until_a_later_one_has_it() {
        for (steps, expected) in [
            (&["live", ""][..], "live"),
            (&["blue", "blue live", "blue"], "blue live"),
            (&["live ?", "blue live", "blue"], "blue live"),
            (&["blue live", "blue", "?", "blue"], "blue live"),
            (&["live", "", "metrics"], "live metrics"),
            (&["primary", "", "replica"], "replica"),
            (&["primary", "primary replica", "replica"], "replica"),
            (&["primary", "replica", ""], "replica"),
            (&["primary", "replica", "primary"], "primary"),
        ] {
            assert_eq!(protecting(steps), expected, "{steps:?}");
        }
    }
}
