//! Finds unknown names in what the registry already stores.

use super::{NameChecker, NameKind};
use causeway_api::ApiWarning;
use causeway_catalog::RevocationRecord;
use causeway_documents::stored_kinds;
use causeway_model::{RevokedSubject, SpiffeRole};
use serde_json::Value;

/// The scan of stored documents ends after this many warnings.
const MAX_WARNINGS: usize = 10_000;

impl NameChecker {
    /// Returns warnings for all stored documents, each with the document's kind and name.
    pub(crate) fn check_stored_documents(&self) -> Vec<(&'static str, String, ApiWarning)> {
        let catalog = self.state.replica.catalog();
        let mut found = Vec::new();
        for kind in stored_kinds().filter(|kind| Self::has_references(kind.name())) {
            for name in kind.names(&catalog, None, usize::MAX).unwrap_or_default() {
                if found.len() >= MAX_WARNINGS {
                    return found;
                }
                let Ok(document) = kind.read(&catalog, &name) else { continue };
                let spec = Value::Object(document.spec);
                let warnings = self.check_document(kind.name(), &name, &spec);
                found.extend(
                    warnings.into_iter().map(|warning| (kind.name(), name.clone(), warning)),
                );
            }
        }
        found
    }

    /// Returns warnings for revoked identities that no workload has.
    pub(crate) fn check_stored_revocations(&self) -> Vec<ApiWarning> {
        let warn = |revoked: &RevocationRecord| match &revoked.revocation.subject {
            RevokedSubject::Identity(identity) => match identity.role() {
                // A revoked gateway identity is expected to be unknown: the gateway was removed.
                SpiffeRole::Gateway(_) | SpiffeRole::Forwarder(_) => None,
                _ => self.check_revoked_identity(&identity.to_string()),
            },
            RevokedSubject::Key(_) => None,
        };
        self.state.replica.catalog().revoked().filter_map(warn).collect()
    }

    /// Returns a warning if revoking `identity` has no effect.
    pub(crate) fn check_revoked_identity(&self, identity: &str) -> Option<ApiWarning> {
        let effect = "the revocation affects no running workload, service or token";
        self.check(NameKind::Identity, "identity", identity, effect)
    }
}
