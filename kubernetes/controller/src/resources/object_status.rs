//! The `status` of the objects that the controller reports on.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The `controllerName` in the status of Gateway API routes.
pub(crate) const CONTROLLER_NAME: &str = "causeway.mesh/controller";

/// Gateway API routes have `parents`, and all other kinds have `conditions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct ObjectStatus {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) conditions: Option<Vec<StatusCondition>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) parents: Option<Vec<RouteParentStatus>>,
}

/// What one controller reports about one parent of a route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct RouteParentStatus {
    /// An exact copy of the reference in the route.
    pub(crate) parent_ref: Value,
    pub(crate) controller_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) conditions: Option<Vec<StatusCondition>>,
    /// Fields of later API versions, which other controllers' entries must keep.
    #[serde(flatten)]
    pub(crate) unknown: Map<String, Value>,
}

/// A status condition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct StatusCondition {
    #[serde(rename = "type")]
    pub(crate) name: String,
    pub(crate) status: ConditionStatus,
    pub(crate) reason: String,
    pub(crate) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) last_transition_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) observed_generation: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum ConditionStatus {
    True,
    False,
    #[default]
    #[serde(other)]
    Unknown,
}

impl StatusCondition {
    pub(crate) fn met(name: &str, reason: &str) -> Self {
        Self { status: ConditionStatus::True, ..Self::unmet(name, reason, "") }
    }

    pub(crate) fn unmet(name: &str, reason: &str, message: &str) -> Self {
        let name = name.to_owned();
        let reason = camel_case(reason);
        let message = message.to_owned();
        Self { name, status: ConditionStatus::False, reason, message, ..Self::default() }
    }
}

/// Converts a reason to condition style: `name-unknown` becomes `NameUnknown`.
fn camel_case(reason: &str) -> String {
    let mut camel_case = String::new();
    for word in reason.split('-') {
        let mut letters = word.chars();
        camel_case.extend(letters.next().map(|first| first.to_ascii_uppercase()));
        camel_case.push_str(letters.as_str());
    }
    camel_case
}
