//! `BackendTLSPolicy` objects: which one applies to a backend, and their status.

use super::authorities::ResolvedAuthorities;
use super::cache::IngressObjects;
use super::condition_reason::{ConditionReason, UnmetReason, condition};
use super::objects::{CONTROLLER_NAME, GATEWAY, KubeReference};
use super::tls_policy::{BackendTlsPolicy, PolicyValidation, rename};
use crate::kinds::GATEWAY_API;
use crate::object_key::ObjectKey;
use crate::resources::conditions::route_status;
use crate::resources::object_status::StatusCondition;
use causeway_model::ingress::{BackendAuthorities, BackendTls};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The API allows no more in a status.
const MAX_ANCESTORS: usize = 16;

impl BackendTlsPolicy {
    fn namespace(&self) -> &str {
        self.metadata.namespace.as_deref().unwrap_or_default()
    }

    /// Its CAs or why it has none, and what is wrong with its references.
    fn authorities(
        &self,
        objects: &IngressObjects,
    ) -> (Result<BackendAuthorities, UnmetReason>, Option<UnmetReason>) {
        let PolicyValidation { ca_certificate_refs: references, well_known, .. } = &self.validation;
        match well_known.as_str() {
            "" => {}
            "System" => return (Ok(BackendAuthorities::System), None),
            other => {
                let message = format!("wellKnownCACertificates is {other:.100}: use System");
                return (Err((ConditionReason::Invalid, message)), None);
            }
        }
        let wrong_kind = ConditionReason::InvalidKind;
        let resolved = ResolvedAuthorities::new(objects, self.namespace(), references, wrong_kind);
        let pem = resolved.pem.clone().ok_or_else(|| resolved.rejection());
        (pem.map(BackendAuthorities::Pem), resolved.problem)
    }

    /// An invalid policy makes requests fail, instead of sending them without TLS.
    pub(super) fn settings(
        &self,
        objects: &IngressObjects,
        client_certificate: Option<Arc<str>>,
        is_clusterset: bool,
    ) -> BackendTls {
        let invalid = |(_, why): UnmetReason| {
            let name = self.metadata.name.as_deref().unwrap_or_default();
            BackendAuthorities::Invalid(format!("BackendTLSPolicy {name}: {why}"))
        };
        let names = self.validation.subject_alt_names.iter();
        BackendTls {
            hostname: self.validation.hostname.clone(),
            alternative_names: names.map(|one| [&*one.hostname, &one.uri].concat()).collect(),
            authorities: self.authorities(objects).0.unwrap_or_else(invalid),
            client_certificate,
            is_clusterset,
        }
    }
}

/// A policy, and the name of the port to which it is limited.
type PolicyTarget<'a> = (&'a BackendTlsPolicy, Option<&'a str>);

/// The policies by Service, the oldest first. A ServiceImport counts as the Service of its name.
pub(super) struct BackendTlsPolicies<'a> {
    objects: &'a IngressObjects,
    by_service: BTreeMap<ObjectKey, Vec<PolicyTarget<'a>>>,
}

impl<'a> BackendTlsPolicies<'a> {
    pub(super) fn new(objects: &'a IngressObjects) -> Self {
        let mut all: Vec<_> = objects.tls_policies.values().collect();
        all.sort_by_key(|policy| policy.metadata.creation_timestamp.as_ref().map(|time| time.0));
        let mut by_service = BTreeMap::<_, Vec<_>>::new();
        for policy in all {
            for target in targets(policy) {
                let service = target.key(policy.namespace());
                by_service
                    .entry(service)
                    .or_default()
                    .push((policy, target.section_name.as_deref()));
            }
        }
        Self { objects, by_service }
    }

    /// The policy for the port with this name.
    pub(super) fn find(&self, service: &ObjectKey, port: &str) -> Option<&'a BackendTlsPolicy> {
        self.oldest(service, Some(port)).or_else(|| self.oldest(service, None))
    }

    fn oldest(&self, service: &ObjectKey, section: Option<&str>) -> Option<&'a BackendTlsPolicy> {
        let mut all = self.by_service.get(service)?.iter();
        all.find(|(_, own)| *own == section).map(|(policy, _)| *policy)
    }

    /// The status of `policy`, if it has another. `users` lists the Gateways that use a Service.
    pub(super) fn new_status(
        &self,
        policy: &BackendTlsPolicy,
        users: &BTreeMap<&ObjectKey, Vec<&ObjectKey>>,
        now: &str,
    ) -> Option<Value> {
        let services = targets(policy).map(|target| target.key(policy.namespace()));
        let mut gateways: Vec<_> = services.filter_map(|key| users.get(&key)).flatten().collect();
        gateways.sort();
        gateways.dedup();
        let before = policy.status.parents.iter().flatten();
        let others = before.filter(|entry| entry.controller_name != CONTROLLER_NAME).count();
        gateways.truncate(MAX_ANCESTORS.saturating_sub(others));
        let reference = |gateway: &ObjectKey| {
            json!({
                "group": GATEWAY_API, "kind": GATEWAY.kind,
                "namespace": gateway.namespace, "name": gateway.name,
            })
        };
        let ancestors: Vec<_> = gateways.into_iter().map(|gateway| reference(gateway)).collect();
        let conditions = self.conditions(policy);
        let wanted = ancestors.iter().map(|ancestor| (ancestor, conditions.clone()));
        let generation = policy.metadata.generation;
        let status = route_status(CONTROLLER_NAME, &policy.status, wanted, generation, now)?;
        Some(json!({ "ancestors": rename(json!(status.parents), "parentRef", "ancestorRef") }))
    }

    fn conditions(&self, policy: &BackendTlsPolicy) -> Vec<StatusCondition> {
        let (authorities, unresolved) = policy.authorities(self.objects);
        let unused = targets(policy).find_map(|target| self.target_problem(policy, target));
        let rejection = authorities.err().or(unused);
        vec![
            condition("Accepted", rejection.as_ref()),
            condition("ResolvedRefs", unresolved.as_ref()),
        ]
    }

    /// Why `policy` does not apply to its `target`.
    fn target_problem(
        &self,
        policy: &BackendTlsPolicy,
        target: &KubeReference,
    ) -> Option<UnmetReason> {
        let key = target.key(policy.namespace());
        let section = target.section_name.as_deref();
        let oldest = self.oldest(&key, section)?;
        if oldest.metadata.name != policy.metadata.name {
            let name = oldest.metadata.name.as_deref().unwrap_or_default();
            let message = format!("the older policy {name} applies to {}", target.name);
            return Some((ConditionReason::Conflicted, message));
        }
        let section = section?;
        let own = self.objects.services.get(&key).map(|service| &service.ports);
        let mut ports = own.into_iter().chain(self.objects.imports.get(&key)).flatten();
        let message = format!("{} has no port named {section}: correct sectionName", target.name);
        ports.all(|port| port.name != section).then_some((ConditionReason::TargetNotFound, message))
    }
}

fn targets(policy: &BackendTlsPolicy) -> impl Iterator<Item = &KubeReference> {
    policy.targets.iter().filter(|target| ["Service", "ServiceImport"].contains(&&*target.kind))
}
