//! Route backends, their weights and filters. The types are recursive: a backend has filters, and a
//! mirror filter has a backend.

mod filter_list;

pub use filter_list::{Filters, RequestMirror};

use crate::{BoundedU32, ClusterName, ServiceName};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// A destination service and its share of the requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackendRef {
    /// The service.
    pub name: ServiceName,
    /// The port. Defaults to the port that the client requested.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<NonZeroU16>,
    /// Restricts endpoints to this cluster. Defaults to the nearest cluster that has endpoints.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// The weight, relative to the other backends.
    #[serde(default)]
    pub weight: Weight,
    /// Filters for this backend, applied in addition to the rule's filters.
    #[serde(default, skip_serializing_if = "Filters::is_empty")]
    pub filters: Filters,
}

/// A relative weight. The default is 1; 0 means no traffic.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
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
