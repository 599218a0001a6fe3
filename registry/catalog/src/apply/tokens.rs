//! Join tokens.

use crate::catalog::{CommandContext, CommandEffect, done};
use crate::limits::MAX_LAST_USES;
use crate::{
    Catalog, CatalogEvent, CatalogLimit, CommandOutcome, CommandRefusal, CreateToken,
    ServiceDeclaration, TokenId, TokenKind, TokenRecord, UseToken,
};
use causeway_model::{SpiffeId, SpiffeRole};
use std::collections::BTreeSet;

impl Catalog {
    pub(crate) fn create_token(
        &mut self,
        context: CommandContext<'_>,
        c: &CreateToken,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        if self.tokens.contains_key(&c.id) {
            return Err(CommandRefusal::TokenExists { id: c.id });
        }
        if c.uses == 0 {
            return Err(CommandRefusal::invalid(
                "number of token uses",
                "0",
                "allow at least one use",
            ));
        }
        check_expiry("token expiry", c.expires_at, context.at)?;
        if let TokenKind::Workload { identity, services } = &c.kind {
            self.check_grant(identity, services)?;
        }
        self.ensure_token_capacity(context.at)?;

        let mut events = vec![CatalogEvent::TokensChanged];
        if let TokenKind::Workload { identity, services } = &c.kind {
            for declaration in services {
                events.extend(self.grant(context, identity, declaration));
            }
        }
        self.schedule_purge(c.expires_at);
        // a purged token may have had the same ID
        self.last_uses.retain(|(id, _)| *id != c.id);
        self.tokens.insert(c.id, new_token(context, c));
        Ok((CommandOutcome::Done, events))
    }

    /// Refuses an identity that is not a workload of this trust domain, or services that cannot be
    /// granted to it.
    pub(crate) fn check_grant(
        &self,
        identity: &SpiffeId,
        services: &[ServiceDeclaration],
    ) -> Result<(), CommandRefusal> {
        let own = &self.require_facts()?.trust_domain;
        if identity.trust_domain() != own {
            return Err(CommandRefusal::IdentityForeign {
                identity: identity.clone(),
                own: own.clone(),
            });
        }
        if !matches!(identity.role(), SpiffeRole::Workload { .. }) {
            return Err(CommandRefusal::IdentityNotAWorkload { identity: identity.clone() });
        }
        CatalogLimit::TokenServices.check(services.len())?;
        let mut names = BTreeSet::new();
        for declaration in services {
            if !names.insert(&declaration.name) {
                let name = declaration.name.to_string();
                return Err(CommandRefusal::invalid(
                    "workload service list",
                    &name,
                    "declare each service once",
                ));
            }
            self.check_declaration(identity, declaration)?;
        }
        let new = names.iter().filter(|name| !self.services.contains_key(**name)).count();
        CatalogLimit::Services.check(self.services.len() + new)
    }

    /// At the token limit, removes unusable tokens; refuses if there is still no room.
    fn ensure_token_capacity(&mut self, at: u64) -> Result<(), CommandRefusal> {
        if self.tokens.len() >= CatalogLimit::Tokens.limit() {
            self.tokens.retain(|_, token| token.check(at).is_ok());
        }
        CatalogLimit::Tokens.check(self.tokens.len() + 1)
    }

    pub(crate) fn use_token(
        &mut self,
        context: CommandContext<'_>,
        c: &UseToken,
    ) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let used = self.used_by(c.id, c.user);
        let token = self.tokens.get_mut(&c.id).ok_or(CommandRefusal::TokenUnknown { id: c.id })?;
        if used {
            // the same user is retrying after a lost response
            token.check_retry(c.user, context.at)?;
            return Ok((CommandOutcome::Token { kind: token.kind.clone() }, Vec::new()));
        }
        token.check_for(c.user, context.at)?;
        token.uses_left = token.uses_left.saturating_sub(1);
        while self.last_uses.len() >= MAX_LAST_USES {
            self.last_uses.pop_front();
        }
        self.last_uses.push_back((c.id, c.user));
        Ok((CommandOutcome::Token { kind: token.kind.clone() }, vec![CatalogEvent::TokensChanged]))
    }

    pub(crate) fn revoke_token(&mut self, id: TokenId) -> Result<CommandEffect, CommandRefusal> {
        self.require_facts()?;
        let token = self.tokens.get_mut(&id).ok_or(CommandRefusal::TokenUnknown { id })?;
        if token.revoked {
            return Ok(done([]));
        }
        token.revoked = true;
        Ok(done([CatalogEvent::TokensChanged]))
    }
}

/// Refuses an expiry time that has already passed.
pub(crate) fn check_expiry(what: &str, expires_at: u64, at: u64) -> Result<(), CommandRefusal> {
    if expires_at > at {
        return Ok(());
    }
    let value = format!("unix time {expires_at}");
    Err(CommandRefusal::invalid(
        what,
        &value,
        &format!("specify a time in the future; the current unix time is {at}"),
    ))
}

fn new_token(context: CommandContext<'_>, c: &CreateToken) -> TokenRecord {
    TokenRecord {
        id: c.id,
        verifier: c.verifier,
        kind: c.kind.clone(),
        uses_left: c.uses,
        expires_at: c.expires_at,
        revoked: false,
        created_at: context.at,
        created_by: context.by.to_owned(),
    }
}
