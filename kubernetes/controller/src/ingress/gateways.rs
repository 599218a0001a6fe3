//! One Gateway: its attached routes, its entries and its status.

use super::assignment::IngressAssignment;
use super::backends::BackendIndex;
use super::ca_bundle::encoded_size;
use super::cache::IngressObjects;
use super::condition_reason::{ConditionReason, UnmetReason, condition};
use super::listeners::{PlannedListener, secret};
use super::objects::{
    GatewayObject, KubeGatewayStatus, KubeReference, ListenerStatus, ServiceObject,
};
use super::routes::RouteInput;
use super::workload::{IngressWorkload, SERVICE_TYPE, workload_key};
use crate::kinds::GATEWAY_API;
use crate::object_key::ObjectKey;
use crate::resources::conditions::merged;
use crate::resources::object_status::{ConditionStatus, StatusCondition};
use causeway_model::Defaults;
use causeway_model::ingress::{IngressEntries, IngressEntry, MAX_ENTRY_BYTES};
use serde::Deserialize;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

/// The conditions that a Gateway only has with certain settings.
const TLS_CONDITIONS: [&str; 2] = ["ResolvedRefs", "InsecureFrontendValidationMode"];

pub(super) type PlannedGateways<'a> = BTreeMap<&'a ObjectKey, PlannedGateway<'a>>;

pub(super) struct PlannedGateway<'a> {
    pub(super) object: &'a GatewayObject,
    /// Of its Deployment, Service and service account.
    workload: ObjectKey,
    /// The same as `ACCOUNT.NAMESPACE`.
    pub(super) ingress: Arc<str>,
    pub(super) listeners: Vec<PlannedListener<'a>>,
    /// What it presents to backends, if it has one.
    client_certificate: Option<Result<Arc<str>, UnmetReason>>,
}

impl<'a> PlannedGateway<'a> {
    pub(super) fn new(
        objects: &IngressObjects,
        key: &ObjectKey,
        object: &'a GatewayObject,
    ) -> Self {
        let listener = |spec| PlannedListener::new(objects, &key.namespace, &object.spec, spec);
        let listeners = object.spec.listeners.iter().map(listener).collect();
        let workload = workload_key(key);
        let reference =
            KubeReference::deserialize(&object.spec.tls["backend"]["clientCertificateRef"]);
        let client_certificate =
            reference.ok().map(|to| client_certificate(objects, &key.namespace, &to));
        let ingress = workload.service_name().into();
        Self { object, ingress, workload, listeners, client_certificate }
    }

    fn service_type(&self) -> Option<&str> {
        self.object.metadata.annotations.as_ref()?.get(SERVICE_TYPE).map(String::as_str)
    }

    fn rejection(&self) -> Option<UnmetReason> {
        let spec = &self.object.spec;
        let is_chosen =
            |address: &Value| address.get("value").is_some() || address["type"] != "IPAddress";
        Some(if !spec.infrastructure["parametersRef"].is_null() {
            (
                ConditionReason::InvalidParameters,
                "parametersRef is not supported: use the chart's values".into(),
            )
        } else if spec.addresses.iter().any(is_chosen) {
            (
                ConditionReason::UnsupportedAddress,
                "choose the address with infrastructure.annotations".into(),
            )
        } else if self.listeners.iter().all(|listener| listener.rejection.is_some()) {
            (
                ConditionReason::ListenersNotValid,
                "no listener is accepted: see their conditions".into(),
            )
        } else {
            let other = self
                .service_type()
                .filter(|kind| !["ClusterIP", "NodePort", "LoadBalancer"].contains(kind))?;
            (
                ConditionReason::Invalid,
                format!("{SERVICE_TYPE} is {other:.64}: use ClusterIP, NodePort or LoadBalancer"),
            )
        })
    }

