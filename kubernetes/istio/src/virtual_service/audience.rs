//! Selects the rules for sidecars, or for one Gateway.

use serde_json::Value;

/// Who follows a route.
#[derive(Clone, Copy)]
pub(super) struct RouteAudience<'a> {
    /// Of the VirtualService.
    pub(super) namespace: &'a str,
    /// The namespace and name of a Gateway; `None` for sidecars.
    pub(super) gateway: Option<(&'a str, &'a str)>,
}

impl<'a> RouteAudience<'a> {
    /// Reads an item of `gateways`: `mesh`, `NAME`, `NAMESPACE/NAME` or `NAME.NAMESPACE.svc…`.
    pub(super) fn new(name: &'a str, namespace: &'a str) -> Self {
        let gateway = match (name.split_once('/'), &name.split('.').collect::<Vec<_>>()[..]) {
            (Some((".", name)), _) => (namespace, name),
            (Some(both), _) => both,
            (None, [name, namespace, ..]) => (*namespace, *name),
            (None, _) => (namespace, name),
        };
        Self { namespace, gateway: (name != "mesh").then_some(gateway) }
    }

    pub(super) fn uses_match(self, condition: &Value) -> bool {
        let is_own = |name: &Value| {
            name.as_str()
                .is_none_or(|name| RouteAudience::new(name, self.namespace).gateway == self.gateway)
        };
        condition["gateways"].as_array().is_none_or(|all| all.is_empty() || all.iter().any(is_own))
    }

    pub(super) fn uses_rule(self, rule: &Value) -> bool {
        let matches = rule["match"].as_array().filter(|all| !all.is_empty());
        matches.is_none_or(|all| all.iter().any(|condition| self.uses_match(condition)))
    }
}
