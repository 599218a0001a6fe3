//! Collects the ports at which checks are refused, so that clients can be refused too.

use causeway_control::ControlClient;
use causeway_model::{MAX_CLOSED_PORTS, ServiceName};
use tokio::sync::watch;

/// A port is listed once for each of its checks that is refused. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(crate) struct ClosedApplicationPorts(watch::Sender<Vec<(ServiceName, u16)>>);

/// Lists a port until it is dropped.
pub(crate) struct ClosedPortGuard(ClosedApplicationPorts, (ServiceName, u16));

impl ClosedApplicationPorts {
    pub(crate) fn add(&self, service: &ServiceName, port: u16) -> ClosedPortGuard {
        self.0.send_modify(|all| all.push((service.clone(), port)));
        ClosedPortGuard(self.clone(), (service.clone(), port))
    }

    /// Sends each change to the gateways.
    pub(crate) async fn report(self, control: ControlClient) {
        let mut ports = self.0.subscribe();
        ports.mark_changed();
        while ports.changed().await.is_ok() {
            self.report_now(&control);
        }
    }

    pub(crate) fn report_now(&self, control: &ControlClient) {
        // held while reporting, so that an older list cannot replace a newer one
        let ports = self.0.borrow();
        control.report_closed_ports(ports.iter().take(MAX_CLOSED_PORTS).cloned().collect());
    }

    #[cfg(test)]
    pub(crate) fn all(&self) -> Vec<(ServiceName, u16)> {
        self.0.borrow().clone()
    }
}

impl Drop for ClosedPortGuard {
    fn drop(&mut self) {
        let Self(ClosedApplicationPorts(ports), own) = self;
        ports.send_modify(|all| {
            if let Some(index) = all.iter().position(|port| port == own) {
                all.remove(index);
            }
        });
    }
}
