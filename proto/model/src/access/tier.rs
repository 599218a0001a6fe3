//! Who a policy belongs to: a namespace, or the platform whose rules no namespace can lift.

use crate::{AccessList, Label, NamePattern};
use derive_more::Display;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// The stage in which a policy is evaluated.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    PartialOrd,
    Ord,
    Display,
    Serialize,
    Deserialize,
    JsonSchema,
)]
#[serde(rename_all = "kebab-case")]
pub enum PolicyTier {
    /// Decides about what the platform tier has passed on.
    #[default]
    #[display("namespace")]
    Namespace,
    /// Is evaluated first, and can only restrict.
    #[display("platform")]
    Platform,
}

impl PolicyTier {
    /// Maximum number of platform policies for one service, and of those for the egress of one
    /// namespace. Other policies do not count, so they cannot use this room.
    pub const MAX_PLATFORM_POLICIES: usize = 8;
}

/// The namespaces that a policy for the whole cluster is limited to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NamespaceSelection {
    /// Their names, each with at most one * wildcard.
    pub include: AccessList<NamePattern, 1, 64>,
    /// Leaves out these.
    #[serde(default)]
    pub exclude: Option<AccessList<NamePattern, 1, 64>>,
}

impl NamespaceSelection {
    /// Whether it selects `namespace`.
    pub fn selects(&self, namespace: &Label) -> bool {
        let matches = |pattern: &NamePattern| pattern.matches(namespace.as_str());
        self.include.iter().any(matches) && !self.exclude.iter().any(|all| all.iter().any(matches))
    }
}
