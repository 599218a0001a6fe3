//! The type with which a platform controller configures ingresses.

use causeway_model::ingress::IngressChanges;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// `PUT` replaces the configuration of all ingresses. `PATCH` changes the listed entries, and fails
/// with `assignments-unknown` if there was no `PUT`.
#[derive(Clone, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct IngressesRequest {
    /// Platform revision of this data. Ingresses follow the gateway with the newest revision.
    pub revision: u64,
    /// Listeners, routes and backends as JSON texts, by `ACCOUNT.NAMESPACE` and key. Null removes
    /// an ingress or an entry.
    pub ingresses: BTreeMap<String, Option<IngressChanges>>,
}
