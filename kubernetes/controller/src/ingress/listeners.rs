//! Validates the listeners of a Gateway, and decides which routes they accept.

use super::authorities::ResolvedAuthorities;
use super::ca_bundle::encoded_size;
use super::cache::IngressObjects;
use super::condition_reason::{ConditionReason, UnmetReason};
use super::objects::{GATEWAY, KubeGatewaySpec, KubeListener, KubeReference};
use crate::inventory::requirements;
use crate::kinds::GATEWAY_API;
use crate::object_key::ObjectKey;
use crate::resources::grants::GrantTarget;
use causeway_model::ingress::{
    ClientValidation, IngressEntry, IngressProtocol, ListenerEntry, MAX_ENTRY_BYTES,
};
use causeway_model::route::HostPattern;
use serde::Deserialize;
use serde_json::Value;
use std::sync::Arc;

/// The port of the pods' metrics and probes.
const TELEMETRY_PORT: u16 = 7446;

pub(super) struct PlannedListener<'a> {
    pub(super) spec: &'a KubeListener,
    /// The key of its entry.
    pub(super) key: Arc<str>,
    /// The kinds of routes that it accepts.
    pub(super) kinds: Vec<&'static str>,
    pub(super) rejection: Option<UnmetReason>,
    pub(super) unresolved: Option<UnmetReason>,
    /// `None` if it gets no traffic.
    entry: Option<ListenerEntry>,
    pub(super) clients: Option<ClientValidation>,
    pub(super) attached_routes: usize,
    host: Option<HostPattern>,
}

impl<'a> PlannedListener<'a> {
    pub(super) fn new(
        objects: &IngressObjects,
        namespace: &str,
        gateway: &KubeGatewaySpec,
        spec: &'a KubeListener,
    ) -> Self {
        let entry = validate(objects, gateway, spec);
        let mut listener = Self {
            spec,
            key: format!("listener {}", spec.name).into(),
            kinds: match entry.as_ref().map(|entry| entry.protocol) {
                Ok(IngressProtocol::Passthrough) => vec!["TLSRoute"],
                Ok(IngressProtocol::Tcp) => vec!["TCPRoute"],
                Ok(_) => vec!["HTTPRoute", "GRPCRoute"],
                Err(_) => Vec::new(),
            },
            rejection: entry.as_ref().err().cloned(),
            unresolved: None,
            host: entry.as_ref().ok().and_then(|entry| entry.host.clone()),
            entry: entry.ok(),
            clients: None,
            attached_routes: 0,
        };
        listener.restrict_kinds();
        if let Err(problem) = listener.add_certificates(objects, namespace) {
            listener.unresolved = Some(problem);
            listener.entry = None;
        }
        listener.add_client_validation(objects, namespace, &gateway.tls["frontend"]);
        listener
    }

    /// Its entry, if it gets traffic.
    pub(super) fn entry(&self) -> Option<IngressEntry> {
        let entry = self.entry.clone()?;
        Some(match self.clients.clone() {
            Some(clients) => IngressEntry::MutualTlsListener(entry, clients),
            None => IngressEntry::Listener(entry),
        })
    }

    /// Without a valid CA, the listener is closed.
    fn add_client_validation(
        &mut self,
        objects: &IngressObjects,
        namespace: &str,
        frontend: &Value,
    ) {
        let mut ports = frontend["perPort"].as_array().into_iter().flatten();
        let own = ports.find(|entry| entry["port"] == self.spec.port);
        let validation = &own.map_or(&frontend["default"], |entry| &entry["tls"])["validation"];
        if self.spec.protocol != "HTTPS" || validation.is_null() {
            return;
        }
        // so that a pod which cannot read the entry does not keep the one without validation
        self.key = format!("{} with client certificates", self.key).into();
        let references = Vec::deserialize(&validation["caCertificateRefs"]).unwrap_or_default();
        let wrong_kind = ConditionReason::InvalidCaCertificateKind;
        let resolved = ResolvedAuthorities::new(objects, namespace, &references, wrong_kind);
        let is_optional = validation["mode"] == "AllowInsecureFallback";
        self.clients =
            resolved.pem.clone().map(|authorities| ClientValidation { authorities, is_optional });
        if self.clients.is_none() {
            self.rejection.get_or_insert(resolved.rejection());
            self.entry = None;
        }
        self.unresolved = self.unresolved.take().or(resolved.problem);
    }

    fn restrict_kinds(&mut self) {
        let wanted = &self.spec.allowed_routes.kinds;
        let is = |reference: &KubeReference, kind: &str| {
            reference.group == GATEWAY_API && reference.kind == kind
        };
        let unknown =
            wanted.iter().find(|reference| !self.kinds.iter().any(|kind| is(reference, kind)));
        self.unresolved = if let Some(reference) = unknown
            && self.rejection.is_none()
        {
            let known = self.kinds.join(" or ");
            let message = format!("{} is not supported here: use {known}", reference.kind);
            Some((ConditionReason::InvalidRouteKinds, message))
        } else {
            None
        };
        self.kinds
            .retain(|kind| wanted.is_empty() || wanted.iter().any(|reference| is(reference, kind)));
    }

