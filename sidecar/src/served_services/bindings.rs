//! Lists the services that lead to each port of the application, for authorization.

use crate::config::{ServeSpec, SidecarConfig};
use causeway_control::AssignmentHistory;
use causeway_model::{Defaults, ServiceName};
use causeway_policy::{AccessRules, PortBinding, PortBindings};
use causeway_wire::control::{Assigned, AssignedPort};
use std::collections::{BTreeMap, BTreeSet};

/// What the bindings of a workload depend on.
pub(crate) struct BindingSources<'a> {
    pub(crate) config: &'a SidecarConfig,
    pub(crate) served: &'a [ServeSpec],
    pub(crate) assigned: Option<&'a Assigned>,
    pub(crate) history: &'a AssignmentHistory,
    pub(crate) defaults: Defaults,
}

impl BindingSources<'_> {
    /// The current and former bindings. Adds the known access rules of their services to `rules`.
    pub(crate) fn bind(
        &self,
        rules: &mut BTreeMap<ServiceName, AccessRules>,
        rules_of: impl Fn(&ServiceName) -> Option<(ServiceName, AccessRules)>,
    ) -> PortBindings {
        let mut own: BTreeSet<_> = self.served.iter().map(|spec| &spec.service).collect();
        own.extend(self.assigned.iter().flat_map(|all| &all.services).map(|one| &one.name));
        own.extend(self.history.ports().iter().map(|one| &one.service));
        rules.extend(own.into_iter().filter_map(rules_of));
        let active = self.served.iter().filter(|spec| rules.contains_key(&spec.service));
        let mut application = port_bindings(self.config, active, self.assigned);
        let namespace = application.other_ports.as_ref().map(ServiceName::namespace);
        for recorded in self.history.ports() {
            let service = &recorded.service;
            let binding = assigned_binding(service, &recorded.port);
            if application.bindings.contains(&binding) {
                continue;
            }
            // gateways may never send the policies of another namespace again
            let has_rules = rules.contains_key(service) || namespace == Some(service.namespace());
            if self.defaults >= Defaults::V0_3 && recorded.protects_target() && has_rules {
                application.retained.push(binding);
            } else {
                application.former.push(binding);
            }
        }
        application
    }
}

fn assigned_binding(service: &ServiceName, port: &AssignedPort) -> PortBinding {
    PortBinding { service: service.clone(), port: port.port, application: port.target }
}

pub(super) fn binding(spec: &ServeSpec) -> PortBinding {
    PortBinding { service: spec.service.clone(), port: spec.port, application: spec.upstream }
}

/// The configured and `assigned` ports, even before they are served, and the `active` ones, which
/// include those that were just removed.
pub(crate) fn port_bindings<'a>(
    config: &'a SidecarConfig,
    active: impl Iterator<Item = &'a ServeSpec>,
    assigned: Option<&Assigned>,
) -> PortBindings {
    let services = assigned.map_or(&[][..], |assigned| &assigned.services);
    let assigned = services
        .iter()
        .flat_map(|service| service.ports.iter().map(|one| assigned_binding(&service.name, one)));
    let mut bindings = Vec::new();
    for binding in config.serve.iter().chain(active).map(binding).chain(assigned) {
        if !bindings.contains(&binding) {
            bindings.push(binding);
        }
    }
    let marker = services.iter().find(|service| service.marks_complete());
    let is_complete = config.instance.is_none() || marker.is_some();
    PortBindings {
        bindings,
        is_complete,
        other_ports: marker.map(|marker| marker.name.clone()),
        ..PortBindings::default()
    }
}
