//! The services and callers that a route applies to.

use crate::BoundedVec;
use crate::{Label, ServiceName, Since, SpiffeId, SpiffeRole};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// A service that a route applies to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ParentRef {
    /// The service.
    pub name: ServiceName,
    /// Restricts the route to one port. Defaults to all ports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "port")]
    pub port: Option<NonZeroU16>,
    /// The callers that the route applies to; they then ignore routes without from. If omitted, it
    /// applies to all callers that no other route names.
    #[serde(default, skip_serializing_if = "Since::<3>::omit")]
    pub from: BoundedVec<RouteCaller, 0, 16>,
}

/// Selects the callers of a route.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteCaller {
    /// The caller's namespace.
    #[schemars(title = "namespace")]
    pub namespace: Label,
    /// The caller's service account. Defaults to any in the namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(deserialize_with = "crate::account::deserialize")]
    #[schemars(title = "service account")]
    pub service_account: Option<Label>,
}

impl ParentRef {
    /// Whether this applies to all callers that no other route names.
    pub fn is_for_all(&self) -> bool {
        self.from.is_empty()
    }

    /// Whether this can apply to requests from `caller`.
    pub fn applies_to(&self, caller: &SpiffeId) -> bool {
        self.is_for_all() || self.from.iter().any(|from| from.matches(caller))
    }
}

impl RouteCaller {
    fn matches(&self, caller: &SpiffeId) -> bool {
        match caller.role() {
            SpiffeRole::Workload { namespace, account } => {
                namespace == self.namespace
                    && self.service_account.as_ref().is_none_or(|only| *only == account)
            }
            _ => false,
        }
    }
}
