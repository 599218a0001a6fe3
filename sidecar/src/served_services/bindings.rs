//! Lists the services that lead to each port of the application, for authorization.

use crate::config::{ServeSpec, SidecarConfig};
use causeway_model::ServiceName;
use causeway_policy::{AccessRules, PortBinding, PortBindings};
use causeway_wire::control::Assigned;
use std::collections::{BTreeMap, BTreeSet};

const MAX_FORMER_BINDINGS: usize = 1024;

/// The bindings that a workload has had, the latest first.
#[derive(Default)]
pub(crate) struct BindingHistory(Vec<PortBinding>);

impl BindingHistory {
    /// The current and former bindings. Adds the known access rules of their services to `rules`.
    pub(crate) fn bind(
        &mut self,
        config: &SidecarConfig,
        served: &[ServeSpec],
        assigned: Option<&Assigned>,
        rules: &mut BTreeMap<ServiceName, AccessRules>,
        rules_of: impl Fn(&ServiceName) -> Option<(ServiceName, AccessRules)>,
    ) -> PortBindings {
        let mut own: BTreeSet<_> = served.iter().map(|spec| &spec.service).collect();
        // a service that returns has open calls before it is served again
        own.extend(assigned.iter().flat_map(|all| &all.services).map(|one| &one.name));
        rules.extend(own.into_iter().filter_map(&rules_of));
        let active = served.iter().filter(|spec| rules.contains_key(&spec.service));
        let mut application = port_bindings(config, active, assigned);
        application.former = self.update(&application.bindings);
        rules.extend(application.former.iter().filter_map(|one| rules_of(&one.service)));
        application
    }

    /// Records the `current` bindings, and returns the former ones.
    fn update(&mut self, current: &[PortBinding]) -> Vec<PortBinding> {
        let mut former = std::mem::take(&mut self.0);
        former.retain(|binding| !current.contains(binding));
        former.truncate(MAX_FORMER_BINDINGS);
        self.0 = [current, &former].concat();
        former
    }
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
    let assigned = services.iter().flat_map(|service| {
        service.ports.iter().map(|one| PortBinding {
            service: service.name.clone(),
            port: one.port,
            application: one.target,
        })
    });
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
        former: Vec::new(),
        is_complete,
        other_ports: marker.map(|marker| marker.name.clone()),
    }
}
