//! The display names of this cluster's gateways.
//!
//! Each gateway sends its name to its siblings. Only a configured name is also written to the
//! registry: the first release cannot read that log entry, so writing the default would prevent it
//! from joining, and prevent a rollback.

use super::GatewayState;
use crate::sync::lock;
use causeway_model::{GatewayName, NodeId};
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The names that siblings reported.
#[derive(Default)]
pub(super) struct SiblingNames(Mutex<BTreeMap<NodeId, GatewayName>>);

impl GatewayState {
    /// Records the name that `node` reported, and forgets those of removed gateways.
    pub fn set_gateway_name(&self, node: NodeId, name: GatewayName) {
        let (catalog, mut names) = (self.catalog(), lock(&self.sibling_names.0));
        names.retain(|node, _| catalog.gateway(*node).is_some());
        names.insert(node, name);
    }

    /// The name of `node`: the one that it reported last, or else one that the registry has.
    pub fn gateway_name(&self, node: NodeId) -> Option<GatewayName> {
        let own = self.node.name().filter(|_| node == self.node.id());
        own.cloned()
            .or_else(|| lock(&self.sibling_names.0).get(&node).cloned())
            .or_else(|| self.catalog().gateway_name(node).cloned())
    }
}
