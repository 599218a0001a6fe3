//! Types for exporting services to linked clusters.

use crate::error::ApiWarning;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Request to export a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ExportRequest {
    /// Target clusters; `None` means every linked cluster, unless there is a selector.
    pub to: Option<Vec<String>>,
    /// The labels of federation members that are targets too, such as `env=prod,region!=eu`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cluster_selector: Option<String>,
    /// Lets a held export reach the federation. If no targets are given, it keeps those it has.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub share: bool,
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
    /// Target clusters; `*` means every linked cluster, and `{SELECTOR}` those with these labels.
    pub to: Vec<String>,
    /// Target clusters that are not linked yet.
    pub not_linked: Vec<String>,
    /// The linked clusters that the export reaches through its selector.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub selected: Vec<String>,
    /// Whether it has targets from before this cluster joined its federation, which do not reach
    /// the members until it is shared.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub held: bool,
    /// Warnings about names in the request; only set in responses to export requests.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}
