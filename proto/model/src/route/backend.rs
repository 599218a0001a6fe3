//! Route backends, their weights and filters. The types are recursive: a backend has filters, and a
//! mirror filter has a backend.

mod filter_list;

pub use filter_list::{Filters, RequestMirror};

use crate::{BoundedU32, BoundedVec, ClusterName, ServiceName, Since};
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::num::NonZeroU16;

/// A destination service and its share of the requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct BackendRef {
    /// The service.
    pub name: ServiceName,
    /// The port. Defaults to the port that the client requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "port")]
    pub port: Option<NonZeroU16>,
    /// Restricts endpoints to this cluster. Defaults to the nearest cluster that has endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// The weight, relative to the other backends.
    #[serde(default)]
    pub weight: Weight,
    /// Filters for this backend, applied in addition to the rule's filters.
    #[serde(default, skip_serializing_if = "Since::<3>::omit")]
    #[schemars(skip)]
    pub filters: Filters,
    /// Whether to use the clusters that export the service, even if this cluster has its own.
    /// Has no effect together with cluster.
    #[serde(default, skip_serializing_if = "Since::<5>::omit")]
    #[schemars(extend("default" = false))]
    pub clusterset: bool,
}

/// The backends of a rule.
pub(super) type BackendRefs = BoundedVec<BackendRef, 0, 16>;

impl BackendRef {
    /// The cluster in the [`crate::VipName`] that the backend stands for.
    pub fn cluster_scope(&self) -> Option<ClusterName> {
        self.cluster.clone().or_else(|| self.clusterset.then(ClusterName::clusterset))
    }

    /// The schema of a rule's backends. Only these have filters, and not those of mirrors, so the
    /// schema is not recursive. Kubernetes requires that.
    pub(super) fn list_schema(generator: &mut SchemaGenerator) -> Schema {
        let mut list = BackendRefs::json_schema(generator);
        if let Some(Value::Object(fields)) = list.pointer_mut("/items/properties") {
            fields.insert("filters".to_owned(), Filters::backend_schema(generator).into());
        }
        list
    }
}

/// A relative weight. The default is 1; 0 means no traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(transparent)]
pub struct Weight(BoundedU32<0, 1_000_000>);

impl Weight {
    /// The number.
    pub const fn get(self) -> u32 {
        self.0.get()
    }
}

impl Default for Weight {
    fn default() -> Self {
        Self(BoundedU32::clamped(1))
    }
}
