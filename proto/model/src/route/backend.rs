//! Where requests go.

use super::{BoundedU32, Filters};
use crate::{ClusterName, ServiceName};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// A service that requests are sent to, with its share of them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackendRef {
    /// Its name.
    pub name: ServiceName,
    /// Its port; without it, the one that the client asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub port: Option<NonZeroU16>,
    /// The one cluster whose endpoints are used; without it, the nearest that has any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster: Option<ClusterName>,
    /// Its share, beside the weights of the others.
    #[serde(default)]
    pub weight: Weight,
    /// What is done to requests that go there, and to their answers, beside what the rule does.
    #[serde(default, skip_serializing_if = "Filters::is_empty")]
    pub filters: Filters,
}

/// A share, beside others; 1 unless another is said, and 0 for none at all.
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
