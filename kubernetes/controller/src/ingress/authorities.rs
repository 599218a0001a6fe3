//! Resolves references to the CA certificates of clients and backends.

use super::ca_bundle::{MAX_BYTES, encoded_size};
use super::cache::IngressObjects;
use super::condition_reason::{ConditionReason, UnmetReason};
use super::objects::{GATEWAY, KubeReference};
use crate::resources::grants::GrantTarget;
use std::sync::Arc;

/// The result for a list of references.
pub(super) struct ResolvedAuthorities {
    /// `None` if no reference is valid.
    pub(super) pem: Option<Arc<str>>,
    /// What is wrong with the first invalid one.
    pub(super) problem: Option<UnmetReason>,
}

impl ResolvedAuthorities {
    /// Resolves the `references` of an object in the namespace `own`. One to another kind than
    /// ConfigMap fails with `wrong_kind`.
    pub(super) fn new(
        objects: &IngressObjects,
        own: &str,
        references: &[KubeReference],
        wrong_kind: ConditionReason,
    ) -> Self {
        let mut pem = String::new();
        let mut problem = None;
        for reference in references {
            match resolve(objects, own, reference, wrong_kind) {
                Ok(more) if encoded_size(&pem) + encoded_size(&more) <= MAX_BYTES + 2 => {
                    pem.extend([&more, "\n"]);
                }
                Ok(_) => {
                    let message = format!("the CAs have more than {MAX_BYTES} bytes: use fewer");
                    problem.get_or_insert((ConditionReason::InvalidCaCertificateRef, message));
                }
                Err(invalid) => _ = problem.get_or_insert(invalid),
            }
        }
        Self { pem: (!pem.is_empty()).then(|| pem.into()), problem }
    }

    /// Why there are no CAs at all.
    pub(super) fn rejection(&self) -> UnmetReason {
        let why = self.problem.as_ref().map_or("set caCertificateRefs", |(_, why)| why);
        (ConditionReason::NoValidCaCertificate, format!("there is no valid CA certificate: {why}"))
    }
}

fn resolve(
    objects: &IngressObjects,
    own: &str,
    to: &KubeReference,
    wrong_kind: ConditionReason,
) -> Result<Arc<str>, UnmetReason> {
    let KubeReference { group, kind, name, .. } = to;
    let key = to.key(own);
    let namespace = &*key.namespace;
    let what = format!("{kind} {namespace}/{name}");
    if !group.is_empty() || kind != "ConfigMap" {
        return Err((wrong_kind, format!("{what} must be a ConfigMap with the key ca.crt")));
    }
    let target = GrantTarget { group, kind, namespace, name };
    if objects.grants.allow(&GATEWAY, own, &target) != Some(true) {
        let message = format!(
            "no ReferenceGrant allows {what}: create one in {namespace}, from kind Gateway in {own}"
        );
        return Err((ConditionReason::RefNotPermitted, message));
    }
    let pem = objects.bundles.get(&key).cloned().unwrap_or(Err("it does not exist".to_owned()));
    pem.map_err(|why| (ConditionReason::InvalidCaCertificateRef, format!("{what}: {why}")))
}
