//! CA rotation and revocations.

use super::tokens::check_expiry;
use crate::catalog::{CommandContext, CommandEffect, done};
use crate::limits::GATEWAY_REVOCATIONS;
use crate::validation::{TrustSpace, check_chain, check_own_trust_size, check_roots, check_sealed};
use crate::{
    ActivateRoot, AllowLifetime, Catalog, CatalogEvent, CatalogLimit, CommandRefusal, ConfirmRoots,
    DropRoot, Reinstate, RevocationRecord, Revoke, RotateSealKey, SealRotation, StageRoot,
    StagedCa, TokenKind, TokenRecord,
};
use causeway_model::{Revocation, RevokedSubject, SpiffeRole};
use std::collections::BTreeSet;

impl Catalog {
    pub(crate) fn stage_root(
        &mut self,
        context: CommandContext<'_>,
        c: &StageRoot,
    ) -> Result<CommandEffect, CommandRefusal> {
        let revoked = self.revoked.values().map(|revoked| &revoked.revocation);
        let cluster = self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?;
        let own = &cluster.facts.trust_domain;
        let ca = &mut cluster.ca;
        check_sealed(&c.sealed_key)?;
        check_chain(&c.chain)?;
        let mut roots = ca.roots.clone();
        if let Some(staged) = &ca.staged {
            return Err(CommandRefusal::RotationUnderWay { since: staged.at });
        }
        // the active root may be staged again with a different intermediate
        if !roots.contains(&c.root_der) {
            roots.push(c.root_der.clone());
        }
        check_roots(&roots)?;
        check_own_trust_size(own, &roots, revoked, TrustSpace::Regular)?;
        ca.roots = roots;
        ca.roots_changed = context.revision;
        ca.staged = Some(StagedCa {
            root_der: c.root_der.clone(),
            chain: c.chain.clone(),
            sealed_key: c.sealed_key.clone(),
            at: context.at,
        });
        ca.keep_secs = c.keep_secs;
        self.mark_own_trust_changed(context.revision);
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    pub(crate) fn activate_root(
        &mut self,
        context: CommandContext<'_>,
        c: &ActivateRoot,
    ) -> Result<CommandEffect, CommandRefusal> {
        let ca = &mut self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?.ca;
        let staged = ca.staged.take_if(|staged| staged.root_der == c.root_der);
        let staged = staged.ok_or(CommandRefusal::RootNotStaged)?;
        let Some(active) = ca.roots.iter().position(|root| *root == staged.root_der) else {
            return Err(CommandRefusal::RootUnknown);
        };
        // tokens pin the first root of a bundle
        let root = ca.roots.remove(active);
        ca.roots.insert(0, root);
        ca.active_root = 0;
        ca.chain = staged.chain;
        ca.sealed_key = staged.sealed_key;
        ca.activated_at = context.at;
        ca.activated = context.revision;
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    pub(crate) fn drop_root(
        &mut self,
        context: CommandContext<'_>,
        c: &DropRoot,
    ) -> Result<CommandEffect, CommandRefusal> {
        let ca = &mut self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?.ca;
        let index = ca
            .roots
            .iter()
            .position(|root| *root == c.root_der)
            .ok_or(CommandRefusal::RootUnknown)?;
        let staged = ca.staged.take_if(|staged| staged.root_der == c.root_der).is_some();
        if index == ca.active_root {
            // only a new intermediate under the same root was staged, so cancel just that
            return if staged {
                Ok(done([CatalogEvent::ClusterChanged]))
            } else {
                Err(CommandRefusal::RootActive)
            };
        }
        ca.roots.remove(index);
        ca.active_root -= usize::from(index < ca.active_root);
        ca.roots_changed = context.revision;
        self.mark_own_trust_changed(context.revision);
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    pub(crate) fn rotate_seal_key(
        &mut self,
        context: CommandContext<'_>,
        c: &RotateSealKey,
    ) -> Result<CommandEffect, CommandRefusal> {
        let ca = &mut self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?.ca;
        check_sealed(&c.sealed_key)?;
        check_sealed(&c.earlier_keys)?;
        if let Some(staged) = &ca.staged {
            return Err(CommandRefusal::RotationUnderWay { since: staged.at });
        }
        if ca.sealed_key != c.was {
            return Err(CommandRefusal::ResourceChanged { resource: "the CA key".to_owned() });
        }
        ca.sealed_key.clone_from(&c.sealed_key);
        ca.seal_rotation =
            Some(SealRotation { earlier_keys: c.earlier_keys.clone(), at: context.at });
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    pub(crate) fn allow_lifetime(
        &mut self,
        c: &AllowLifetime,
    ) -> Result<CommandEffect, CommandRefusal> {
        let ca = &mut self.cluster.as_mut().ok_or(CommandRefusal::NotInitialised)?.ca;
        ca.longest_lifetime_secs = ca.longest_lifetime_secs.max(c.secs);
        Ok(done([CatalogEvent::ClusterChanged]))
    }

    pub(crate) fn confirm_roots(
        &mut self,
        c: &ConfirmRoots,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let unknown = || CommandRefusal::LinkUnknown { cluster: c.cluster.clone() };
        let have = self.revision;
        let link = self.links.get_mut(&c.cluster).ok_or_else(unknown)?;
        if c.revision > have {
            return Err(CommandRefusal::invalid(
                "confirmed revision",
                &c.revision.to_string(),
                "the linked cluster cannot confirm a revision newer than the current one",
            ));
        }
        if c.revision <= link.confirmed {
            return Ok(done([]));
        }
        link.confirmed = c.revision;
        Ok(done([CatalogEvent::LinkChanged(c.cluster.clone())]))
    }

    pub(crate) fn revoke(
        &mut self,
        context: CommandContext<'_>,
        c: &Revoke,
    ) -> Result<CommandEffect, CommandRefusal> {
        let own = self.require_facts()?.trust_domain.clone();
        for subject in &c.subjects {
            if let RevokedSubject::Identity(identity) = subject
                && *identity.trust_domain() != own
            {
                return Err(CommandRefusal::IdentityForeign { identity: identity.clone(), own });
            }
        }
        if c.subjects.is_empty() {
            return Err(CommandRefusal::invalid(
                "revocation subjects",
                "none",
                "name at least one identity or key",
            ));
        }
        self.check_revocable(context, &c.subjects, c.ends_at)?;
        Ok(done(self.add_revocations(context, &c.subjects, c.ends_at)))
    }

    /// Refuses a revocation that has already expired or exceeds a limit.
    pub(crate) fn check_revocable(
        &self,
        context: CommandContext<'_>,
        subjects: &BTreeSet<RevokedSubject>,
        ends_at: u64,
    ) -> Result<(), CommandRefusal> {
        let cluster = self.cluster.as_ref().ok_or(CommandRefusal::NotInitialised)?;
        check_expiry("revocation expiry", ends_at, context.at)?;
        let new = subjects.iter().filter(|subject| !self.revoked.contains_key(*subject));
        let new: Vec<Revocation> = new
            .map(|subject| Revocation { subject: subject.clone(), issued_before: context.at })
            .collect();
        if new.is_empty() {
            return Ok(());
        }
        let reserved = new.iter().all(|revocation| is_gateway(&revocation.subject));
        let (kept, space) = if reserved {
            (0, TrustSpace::WithGatewayReserve)
        } else {
            (GATEWAY_REVOCATIONS, TrustSpace::Regular)
        };
        CatalogLimit::Revocations.check(self.revoked.len() + new.len() + kept)?;
        let known = self.revoked.values().map(|revoked| &revoked.revocation);
        check_own_trust_size(
            &cluster.facts.trust_domain,
            &cluster.ca.roots,
            known.chain(&new),
            space,
        )
    }

    /// Revokes all certificates issued to `subjects` so far. The caller has run the checks.
    pub(crate) fn add_revocations(
        &mut self,
        context: CommandContext<'_>,
        subjects: &BTreeSet<RevokedSubject>,
        ends_at: u64,
    ) -> Vec<CatalogEvent> {
        let mut events = vec![CatalogEvent::ClusterChanged];
        for subject in subjects {
            let revocation = Revocation { subject: subject.clone(), issued_before: context.at };
            let revoked = RevocationRecord { revocation, ends_at, by: context.by.to_owned() };
            self.revoked.insert(subject.clone(), revoked);
            if self.revoke_tokens_of(subject) && !events.contains(&CatalogEvent::TokensChanged) {
                events.push(CatalogEvent::TokensChanged);
            }
        }
        self.purge_at = self.purge_at.min(ends_at);
        self.mark_own_trust_changed(context.revision);
        events
    }

    /// Revokes the tokens that could issue new certificates for the identity. Returns whether there
    /// were any.
    fn revoke_tokens_of(&mut self, subject: &RevokedSubject) -> bool {
        let RevokedSubject::Identity(revoked) = subject else { return false };
        let gives = |token: &TokenRecord| {
            matches!(
                &token.kind, TokenKind::Workload { identity, .. } if identity == revoked
            )
        };
        self.tokens
            .update_where(|token| gives(token) && !token.revoked, |token| token.revoked = true)
    }

    pub(crate) fn reinstate(
        &mut self,
        context: CommandContext<'_>,
        c: &Reinstate,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if self.revoked.remove(&c.subject).is_none() {
            return Err(CommandRefusal::NotRevoked { subject: c.subject.clone() });
        }
        self.mark_own_trust_changed(context.revision);
        Ok(done([CatalogEvent::ClusterChanged]))
    }
}

/// Whether the subject is the identity of a gateway or forwarder.
fn is_gateway(subject: &RevokedSubject) -> bool {
    let RevokedSubject::Identity(identity) = subject else { return false };
    matches!(identity.role(), SpiffeRole::Gateway(_) | SpiffeRole::Forwarder(_))
}