    /// With a malformed Secret, the entry has no certificates, so that running pods keep theirs.
    fn add_certificates(
        &mut self,
        objects: &IngressObjects,
        namespace: &str,
    ) -> Result<(), UnmetReason> {
        let Some(entry) =
            self.entry.as_mut().filter(|entry| entry.protocol == IngressProtocol::Https)
        else {
            return Ok(());
        };
        let secrets = self
            .spec
            .tls
            .certificate_refs
            .iter()
            .map(|reference| secret(objects, namespace, reference));
        let all: Result<Vec<_>, _> = secrets.collect::<Result<Vec<_>, _>>()?.into_iter().collect();
        let size = |pem: &Arc<str>| encoded_size(pem);
        let checked = all.and_then(|all| match all.iter().map(size).sum::<usize>() {
            0 => Err("there is no certificate: set tls.certificateRefs".to_owned()),
            size if size > MAX_ENTRY_BYTES / 2 => {
                Err(format!("the certificates have {size} bytes: use several listeners"))
            }
            _ => Ok(all),
        });
        match checked {
            Ok(all) => entry.certificates = all,
            Err(why) => self.unresolved = Some((ConditionReason::InvalidCertificateRef, why)),
        }
        Ok(())
    }

    /// Whether a new pod can serve it.
    pub(super) fn is_valid(&self) -> bool {
        self.entry.as_ref().is_some_and(|entry| {
            entry.protocol != IngressProtocol::Https || !entry.certificates.is_empty()
        })
    }

    pub(super) fn is_named_by(&self, parent: &KubeReference) -> bool {
        parent.section_name.as_ref().is_none_or(|name| *name == self.spec.name)
            && parent.port.is_none_or(|port| port == self.spec.port)
    }

    /// Whether it accepts routes from `namespace`. Its own is `own`.
    pub(super) fn allows(&self, objects: &IngressObjects, own: &str, namespace: &str) -> bool {
        let allowed = &self.spec.allowed_routes.namespaces;
        match allowed.from.as_str() {
            "All" => true,
            "Selector" => {
                let labels = objects.namespaces.get(&ObjectKey::new("", namespace));
                let both = allowed.selector.as_ref().map(requirements).zip(labels);
                both.is_some_and(|(all, labels)| {
                    all.iter().all(|requirement| requirement.is_met_by(labels))
                })
            }
            _ => namespace == own,
        }
    }

    pub(super) fn shares_a_host(&self, hosts: &[HostPattern]) -> bool {
        if hosts.is_empty() {
            return true;
        }
        let Some(own) = self.host.as_ref() else { return true };
        hosts.iter().any(|host| host.covers(own.as_str()) || own.covers(host.as_str()))
    }
}

fn protocol(spec: &KubeListener) -> Result<IngressProtocol, UnmetReason> {
    match spec.protocol.as_str() {
        "HTTP" => Ok(IngressProtocol::Http),
        "HTTPS" => Ok(IngressProtocol::Https),
        "TCP" => Ok(IngressProtocol::Tcp),
        "TLS" if spec.tls.mode == "Passthrough" => Ok(IngressProtocol::Passthrough),
        "TLS" => Err((
            ConditionReason::UnsupportedValue,
            "TLS needs tls.mode Passthrough, or use HTTPS".into(),
        )),
        other => Err((
            ConditionReason::UnsupportedProtocol,
            format!("{other} is not supported: use HTTP, HTTPS, TLS or TCP"),
        )),
    }
}

fn validate(
    objects: &IngressObjects,
    gateway: &KubeGatewaySpec,
    spec: &KubeListener,
) -> Result<ListenerEntry, UnmetReason> {
    let own = protocol(spec)?;
    let port = spec.port;
    if own == IngressProtocol::Passthrough && objects.undefined.contains("TLSRoute") {
        let message =
            "the cluster has no TLSRoute v1: install the CRDs of Gateway API 1.5 or later";
        return Err((ConditionReason::UnsupportedProtocol, message.into()));
    }
    if own == IngressProtocol::Tcp && objects.undefined.contains("TCPRoute") {
        let message =
            "the cluster has no TCPRoute v1: install the CRDs of Gateway API 1.6 or later";
        return Err((ConditionReason::UnsupportedProtocol, message.into()));
    }
    if port == TELEMETRY_PORT {
        return Err((
            ConditionReason::PortUnavailable,
            format!("port {port} serves metrics: use another one"),
        ));
    }
    for other in
        gateway.listeners.iter().filter(|other| other.port == port && other.name != spec.name)
    {
        let (Ok(theirs), name) = (protocol(other), &other.name) else { continue };
        if !own.shares_port_with(theirs) {
            return Err((
                ConditionReason::ProtocolConflict,
                format!("{name} uses {} on port {port}", other.protocol),
            ));
        }
        if other.hostname == spec.hostname {
            return Err((
                ConditionReason::HostnameConflict,
                format!("{name} has the same port and hostname"),
            ));
        }
    }
    let host = spec.hostname.as_deref().map(str::parse::<HostPattern>).transpose();
    let host = host.map_err(|error| (ConditionReason::UnsupportedValue, error.to_string()))?;
    Ok(ListenerEntry { port, host, protocol: own, certificates: Vec::new() })
}

/// The contents of the Secret that a Gateway in the namespace `own` refers to.
pub(super) fn secret(
    objects: &IngressObjects,
    own: &str,
    to: &KubeReference,
) -> Result<Result<Arc<str>, String>, UnmetReason> {
    let KubeReference { group, kind, name, .. } = to;
    let key = to.key(own);
    let namespace = &*key.namespace;
    let what = format!("{kind} {namespace}/{name}");
    if objects.grants.allow(&GATEWAY, own, &GrantTarget { group, kind, namespace, name })
        != Some(true)
    {
        let remedy = format!("create one in {namespace}, from kind Gateway in {own}");
        return Err((
            ConditionReason::RefNotPermitted,
            format!("no ReferenceGrant allows {what}: {remedy}"),
        ));
    }
    match objects.certificates.get(&key) {
        Some(pem) if group.is_empty() && kind == "Secret" => {
            Ok(pem.clone().map_err(|why| format!("{what}: {why}")))
        }
        _ => Err((
            ConditionReason::InvalidCertificateRef,
            format!("{what} must be a Secret of type kubernetes.io/tls"),
        )),
    }
}
