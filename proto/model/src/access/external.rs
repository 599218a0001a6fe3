//! The requests that an access policy leaves to an authorization server.

use super::{AccessList, ApproxSize, OperationMatch};
use crate::route::ExternalAuth;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// An authorization server, and the requests that need its consent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ExternalCheck {
    /// How to ask it.
    pub server: ExternalAuth,
    /// The requests to check. Defaults to all. Other traffic to their ports is refused.
    #[serde(default)]
    pub to: Option<AccessList<OperationMatch, 1, 64>>,
    /// Requests that need no check.
    #[serde(default)]
    pub except: Option<AccessList<OperationMatch, 1, 64>>,
}

impl ApproxSize for ExternalCheck {
    fn approx_size(&self) -> usize {
        serde_json::to_vec(self).map_or(0, |json| json.len())
    }
}
