//! For whose requests a route is.

use super::BoundedVec;
use crate::{Label, ServiceName, SpiffeId, SpiffeRole};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// A service that a route is for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ParentRef {
    /// Its name.
    pub name: ServiceName,
    /// One of its ports; without it, all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<NonZeroU16>,
    /// The callers whose requests it is for; without any, all that no other route names.
    #[serde(default, skip_serializing_if = "<[_]>::is_empty")]
    pub from: BoundedVec<RouteCaller, 0, 16>,
}

/// Callers that a route names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteCaller {
    /// The namespace in their identity.
    pub namespace: Label,
    /// The service account there; without it, all of them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service_account: Option<Label>,
}

impl ParentRef {
    /// Whether it is for all callers that no other route names.
    pub fn is_for_all(&self) -> bool {
        self.from.is_empty()
    }

    /// Whether requests of `caller` may follow it.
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
