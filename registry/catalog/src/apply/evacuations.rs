//! Evacuations: their commands and queries.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::{
    AdvanceEvacuation, Catalog, CatalogEvent, CommandRefusal, Evacuate, EvacuationRecord,
    UndoEvacuation,
};
use causeway_model::{ClusterName, EvacuatedShare, EvacuationScope, Locality};
use std::sync::Arc;

/// Maximum number of records. The oldest one that is over makes room for a new one.
const MAX_EVACUATIONS: usize = 32;

impl Catalog {
    /// The current and recent evacuations.
    pub fn evacuations(&self) -> impl Iterator<Item = &EvacuationRecord> {
        self.evacuations.values()
    }

    /// The latest evacuation of exactly `scope`.
    pub fn evacuation(&self, scope: &EvacuationScope) -> Option<&EvacuationRecord> {
        self.evacuations.get(scope)
    }

    /// The progress of this registry's current evacuations of `cluster` and its zones.
    pub fn evacuated(&self, cluster: &ClusterName) -> impl Iterator<Item = EvacuatedShare> {
        let current = self.evacuations.iter().filter(|(_, record)| !record.is_over());
        current.filter(move |(scope, _)| scope.cluster == *cluster).map(|(scope, record)| {
            EvacuatedShare { zone: scope.zone.clone(), percent: record.percent }
        })
    }

    pub(crate) fn evacuate(
        &mut self,
        context: CommandContext<'_>,
        c: &Evacuate,
    ) -> Result<CommandEffect, CommandRefusal> {
        let EvacuationScope { cluster, zone } = &c.scope;
        if self.require_facts()?.name != *cluster && self.link(cluster).is_none() {
            return Err(CommandRefusal::LinkUnknown { cluster: cluster.clone() });
        }
        if let Some(zone) = zone.as_ref().filter(|zone| zone.len() > Locality::MAX_LEN) {
            return Err(CommandRefusal::invalid("zone", zone, "use at most 128 bytes"));
        }
        self.make_room_for_evacuation(&c.scope)?;
        let before = self.evacuations.get(&c.scope);
        let mut record = EvacuationRecord {
            settings: c.clone(),
            generation: context.revision,
            percent: if c.ramp_seconds == 0 {
                100
            } else {
                before.map_or(0, |before| before.percent)
            },
            by: context.by.to_owned(),
            started_at: context.at,
            undone: None,
        };
        if let Some(before) = before.filter(|before| before.undone.is_none()) {
            record.settings.baseline = Arc::clone(&before.settings.baseline);
            record.started_at = before.started_at;
        }
        self.evacuations.insert(c.scope.clone(), record);
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    fn make_room_for_evacuation(&mut self, scope: &EvacuationScope) -> Result<(), CommandRefusal> {
        let limit = EvacuationScope::MAX_PER_CLUSTER;
        let too_many = || {
            let rule = format!(
                "the limit is {MAX_EVACUATIONS} evacuations, {limit} per cluster: undo one first"
            );
            CommandRefusal::invalid("evacuation", &scope.to_string(), &rule)
        };
        if self.evacuated(&scope.cluster).filter(|share| share.zone != scope.zone).count() >= limit
        {
            return Err(too_many());
        }
        if self.evacuations.len() >= MAX_EVACUATIONS && !self.evacuations.contains_key(scope) {
            let oldest = self
                .evacuations()
                .filter(|evacuation| evacuation.is_over())
                .min_by_key(|evacuation| evacuation.generation);
            let oldest = oldest.ok_or_else(too_many)?.settings.scope.clone();
            self.evacuations.remove(&oldest);
        }
        Ok(())
    }

    pub(crate) fn advance_evacuation(
        &mut self,
        c: &AdvanceEvacuation,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let Some(record) = self.evacuations.get_mut(&c.scope) else { return Ok(done([])) };
        let percent = c.percent.min(100);
        let end = record.final_percent();
        let is_progress = percent.abs_diff(end) < record.percent.abs_diff(end);
        if record.generation != c.generation || !is_progress {
            return Ok(done([]));
        }
        record.percent = percent;
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    pub(crate) fn undo_evacuation(
        &mut self,
        context: CommandContext<'_>,
        c: &UndoEvacuation,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let is_meant = |record: &&mut EvacuationRecord| {
            c.generation.is_none_or(|generation| generation == record.generation)
        };
        let Some(record) = self.evacuations.get_mut(&c.scope).filter(is_meant) else {
            let resource = format!("the evacuation of {}", c.scope);
            return Err(CommandRefusal::ResourceChanged { resource });
        };
        if record.is_over() {
            return Ok(done([]));
        }
        record.generation = context.revision;
        record.undone.get_or_insert_with(|| (context.at, c.cause.clone()));
        record.settings.baseline = Arc::default();
        record.settings.ramp_seconds = c.ramp_seconds.unwrap_or(record.settings.ramp_seconds);
        if record.settings.ramp_seconds == 0 {
            record.percent = 0;
        }
        Ok(done([CatalogEvent::ClusterChanged]))
    }
}
