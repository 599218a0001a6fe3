//! The `status` of the objects that the controller reports on.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

/// The `controllerName` in the status of Gateway API routes.
pub(super) const CONTROLLER_NAME: &str = "causeway.mesh/controller";

/// Gateway API routes have `parents`, and all other kinds have `conditions`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct ObjectStatus {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conditions: Option<Vec<StatusCondition>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) parents: Option<Vec<RouteParentStatus>>,
}

/// What one controller reports about one parent of a route.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct RouteParentStatus {
    /// An exact copy of the reference in the route.
    pub(super) parent_ref: Value,
    pub(super) controller_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) conditions: Option<Vec<StatusCondition>>,
    /// Fields of later API versions, which other controllers' entries must keep.
    #[serde(flatten)]
    pub(super) unknown: Map<String, Value>,
}

/// A status condition.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(super) struct StatusCondition {
    #[serde(rename = "type")]
    pub(super) name: String,
    pub(super) status: ConditionStatus,
    pub(super) reason: String,
    pub(super) message: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) last_transition_time: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) observed_generation: Option<i64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum ConditionStatus {
    True,
    False,
    #[default]
    #[serde(other)]
    Unknown,
}

impl StatusCondition {
    pub(super) fn met(name: &str, reason: &str) -> Self {
        Self { status: ConditionStatus::True, ..Self::unmet(name, reason, "") }
    }

    pub(super) fn unmet(name: &str, reason: &str, message: &str) -> Self {
        let (name, reason, message) = (name.to_owned(), camel_case(reason), message.to_owned());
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
