//! Route commands.

use causeway_model::{Route, RouteName};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// Creates or replaces a route. The services it refers to need not exist yet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SetRoute {
    /// The route's name.
    pub name: RouteName,
    /// The route.
    pub route: Arc<Route>,
}

/// Removes a route. A service with no routes receives requests unmodified.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoveRoute {
    /// The route's name.
    pub name: RouteName,
}
