//! Types for exporting services to linked clusters.

use crate::error::ApiWarning;
use serde::{Deserialize, Serialize};

/// Request to export a service.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ExportRequest {
    /// Target clusters; `None` means every linked cluster.
    #[serde(default)]
    pub to: Option<Vec<String>>,
}

/// An exported service.
#[derive(Clone, Debug, Serialize, Deserialize)]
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
