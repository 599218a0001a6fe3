//! What a registry contains, for an operator who restores it.

use causeway_catalog::{Catalog, TokenKind};
use causeway_model::Defaults;

/// The secrets of a registry that are accepted now. A restore undoes their later revocation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ValidCredentials {
    /// The holders of personal admin credentials.
    pub credentials: Vec<String>,
    /// The IDs of join tokens.
    pub tokens: Vec<String>,
}

impl ValidCredentials {
    /// Those that were created up to `until`. Times are in seconds since the Unix epoch.
    pub fn of(catalog: &Catalog, until: u64, now: u64) -> Self {
        let mut usable = Self::default();
        let older = catalog.tokens().filter(|token| token.created_at <= until);
        for token in older.filter(|token| token.check(now).is_ok()) {
            match &token.kind {
                TokenKind::Operator { name, .. } => usable.credentials.push(name.to_string()),
                _ => usable.tokens.push(token.id.to_string()),
            }
        }
        usable
    }
}

/// The objects in a backup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BackupContents {
    /// The number of services.
    pub services: usize,
    /// The number of access policies.
    pub access_policies: usize,
    /// The number of routes.
    pub routes: usize,
    /// The cluster's `defaults` setting.
    pub defaults: Defaults,
    /// The linked clusters.
    pub links: Vec<String>,
    /// What can be used to get in.
    pub secrets: ValidCredentials,
}

impl BackupContents {
    pub(super) fn of(catalog: &Catalog, now: u64) -> Self {
        Self {
            services: catalog.services().count(),
            access_policies: catalog.access_policies_after(None).count(),
            routes: catalog.routes_after(None).count(),
            defaults: catalog.defaults(),
            links: catalog.links().map(|link| link.peer.name.to_string()).collect(),
            secrets: ValidCredentials::of(catalog, u64::MAX, now),
        }
    }
}
