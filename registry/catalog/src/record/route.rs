//! Routes.

use causeway_model::{Revision, Route};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A route and its creation revision.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RouteRecord {
    /// The revision at which it was created. The older of two equally good matches wins.
    pub created: Revision,
    /// The route.
    pub route: Arc<Route>,
}
