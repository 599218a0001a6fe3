//! The virtual address allocation command.

use causeway_model::VipName;
use serde::{Deserialize, Serialize};

/// Allocates a virtual address to each name that has none. Allocations are permanent, even if the
/// service is removed or no longer imported: an application may have cached the address, and it
/// must never lead to another service.
///
/// Each name has its own result, so one failure does not affect the others. The command is not
/// audited, because application lookups trigger it and would push operator actions out of the audit
/// log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AllocateVips {
    /// The names, 1 to [`crate::MAX_VIP_BATCH`].
    pub names: Vec<VipName>,
}
