//! Conditional (compare-and-set) changes.

use crate::catalog::{CommandContext, CommandEffect};
use crate::{
    Catalog, ChangeAll, ChangeIf, CommandOutcome, CommandRefusal, LinkPrecondition, MAX_CHANGES,
    MergeRule, Precondition, ResourceChange,
};
use causeway_model::{ClusterName, Label, PolicyName, RouteName, ServiceName};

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

    /// The current access policy `name`, for a [`ChangeIf`].
    pub fn access_policy_precondition(&self, name: &PolicyName) -> Precondition {
        Precondition::AccessPolicy(self.access.get(name).cloned())
    }

    /// The current route `name`, for a [`ChangeIf`].
    pub fn route_precondition(&self, name: &RouteName) -> Precondition {
        Precondition::Route(self.routes.get(name).map(|known| known.route.clone()))
    }

    /// The current attestor `name`, for a [`ChangeIf`].
    pub fn attestor_precondition(&self, name: &Label) -> Precondition {
        Precondition::Attestor(self.attestors.get(name).cloned())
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
        let (mut done, mut refused, mut events) = (0, None, Vec::new());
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
        let current = match &c.change {
            ResourceChange::DeclarePorts(c) => self.service_precondition(&c.service),
            ResourceChange::Export(c) => self.export_precondition(&c.service),
            ResourceChange::Unexport(c) => self.export_precondition(&c.service),
            ResourceChange::SetLinkPolicy(c) => self.link_precondition(&c.cluster),
            ResourceChange::PauseLink(c) => self.link_precondition(&c.cluster),
            ResourceChange::SetAccessPolicy(c) => self.access_policy_precondition(&c.name),
            ResourceChange::SetRoute(c) => self.route_precondition(&c.name),
            ResourceChange::SetAttestor(c) => self.attestor_precondition(&c.name),
            ResourceChange::DefineService(c) => self.service_precondition(&c.service),
        };
        if current != c.was {
            return Err(CommandRefusal::ResourceChanged { resource: c.change.resource() });
        }
        match &c.change {
            ResourceChange::DeclarePorts(c) => self.declare_ports(context, c),
            ResourceChange::Export(c) => self.export(context, c),
            ResourceChange::Unexport(c) => self.unexport(context, c),
            ResourceChange::SetLinkPolicy(c) => self.set_link_policy(context, c),
            ResourceChange::PauseLink(c) => self.pause_link(context, c),
            ResourceChange::SetAccessPolicy(c) => self.set_access_policy(c),
            ResourceChange::SetRoute(c) => self.set_route(c),
            ResourceChange::SetAttestor(c) => self.set_attestor(c),
            ResourceChange::DefineService(c) => self.define_service(context, c),
        }
    }
}
