//! Signs this cluster's statements and verifies those of others.

use crate::LinkError;
use crate::introduction::{check_bundle, check_gateways, seal_keys};
use causeway_catalog::{CommandRefusal, LinkKey, VerifiedStatement};
use causeway_gateway_state::ClusterReplica;
use causeway_identity::MemberKey;
use causeway_model::federation::{MemberProfile, SignedStatement, Statement};
use causeway_wire::derive_key;
use causeway_wire::federation::{MAX_STATEMENT_BYTES, statement_id, statement_len};
use causeway_wire::view::BundleView;
use std::sync::Arc;

/// This cluster's keys.
pub(super) struct MemberSigner {
    pub(super) key: MemberKey,
}

impl MemberSigner {
    pub(super) fn of(replica: &ClusterReplica) -> Result<Self, LinkError> {
        let key = seal_keys(replica)?.member_key(replica.catalog().last_federation());
        key.map(|key| Self { key }).ok_or(LinkError::NotReady)
    }

    pub(super) fn sign(&self, content: Statement) -> Result<Arc<SignedStatement>, LinkError> {
        let id = statement_id(&content)
            .map_err(|error| CommandRefusal::MembershipConflict { cause: error.to_string() })?;
        Ok(Arc::new(SignedStatement { id, signature: self.key.sign(&id.0)?, content }))
    }

    /// Prepares an authentic statement for the registry.
    pub(super) fn prepare(&self, statement: Arc<SignedStatement>) -> VerifiedStatement {
        let content = &statement.content;
        let secret = content.profile().and_then(|profile| self.key.agree(&profile.exchange_key));
        let link_key = secret
            .map(|secret| LinkKey(derive_key(&secret, "causeway link key", &content.federation.0)));
        VerifiedStatement { statement, link_key }
    }
}

/// Whether `statement` is well-formed and comes from its signer.
pub(super) fn is_authentic(statement: &SignedStatement) -> bool {
    let SignedStatement { id, signature, content } = statement;
    statement_len(statement) <= MAX_STATEMENT_BYTES
        && statement_id(content) == Ok(*id)
        && MemberKey::verify(&content.signer.key, &id.0, signature)
        && content.profile().is_none_or(is_usable)
}

fn is_usable(profile: &MemberProfile) -> bool {
    let bundle = BundleView {
        trust_domain: profile.cluster.trust_domain.clone(),
        roots: profile.roots.clone(),
        revoked: profile.revoked.clone(),
    };
    check_bundle(&bundle.trust_domain, &bundle).and(check_gateways(&profile.gateways)).is_ok()
}
