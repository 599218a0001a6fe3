//! Bodies for success without data, errors and warnings.

use causeway_model::{MaybeKnown, ReasonCode};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Body of a successful response without data: `{}`.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
pub struct EmptyResponse {}

/// Body of an error response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiProblem {
    /// Stable, machine-readable error code.
    pub reason: MaybeKnown<ReasonCode>,
    /// Message for the operator: the field, its value, the cause and the fix.
    pub message: String,
}

/// Input that was accepted but is probably a mistake.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ApiWarning {
    /// Stable code: `name-unknown`, `service-imported` (the service exists only in linked clusters)
    /// or `protocol-differs` (the port is declared with another protocol). Evacuations have
    /// `older-release`, `cluster-unwatched` and `statistics-incomplete`.
    /// Federations have `labels-differ`, `link-remains` and `members-unreachable`.
    /// Dry runs have `ends-rollback`, and with the caller in `name`, `calls-denied`,
    /// `calls-without-destination` and `effect-unknown`.
    pub reason: String,
    /// Location in the document or request, such as `spec.service`.
    pub path: String,
    /// The name found at that location.
    pub name: String,
    /// The closest existing name.
    pub closest: Option<String>,
    /// Message for the operator: the problem and its effect.
    pub message: String,
}
