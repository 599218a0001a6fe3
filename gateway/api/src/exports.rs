//! Types for exporting services to linked clusters.

use crate::error::ApiWarning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request to export a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExportRequest {
    /// Target clusters; `None` means every linked cluster.
    pub to: Option<Vec<String>>,
}

/// Query parameters for listing exports.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConsistencyQuery {
    /// Whether the response must reflect all committed changes.
    pub consistent: bool,
}

/// Query parameters for removing an export.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct UnexportQuery {
    /// The cluster to withdraw it from. Defaults to all.
    pub from: Option<String>,
}

/// An exported service.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ExportInfo {
    /// The service.
    pub service: String,
    /// Its handle.
    pub handle: String,
    /// Target clusters; `*` means every linked cluster.
    pub to: Vec<String>,
    /// Target clusters that are not linked yet.
    pub not_linked: Vec<String>,
    /// Warnings about names in the request; only set in responses to export requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}
