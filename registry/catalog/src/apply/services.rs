//! Services: their ports and who may serve them.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::persistent_map::PersistentMap;
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandRefusal, DeclarePorts, DefineService,
    ServiceDeclaration, ServiceRecord,
};
use causeway_model::{PortSet, ServiceName, SpiffeId};
use std::collections::BTreeSet;

impl Catalog {
    /// Refuses a declaration whose ports differ from the service's or that exceeds the identity
    /// limit.
    pub(crate) fn check_declaration(
        &self,
        identity: &SpiffeId,
        declaration: &ServiceDeclaration,
    ) -> Result<(), CommandRefusal> {
        let Some(service) = self.services.get(&declaration.name) else { return Ok(()) };
        if !declaration.ports.is_empty() {
            require_declared_ports(service, &declaration.ports)?;
        }
        let new = usize::from(!service.identities.contains(identity));
        CatalogLimit::Identities.check(service.identities.len() + new)
    }

    /// Allows `identity` to serve a service, creating the service if needed. The caller has checked
    /// the declaration.
    pub(crate) fn grant(
        &mut self,
        context: CommandContext<'_>,
        identity: &SpiffeId,
        declaration: &ServiceDeclaration,
    ) -> Option<CatalogEvent> {
        let name = &declaration.name;
        let mut changed = !self.services.contains_key(name);
        self.services.update(
            name,
            || new_service(context, name),
            |service| {
                if service.ports.is_empty() && !declaration.ports.is_empty() {
                    service.ports.clone_from(&declaration.ports);
                    changed = true;
                }
                changed |= service.identities.insert(identity.clone());
                if changed {
                    service.changed = context.revision;
                }
            },
        );
        self.by_identity
            .update(identity, PersistentMap::default, |served| served.insert(name.clone(), ()));
        changed.then(|| CatalogEvent::ServiceChanged(name.clone()))
    }

    pub(crate) fn declare_ports(
        &mut self,
        context: CommandContext<'_>,
        c: &DeclarePorts,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let unknown = || CommandRefusal::ServiceUnknown { service: c.service.clone() };
        let service = self.services.get_mut(&c.service).ok_or_else(unknown)?;
        if c.ports.is_empty() {
            return Err(CommandRefusal::invalid(
                "ports",
                "none",
                "declare at least one port, for example 80/http",
            ));
        }
        require_declared_ports(service, &c.ports)?;
        if service.ports == c.ports {
            return Ok(done([]));
        }
        service.ports.clone_from(&c.ports);
        service.changed = context.revision;
        Ok(done([CatalogEvent::ServiceChanged(c.service.clone())]))
    }

    pub(crate) fn define_service(
        &mut self,
        context: CommandContext<'_>,
        c: &DefineService,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let name = &c.service;
        let is_new = !self.services.contains_key(name);
        CatalogLimit::Services.check(self.services.len() + usize::from(is_new))?;
        if self
            .services
            .get(name)
            .is_some_and(|service| service.ports == c.ports && service.failover == c.failover)
        {
            return Ok(done([]));
        }
        self.services.update(
            name,
            || new_service(context, name),
            |service| {
                service.ports.clone_from(&c.ports);
                service.failover = c.failover;
                service.changed = context.revision;
            },
        );
        Ok(done([CatalogEvent::ServiceChanged(name.clone())]))
    }

    pub(crate) fn remove_service(
        &mut self,
        name: &ServiceName,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if self.exports.contains_key(name) {
            return Err(CommandRefusal::ServiceExported { service: name.clone() });
        }
        let Some(service) = self.services.remove(name) else {
            return Err(CommandRefusal::ServiceUnknown { service: name.clone() });
        };
        for identity in &service.identities {
            if let Some(served) = self.by_identity.get_mut(identity) {
                served.remove(name);
                if served.is_empty() {
                    self.by_identity.remove(identity);
                }
            }
        }
        Ok(done([CatalogEvent::ServiceRemoved(name.clone())]))
    }
}

/// A service with no ports and no identities.
fn new_service(context: CommandContext<'_>, name: &ServiceName) -> ServiceRecord {
    ServiceRecord {
        name: name.clone(),
        ports: PortSet::default(),
        identities: BTreeSet::new(),
        changed: context.revision,
        failover: false,
    }
}

/// Refuses ports that differ from the service's.
fn require_declared_ports(
    service: &ServiceRecord,
    requested: &PortSet,
) -> Result<(), CommandRefusal> {
    if service.ports.is_empty() || service.ports == *requested {
        return Ok(());
    }
    let declared = service.ports.clone();
    Err(CommandRefusal::PortsDiffer {
        service: service.name.clone(),
        declared,
        asked: requested.clone(),
    })
}
