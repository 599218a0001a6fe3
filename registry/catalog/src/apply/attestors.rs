//! Admission of attested workloads.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::persistent_map::PersistentMap;
use crate::{AdmitWorkload, Catalog, CatalogLimit, CommandRefusal, ServiceDeclaration};
use causeway_model::{PortSet, RevokedSubject, SpiffeRole};

impl Catalog {
    pub(crate) fn admit_workload(
        &mut self,
        context: CommandContext<'_>,
        c: &AdmitWorkload,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.check_admission(c)?;
        let events =
            declarations(c).filter_map(|service| self.grant(context, &c.identity, &service));
        Ok(done(events.collect::<Vec<_>>()))
    }

    /// Checks whether `admit` would succeed, without applying it.
    pub fn check_admission(&self, admit: &AdmitWorkload) -> Result<(), CommandRefusal> {
        self.require_facts()?;
        let unknown = || CommandRefusal::AttestorUnknown { name: admit.attestor.clone() };
        let attestor = self.attestors.get(&admit.attestor).ok_or_else(unknown)?;
        let declared: Vec<ServiceDeclaration> = declarations(admit).collect();
        self.check_grant(&admit.identity, &declared)?;
        let SpiffeRole::Workload { namespace, account } = admit.identity.role() else {
            return Err(CommandRefusal::IdentityNotAWorkload { identity: admit.identity.clone() });
        };
        let name = admit.attestor.clone();
        let identity = admit.identity.clone();
        if !attestor.admits(&namespace, &account) {
            return Err(CommandRefusal::NotAdmitted { identity, attestor: name });
        }
        if let Some(service) =
            admit.services.iter().find(|service| !attestor.may_serve(&namespace, &account, service))
        {
            return Err(CommandRefusal::ServiceNotAdmitted {
                identity,
                attestor: name,
                service: service.clone(),
            });
        }
        let existing = self.by_identity.get(&identity);
        let new = admit
            .services
            .iter()
            .filter(|name| existing.is_none_or(|existing| !existing.contains_key(*name)))
            .count();
        if new > 0 {
            // keeps an attested workload from filling the registry with service names
            CatalogLimit::IdentityServices.check(existing.map_or(0, PersistentMap::len) + new)?;
        }
        match self.revoked.get(&RevokedSubject::Identity(identity.clone())) {
            Some(revoked) if admit.issued_at <= revoked.revocation.issued_before => {
                Err(CommandRefusal::EvidenceRevoked {
                    identity,
                    issued_before: revoked.revocation.issued_before,
                })
            }
            _ => Ok(()),
        }
    }
}

/// The services to grant to the workload. Ports are declared later, when it registers.
fn declarations(admit: &AdmitWorkload) -> impl Iterator<Item = ServiceDeclaration> {
    admit
        .services
        .iter()
        .map(|name| ServiceDeclaration { name: name.clone(), ports: PortSet::default() })
}
