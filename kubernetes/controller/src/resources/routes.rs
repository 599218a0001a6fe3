//! Reapplies routes when the Services or grants that they refer to change.

use super::references::RouteResolver;
use super::{ResourceReconciler, SOURCES};
use causeway_model::Defaults;

impl ResourceReconciler {
    /// Resolves the references of all routes and schedules those whose result changed.
    pub(super) fn resolve_routes(&mut self) {
        let services = self.services.as_deref();
        let grants = &self.grants;
        for ((source, key), stored) in &mut self.objects {
            let source = &SOURCES[*source];
            if !source.is_route() {
                continue;
            }
            let resolver = RouteResolver {
                source,
                namespace: &key.namespace,
                services,
                grants,
                find_port: None,
                marks_imports: self.quotas.defaults >= Defaults::V0_3,
            };
            stored.set_route(resolver.resolve(&stored.object.data["spec"]).ok());
        }
    }
}
