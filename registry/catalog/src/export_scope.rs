//! Decides which clusters an export reaches.
//!
//! Joining a federation *holds* the targets that exports have at that moment. Until the export is
//! shared, a held target reaches what it would reach without the federation. A hold outlives its
//! export, because a controller may delete and recreate that without anyone's decision.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::{
    Catalog, CatalogEvent, CommandRefusal, ExportRecord, ExportTo, LinkRecord, ShareExports,
};
use causeway_model::{ClusterName, ServiceName};

impl Catalog {
    /// Whether `export` reaches `cluster`, or would over a pairwise link.
    pub fn is_exported_to(&self, export: &ExportRecord, cluster: &ClusterName) -> bool {
        match self.link(cluster) {
            Some(link) => self.is_exported_over(export, link),
            None => export.to.selects(cluster, None),
        }
    }

    /// Whether `export` reaches the peer of `link`.
    pub fn is_exported_over(&self, export: &ExportRecord, link: &LinkRecord) -> bool {
        let peer = &link.peer.name;
        let held = if link.federated { self.held_targets.get(&export.service) } else { None };
        if export.to == ExportTo::All {
            return held != Some(&ExportTo::All);
        }
        let names_peer = |to: &ExportTo| to.named().contains(peer);
        names_peer(&export.to) && !held.is_some_and(names_peer) || self.is_selected_by(export, peer)
    }

    /// Whether `export` has a selector that is not held and matches `cluster`.
    pub fn is_selected_by(&self, export: &ExportRecord, cluster: &ClusterName) -> bool {
        export.to.selector().is_some_and(|selector| {
            self.held_targets.get(&export.service).and_then(ExportTo::selector) != Some(selector)
                && self.cluster_labels(cluster).is_some_and(|labels| selector.matches(labels))
        })
    }

    /// The clusters that `to` names and that are not linked.
    pub fn unlinked_targets<'a>(&self, to: &'a ExportTo) -> impl Iterator<Item = &'a ClusterName> {
        to.named().iter().filter(|cluster| self.link(cluster).is_none())
    }

    /// The exports that could reach more clusters with a federation than without one.
    pub fn widening_exports(&self) -> impl Iterator<Item = &ExportRecord> {
        self.exports().filter(|export| self.has_common_open_target(&export.to, &export.to))
    }

    /// The exports that are [held](Self::is_held).
    pub fn held_exports(&self) -> impl Iterator<Item = &ExportRecord> {
        let exports = self.held_targets.keys().filter_map(|service| self.export_of(service));
        exports.filter(|export| self.is_held(export))
    }

    /// Whether sharing `export` could let it reach more members of this cluster's federation.
    pub fn is_held(&self, export: &ExportRecord) -> bool {
        let held = self.held_targets.get(&export.service);
        held.is_some_and(|held| self.has_common_open_target(held, &export.to))
            && self.cluster().is_some_and(|own| self.cluster_labels(&own.facts.name).is_some())
    }

    /// Whether both have the same target, other than the name of a pairwise link.
    fn has_common_open_target(&self, a: &ExportTo, b: &ExportTo) -> bool {
        let is_open = |name| self.link(name).is_none_or(|link| link.federated);
        matches!((a, b), (ExportTo::All, ExportTo::All))
            || a.selector().is_some() && a.selector() == b.selector()
            || a.named().intersection(b.named()).any(is_open)
    }

    /// Holds the targets of all exports. Part of the command that makes this cluster a member.
    pub(crate) fn hold_exports(&mut self) {
        self.held_targets =
            self.exports().map(|export| (export.service.clone(), export.to.clone())).collect();
    }

    pub(crate) fn share_exports(
        &mut self,
        context: CommandContext<'_>,
        c: &ShareExports,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let services: Vec<ServiceName> = match &c.services {
            Some(services) => services.iter().cloned().collect(),
            None => self.held_targets.keys().cloned().collect(),
        };
        let mut events = Vec::new();
        for service in services {
            if self.held_targets.remove(&service).is_some()
                && let Some(export) = self.exports.get_mut(&service)
            {
                export.changed = context.revision;
                events.push(CatalogEvent::ExportChanged(service));
            }
        }
        Ok(done(events))
    }
}
