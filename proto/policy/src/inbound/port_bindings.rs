//! Which services lead to which port of the application.

use causeway_model::{PortKey, Protocol, ServiceName, ServicePort, Transport};
use std::net::{Ipv4Addr, SocketAddr};

/// A service port and the application behind it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PortBinding {
    /// The service.
    pub service: ServiceName,
    /// The port of the service.
    pub port: ServicePort,
    /// The address of the application.
    pub application: SocketAddr,
}

impl PortBinding {
    /// The port of the application.
    pub fn application_port(&self) -> PortKey {
        PortKey { port: self.application.port(), ..self.port.key() }
    }

    /// Whether `other` belongs to another service and may reach the same socket. One that is
    /// reached over loopback may listen on every address.
    pub fn shares_port_with(&self, other: &Self) -> bool {
        let own = self.application.ip();
        let theirs = other.application.ip();
        self.application_port() == other.application_port()
            && self.service != other.service
            && (own == theirs || own.is_loopback() || theirs.is_loopback())
    }
}

/// A selection of [`PortBinding`]s.
#[derive(Clone, Copy, Debug)]
pub enum PortScope<'a> {
    /// Those of other services that share the application port of this service port.
    SharedWith(&'a ServiceName, PortKey),
    /// All that lead to this application port.
    Application(PortKey),
}

/// The bindings of a workload.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PortBindings {
    /// If a service port is listed twice, calls go to the first.
    pub bindings: Vec<PortBinding>,
    /// Those that were removed, and whose policies still protect the application port.
    pub retained: Vec<PortBinding>,
    /// The other removed ones. They only apply to the calls that had begun.
    pub former: Vec<PortBinding>,
    /// Whether a port without a binding is known to belong to no service.
    pub is_complete: bool,
    /// The name whose policies protect such a port.
    pub other_ports: Option<ServiceName>,
}

impl PortBindings {
    pub(super) fn find(&self, service: &ServiceName, port: PortKey) -> Option<&PortBinding> {
        self.protecting()
            .chain(&self.former)
            .find(|one| one.port.key() == port && one.service == *service)
    }

    /// Those whose policies apply to new calls.
    pub(super) fn protecting(&self) -> impl Iterator<Item = &PortBinding> {
        self.bindings.iter().chain(&self.retained)
    }

    /// The binding that stands in for a TCP port of no service.
    pub(super) fn fallback(&self, scope: PortScope<'_>) -> Option<PortBinding> {
        let PortScope::Application(PortKey { port, transport: Transport::Tcp }) = scope else {
            return None;
        };
        let service = self.other_ports.as_ref()?;
        if self.select(scope).next().is_some() {
            return None;
        }
        Some(PortBinding {
            service: service.clone(),
            port: ServicePort { port, protocol: Protocol::Tcp },
            application: (Ipv4Addr::UNSPECIFIED, port).into(),
        })
    }

    pub(super) fn select(&self, scope: PortScope<'_>) -> impl Iterator<Item = &PortBinding> {
        let (called, port) = match scope {
            PortScope::SharedWith(service, port) => (self.find(service, port), None),
            PortScope::Application(port) => (None, Some(port)),
        };
        self.protecting().filter(move |one| {
            port == Some(one.application_port())
                || called.is_some_and(|called| called.shares_port_with(one))
        })
    }
}
