//! Access policy commands.

use causeway_model::{AccessPolicy, PolicyName};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Creates or replaces an access policy. The service need not exist yet, so it can be protected
/// before it is first served.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetAccessPolicy {
    /// The policy's name.
    pub name: PolicyName,
    /// The policy.
    pub policy: Arc<AccessPolicy>,
}

/// Removes an access policy. A service with no enforced policy left is open to every client that
/// can reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveAccessPolicy {
    /// The policy's name.
    pub name: PolicyName,
}
