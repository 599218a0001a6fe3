//! Exports.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandOutcome, CommandRefusal, Export, ExportRecord,
    ExportTo, Unexport,
};
use causeway_model::{ClusterName, ServiceName};
use std::collections::BTreeSet;

impl Catalog {
    pub(crate) fn export(
        &mut self,
        context: CommandContext<'_>,
        c: &Export,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.check_targets(c)?;
        if !self.services.contains_key(&c.service) {
            return Err(CommandRefusal::ServiceUnknown { service: c.service.clone() });
        }
        let unlinked = self.unlinked_targets(&c.to).cloned().collect();
        let (handle, changed) = match self.exports.get_mut(&c.service) {
            Some(existing) => {
                let to = merge(&existing.to, &c.to)?;
                let changed = existing.to != to;
                if changed {
                    existing.to = to;
                    existing.changed = context.revision;
                }
                (existing.handle, changed)
            }
            None => {
                self.create_export(context, c)?;
                (c.handle, true)
            }
        };
        let events =
            if changed { vec![CatalogEvent::ExportChanged(c.service.clone())] } else { Vec::new() };
        Ok((CommandOutcome::Exported { handle, unlinked }, events))
    }

    /// Refuses an export to no cluster, to too many or to this one.
    fn check_targets(&self, c: &Export) -> Result<(), CommandRefusal> {
        let own = self.require_facts()?;
        let named = c.to.named();
        if matches!(c.to, ExportTo::Clusters(_)) || !named.is_empty() {
            check_named(named)?;
        }
        if named.contains(&own.name) {
            return Err(CommandRefusal::ExportToSelf {
                service: c.service.clone(),
                cluster: own.name.clone(),
            });
        }
        Ok(())
    }

    fn create_export(
        &mut self,
        context: CommandContext<'_>,
        c: &Export,
    ) -> Result<(), CommandRefusal> {
        if let Some(service) = self.by_handle.get(&c.handle) {
            return Err(CommandRefusal::HandleClash { handle: c.handle, service: service.clone() });
        }
        let service = c.service.clone();
        let handle = c.handle;
        self.by_handle.insert(handle, service.clone());
        let exported =
            ExportRecord { service, handle, to: c.to.clone(), changed: context.revision };
        self.exports.insert(c.service.clone(), exported);
        Ok(())
    }

    pub(crate) fn unexport(
        &mut self,
        context: CommandContext<'_>,
        c: &Unexport,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let not_exported = || CommandRefusal::NotExported { service: c.service.clone() };
        self.check_not_selected(c)?;
        let existing = self.exports.get_mut(&c.service).ok_or_else(not_exported)?;
        let Some(from) = &c.from else { return Ok(self.withdraw(&c.service)) };
        check_named(from)?;
        match &mut existing.to {
            ExportTo::All => Err(CommandRefusal::ExportedToAll { service: c.service.clone() }),
            to if to.named().is_disjoint(from) => Err(not_exported()),
            ExportTo::Clusters(named) if named.is_subset(from) => Ok(self.withdraw(&c.service)),
            ExportTo::Clusters(named) | ExportTo::Selected { clusters: named, .. } => {
                named.retain(|name| !from.contains(name));
                existing.changed = context.revision;
                Ok(done([CatalogEvent::ExportChanged(c.service.clone())]))
            }
        }
    }

    /// Refuses to withdraw an export from a cluster that would keep it through its labels.
    fn check_not_selected(&self, c: &Unexport) -> Result<(), CommandRefusal> {
        let export = self.exports.get(&c.service);
        let Some(export) = export else { return Ok(()) };
        match c.from.iter().flatten().find(|cluster| self.is_selected_by(export, cluster)) {
            None => Ok(()),
            Some(cluster) => {
                let rule = "the export selects it by its labels: export the service with a \
                    selector that excludes it";
                Err(CommandRefusal::invalid("cluster", cluster.as_str(), rule))
            }
        }
    }

    /// Removes the export of `service` and its handle.
    fn withdraw(&mut self, service: &ServiceName) -> CommandEffect {
        if let Some(gone) = self.exports.remove(service) {
            self.by_handle.remove(&gone.handle);
        }
        done([CatalogEvent::ExportChanged(service.clone())])
    }
}

/// The export's targets after applying `new` to the `existing` ones.
fn merge(existing: &ExportTo, new: &ExportTo) -> Result<ExportTo, CommandRefusal> {
    let (ExportTo::Clusters(existing), ExportTo::Clusters(new)) = (existing, new) else {
        return Ok(new.clone());
    };
    let union: BTreeSet<ClusterName> = existing.union(new).cloned().collect();
    CatalogLimit::ExportClusters.check(union.len())?;
    Ok(ExportTo::Clusters(union))
}

fn check_named(named: &BTreeSet<ClusterName>) -> Result<(), CommandRefusal> {
    if named.is_empty() {
        return Err(CommandRefusal::invalid(
            "clusters",
            "none",
            "name at least one cluster, or all",
        ));
    }
    CatalogLimit::ExportClusters.check(named.len())
}