    /// Attaches a route to the listeners that `parent` selects.
    pub(super) fn attach(
        &self,
        parent: &KubeReference,
        input: &mut RouteInput<'_>,
    ) -> Result<(), UnmetReason> {
        let mut found: Vec<_> =
            self.listeners.iter().filter(|listener| listener.is_named_by(parent)).collect();
        if found.is_empty() {
            return Err((
                ConditionReason::NoMatchingParent,
                "no listener has this sectionName and port".into(),
            ));
        }
        let kind = input.kind.kind;
        let namespace = &input.key.namespace;
        found.retain(|listener| {
            listener.kinds.contains(&kind)
                && listener.allows(input.objects, &self.workload.namespace, namespace)
        });
        if found.is_empty() {
            let message =
                format!("no listener accepts {kind}s from {namespace}: check allowedRoutes");
            return Err((ConditionReason::NotAllowedByListeners, message));
        }
        found.retain(|listener| listener.shares_a_host(&input.route.hostnames));
        if found.is_empty() {
            return Err((
                ConditionReason::NoMatchingListenerHostname,
                "no listener has one of its hostnames".into(),
            ));
        }
        let keys = input.attachments.entry(self.ingress.clone()).or_default();
        keys.extend(found.iter().map(|listener| listener.key.clone()));
        keys.sort();
        keys.dedup();
        Ok(())
    }

    /// `None` if it is not accepted. Its existing objects then stay as they are.
    pub(super) fn workload(&self, objects: &IngressObjects) -> Option<IngressWorkload> {
        let accepted = self.listeners.iter().filter(|listener| listener.rejection.is_none());
        self.rejection().is_none().then(|| IngressWorkload {
            uid: self.object.metadata.uid.clone().unwrap_or_default(),
            ports: accepted.map(|listener| listener.spec.port).collect(),
            infrastructure: self.object.spec.infrastructure.clone(),
            service_type: self.service_type().map(String::from),
            exists: objects.deployments.contains_key(&self.workload)
                && objects.services.contains_key(&self.workload),
        })
    }

    /// Counts the routes in `ingress`, and returns the entries of its listeners and backends.
    pub(super) fn complete(
        &mut self,
        ingress: &IngressAssignment,
        backends: &BackendIndex<'_>,
    ) -> IngressEntries {
        for listener in &mut self.listeners {
            listener.attached_routes = ingress.attached.get(&listener.key).copied().unwrap_or(0);
        }
        let listeners = self
            .listeners
            .iter()
            .filter_map(|listener| Some((listener.key.clone(), listener.entry()?)));
        let own = self.client_certificate.iter().flatten().next();
        let backends = backends.entries(ingress.backends.keys(), own).into_iter();
        let backends =
            backends.map(|backend| (backend.key().into(), IngressEntry::Backend(backend)));
        let text = |(key, entry)| Some((key, serde_json::to_string(&entry).ok()?.into()));
        listeners.chain(backends).filter_map(text).collect()
    }

    /// The port of an accepted listener that `service` lacks.
    fn missing_port(&self, service: &ServiceObject) -> Option<u16> {
        let accepted = self.listeners.iter().filter(|listener| listener.rejection.is_none());
        let mut ports = accepted.map(|listener| listener.spec.port);
        ports.find(|port| !service.ports.iter().any(|exposed| exposed.port == *port))
    }

    /// Why clients cannot reach it yet.
    fn pending(&self, objects: &IngressObjects) -> Option<UnmetReason> {
        let name = &self.workload.name;
        let service = objects.services.get(&self.workload);
        let missing_port = service.and_then(|service| self.missing_port(service));
        Some(match objects.deployments.get(&self.workload) {
            _ if self.rejection().is_some() => {
                (ConditionReason::Invalid, "the Gateway is not accepted".into())
            }
            _ if !self.listeners.iter().any(PlannedListener::is_valid) => {
                (ConditionReason::Invalid, "no listener is valid: see their conditions".into())
            }
            None => (
                ConditionReason::Pending,
                format!("there is no Deployment {name} yet: see the events"),
            ),
            Some(0) => {
                (ConditionReason::Pending, format!("no pod of the Deployment {name} is ready"))
            }
            _ if missing_port.is_some() => {
                let port = missing_port?;
                (
                    ConditionReason::Pending,
                    format!("the Service {name} has no port {port} yet: see the events"),
                )
            }
            _ if service.is_some_and(|service| !service.addresses.is_empty()) => return None,
            _ => (
                ConditionReason::AddressNotAssigned,
                format!(
                    "the Service {name} has no address: without a load balancer, set the \
                     annotation {SERVICE_TYPE} to NodePort"
                ),
            ),
        })
    }

    fn addresses(&self, objects: &IngressObjects, backends: &BackendIndex<'_>) -> Vec<String> {
        match objects.deployments.get(&self.workload).and(objects.services.get(&self.workload)) {
            Some(service) if service.is_node_port && objects.quotas.defaults >= Defaults::V0_3 => {
                backends.node_addresses(&self.workload)
            }
            Some(service) => service.addresses.clone(),
            None => Vec::new(),
        }
    }

