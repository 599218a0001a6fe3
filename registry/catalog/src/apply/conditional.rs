//! Conditional (compare-and-set) changes.

use crate::catalog::{CommandContext, CommandEffect};
use crate::{
    Catalog, CatalogLimit, ChangeAll, ChangeIf, CommandOutcome, CommandRefusal, LinkPrecondition,
    MAX_CHANGES, MergeRule, Precondition, ResourceChange, RestoredStatus, ServiceDeclaration,
};
use causeway_model::{ClusterName, PortSet, ServiceName};

impl Catalog {
    /// The current ports of `service`, for a [`ChangeIf`].
    pub fn service_precondition(&self, service: &ServiceName) -> Precondition {
        Precondition::Service(self.services.get(service).map(|service| service.ports.clone()))
    }

    /// The current export targets of `service`, for a [`ChangeIf`].
    pub fn export_precondition(&self, service: &ServiceName) -> Precondition {
        Precondition::Export(self.exports.get(service).map(|export| export.to.clone()))
    }

    /// The current settings of the link to `cluster`, for a [`ChangeIf`].
    pub fn link_precondition(&self, cluster: &ClusterName) -> Precondition {
        let intent = self.links.get(cluster).map(|link| LinkPrecondition {
            merge_namespaces: match &link.merge_namespaces {
                MergeRule::Only(namespaces) if namespaces.is_empty() => MergeRule::None,
                rule => rule.clone(),
            },
            stale: link.stale,
            transit: link.transit,
            paused: link.paused,
        });
        Precondition::Link(intent)
    }

    pub(crate) fn change_all(
        &mut self,
        context: CommandContext<'_>,
        c: &ChangeAll,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if !(1..=MAX_CHANGES).contains(&c.changes.len()) {
            let rule = format!("make 1 to {MAX_CHANGES} changes at once");
            return Err(CommandRefusal::invalid("changes", &c.changes.len().to_string(), &rule));
        }
        let mut done = 0;
        let mut refused = None;
        let mut events = Vec::new();
        for change in &c.changes {
            let changed = self.change_if(context, change);
            self.record_audit(context, &change.clone().into(), changed.as_ref().err());
            match changed {
                Ok((_, new_events)) => {
                    done += 1;
                    events.extend(new_events);
                }
                Err(refusal) => {
                    refused = Some(refusal);
                    break;
                }
            }
        }
        Ok((CommandOutcome::Changed { done, refused }, events))
    }

    pub(crate) fn change_if(
        &mut self,
        context: CommandContext<'_>,
        c: &ChangeIf,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if self.precondition(&c.change) != c.was {
            return Err(CommandRefusal::ResourceChanged { resource: c.change.resource() });
        }
        if let Some(RestoredStatus::Identities(identities)) = &c.status {
            CatalogLimit::Identities.check(identities.len())?;
        }
        let effect = self.execute(context, &c.change.clone().into())?;
        self.restore_status(context, c);
        Ok(effect)
    }

    /// Only applies to a document that `c` has created, and whose event covers this too.
    fn restore_status(&mut self, context: CommandContext<'_>, c: &ChangeIf) {
        match (&c.was, &c.change, &c.status) {
            (
                Precondition::Route(None),
                ResourceChange::SetRoute(set),
                Some(RestoredStatus::Created(created)),
            ) => {
                if let Some(record) = self.routes.get_mut(&set.name) {
                    record.created = record.created.min(*created);
                }
            }
            (
                Precondition::Service(None),
                ResourceChange::DefineService(define),
                Some(RestoredStatus::Identities(identities)),
            ) => {
                let declaration =
                    ServiceDeclaration { name: define.service.clone(), ports: PortSet::default() };
                for identity in identities {
                    self.grant(context, identity, &declaration);
                }
            }
            _ => {}
        }
    }
}
