//! Virtual addresses.

use crate::catalog::CommandEffect;
use crate::{AllocateVips, Catalog, CatalogEvent, CommandOutcome, CommandRefusal, MAX_VIP_BATCH};
use causeway_model::{Vip, VipName};

impl Catalog {
    /// Unlike other commands, this one can partly succeed: each name has its own result.
    pub(crate) fn allocate_vips(
        &mut self,
        c: &AllocateVips,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if c.names.is_empty() || c.names.len() > MAX_VIP_BATCH {
            let count = c.names.len().to_string();
            let rule = format!("specify 1 to {MAX_VIP_BATCH} at a time");
            return Err(CommandRefusal::invalid("number of names", &count, &rule));
        }
        let before = self.vips.len();
        let vips = c.names.iter().map(|name| self.allocate_vip(name)).collect();
        let events =
            if self.vips.len() > before { vec![CatalogEvent::VipsAllocated] } else { Vec::new() };
        Ok((CommandOutcome::Vips { vips }, events))
    }

    fn allocate_vip(&mut self, name: &VipName) -> Result<Vip, CommandRefusal> {
        if let Some(vip) = self.vips.vip(name) {
            return Ok(vip);
        }
        if let Some(cluster) = name.pinned_cluster()
            && *cluster != self.require_facts()?.name
            && !self.links.contains_key(cluster)
        {
            return Err(CommandRefusal::LinkUnknown { cluster: cluster.clone() });
        }
        self.vips.allocate(name).ok_or_else(|| CommandRefusal::VipExhausted { name: name.clone() })
    }
}