    /// Those of [`TLS_CONDITIONS`] that apply.
    fn tls_conditions(&self) -> impl Iterator<Item = StatusCondition> {
        let [resolved, insecure] = TLS_CONDITIONS;
        let resolved =
            self.client_certificate.as_ref().map(|own| condition(resolved, own.as_ref().err()));
        let mut validations = self.listeners.iter().flat_map(|listener| &listener.clients);
        let is_insecure = validations.any(|clients| clients.is_optional);
        let insecure = is_insecure.then(|| StatusCondition::met(insecure, "ConfigurationChanged"));
        resolved.into_iter().chain(insecure)
    }

    /// `excess` says which quota it exceeds.
    pub(super) fn status(
        &self,
        objects: &IngressObjects,
        backends: &BackendIndex<'_>,
        excess: Option<String>,
        now: &str,
    ) -> KubeGatewayStatus {
        let before = &self.object.status;
        let generation = self.object.metadata.generation;
        let too_large = |message| (ConditionReason::NoResources, message);
        let pending = excess.map(too_large).or_else(|| self.pending(objects));
        let rejection = self.rejection();
        let mut accepted = condition("Accepted", rejection.as_ref());
        if rejection.is_none() && !self.listeners.iter().all(PlannedListener::is_valid) {
            accepted = StatusCondition::met("Accepted", "ListenersNotValid");
        }
        let mut wanted = vec![accepted, condition("Programmed", pending.as_ref())];
        wanted.extend(self.tls_conditions());
        let mut known = before.conditions.clone();
        known.retain(|old| {
            !TLS_CONDITIONS.contains(&&*old.name) || wanted.iter().any(|new| new.name == old.name)
        });
        let listener = |listener: &PlannedListener<'_>| {
            let name = listener.spec.name.clone();
            let known = before
                .listeners
                .iter()
                .find(|status| status.name == name)
                .map(|status| status.conditions.clone());
            let kinds =
                listener.kinds.iter().map(|kind| json!({ "group": GATEWAY_API, "kind": kind }));
            ListenerStatus {
                name,
                supported_kinds: kinds.collect(),
                attached_routes: listener.attached_routes,
                conditions: merged(
                    known,
                    listener_conditions(listener, pending.as_ref()),
                    generation,
                    now,
                ),
            }
        };
        let address = |value: &String| {
            let kind = if value.parse::<IpAddr>().is_ok() { "IPAddress" } else { "Hostname" };
            json!({ "type": kind, "value": value })
        };
        KubeGatewayStatus {
            // the API allows 16
            addresses: self.addresses(objects, backends).iter().take(16).map(address).collect(),
            conditions: merged(Some(known), wanted, generation, now),
            listeners: self.listeners.iter().map(listener).collect(),
        }
    }
}

fn client_certificate(
    objects: &IngressObjects,
    namespace: &str,
    reference: &KubeReference,
) -> Result<Arc<str>, UnmetReason> {
    let invalid = |why| (ConditionReason::InvalidClientCertificateRef, why);
    match secret(objects, namespace, reference) {
        Ok(Ok(pem)) if encoded_size(&pem) <= MAX_ENTRY_BYTES / 2 => Ok(pem),
        Ok(Ok(pem)) => Err(invalid(format!("it has {} bytes: shorten its chain", pem.len()))),
        Ok(Err(why)) | Err((ConditionReason::InvalidCertificateRef, why)) => Err(invalid(why)),
        Err(not_permitted) => Err(not_permitted),
    }
}

fn listener_conditions(
    listener: &PlannedListener<'_>,
    pending: Option<&UnmetReason>,
) -> Vec<StatusCondition> {
    let programmed = match listener.is_valid() {
        true => pending.map(|(_, message)| (ConditionReason::Pending, message.clone())),
        false => Some((ConditionReason::Invalid, "see the other conditions".to_owned())),
    };
    let conflicted = match listener.rejection.as_ref().filter(|rejection| rejection.0.is_conflict())
    {
        None => StatusCondition::unmet("Conflicted", "NoConflicts", ""),
        some => StatusCondition { status: ConditionStatus::True, ..condition("Conflicted", some) },
    };
    vec![
        condition("Accepted", listener.rejection.as_ref()),
        condition("Programmed", programmed.as_ref()),
        condition("ResolvedRefs", listener.unresolved.as_ref()),
        conflicted,
    ]
}
