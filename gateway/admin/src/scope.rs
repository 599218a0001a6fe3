//! The namespaces that a credential is limited to. `scope_checks` refuses what is outside them.

use causeway_model::{Label, ServiceName, SpiffeId, SpiffeRole};
use std::collections::BTreeSet;
use std::sync::Arc;

/// All namespaces, by default, or only some.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct NamespaceScope(Option<Arc<BTreeSet<Label>>>);

impl NamespaceScope {
    pub(crate) fn new(namespaces: Option<BTreeSet<Label>>) -> Self {
        Self(namespaces.map(Arc::new))
    }

    pub(crate) fn is_limited(&self) -> bool {
        self.0.is_some()
    }

    /// `None` unless it is limited.
    pub(crate) fn names(&self) -> Option<Vec<String>> {
        Some(self.0.as_ref()?.iter().map(Label::to_string).collect())
    }

    pub(crate) fn contains(&self, namespace: &str) -> bool {
        self.0.as_ref().is_none_or(|all| all.iter().any(|one| one.as_str() == namespace))
    }

    pub(crate) fn contains_service(&self, service: &ServiceName) -> bool {
        self.contains(service.namespace().as_str())
    }

    /// For a name of the form `NAME.NAMESPACE`.
    pub(crate) fn contains_name(&self, name: &str) -> bool {
        self.contains(namespace_of(name))
    }

    pub(crate) fn contains_identity(&self, identity: &SpiffeId) -> bool {
        !self.is_limited()
            || matches!(
                identity.role(),
                SpiffeRole::Workload { namespace, .. } if self.contains(namespace.as_str())
            )
    }
}

/// The namespace of `NAME.NAMESPACE`; empty if `name` has none.
pub(crate) fn namespace_of(name: &str) -> &str {
    name.rsplit_once('.').map_or("", |(_, namespace)| namespace)
}
