//! Authorizes a sidecar's inbound streams and requests.

mod port_bindings;
mod refusal;

pub use port_bindings::{PortBinding, PortBindings, PortScope};
pub use refusal::RefuseReason;

use crate::{
    AccessDecision, AccessOutcome, AccessRules, ApplicableCheck, Caller, ExportSet, Operation,
};
use causeway_model::{
    AccessMode, AccessPolicy, Defaults, PathReadings, PolicyName, PortKey, PortSet, Protocol,
    ServiceName, SpiffeRole, TokenIssuer, Transport, TrustDomain,
};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// The authorization result for one operation.
#[must_use]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundDecision {
    /// Why the operation is refused. `None` if it is allowed.
    pub refused: Option<RefuseReason>,
    /// The decision of the access policies, if they were evaluated.
    pub access: Option<AccessDecision>,
}

impl InboundDecision {
    /// Whether the operation is allowed.
    pub fn is_allowed(&self) -> bool {
        self.refused.is_none()
    }

    /// The dry-run outcome, if it would deny an operation that is currently allowed.
    pub fn dry_run_denial(&self) -> Option<&AccessOutcome> {
        self.access.as_ref().and_then(AccessDecision::dry_run_denial)
    }

    fn refused(reason: RefuseReason) -> Self {
        Self { refused: Some(reason), access: None }
    }
}

/// The ports whose server is outside the mesh and not allowed by egress policies, with the cause.
pub type ClosedExits = BTreeMap<(ServiceName, PortKey), String>;

/// Who may do what on this workload's services, compiled from a snapshot of the cluster's desired
/// state. With no served services it refuses everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundPolicy {
    own: TrustDomain,
    served: BTreeMap<ServiceName, PortSet>,
    exports: ExportSet,
    access: BTreeMap<ServiceName, AccessRules>,
    application: PortBindings,
    closed_exits: ClosedExits,
    defaults: Defaults,
}

impl InboundPolicy {
    /// Creates the policy of a workload in trust domain `own_td` that serves `served`. `exported`
    /// lists the other trust domains that may use each service, and `access` holds each service's
    /// access policies.
    ///
    /// Exports of services that are not served have no effect. A service with an empty port set
    /// refuses every port. A service missing from `access` refuses everyone, because its policies
    /// are not known yet; a service without policies has empty rules.
    pub fn new(
        own_td: TrustDomain,
        served: BTreeMap<ServiceName, PortSet>,
        exported: BTreeMap<ServiceName, BTreeSet<TrustDomain>>,
        access: BTreeMap<ServiceName, AccessRules>,
    ) -> Self {
        Self {
            own: own_td,
            served,
            exports: ExportSet::new(exported),
            access,
            application: PortBindings::default(),
            closed_exits: ClosedExits::new(),
            defaults: Defaults::default(),
        }
    }

    /// Sets the application ports that the services lead to.
    #[must_use]
    pub fn with_application(self, application: PortBindings) -> Self {
        Self { application, ..self }
    }

    /// Refuses all calls to these ports.
    #[must_use]
    pub fn with_closed_exits(self, closed_exits: ClosedExits) -> Self {
        Self { closed_exits, ..self }
    }

    /// Sets the cluster's choice of default behavior.
    #[must_use]
    pub fn with_defaults(self, defaults: Defaults) -> Self {
        Self { defaults, ..self }
    }

    /// Whether any policy has an authorization server.
    pub fn has_external_checks(&self) -> bool {
        self.access.values().any(|rules| rules.has_check)
    }

    /// The policies of `service` whose authorization servers must consent to `operation`.
    pub fn external_checks(
        &self,
        service: &ServiceName,
        operation: &Operation<'_>,
    ) -> Vec<(PolicyName, std::sync::Arc<AccessPolicy>)> {
        let checks = self.applicable_checks(service, operation, None).into_iter();
        checks.filter(|check| check.is_needed).map(|check| (check.name, check.policy)).collect()
    }

    /// The policies of `service` with an authorization server that apply to `operation`. `named` is
    /// what the caller has asked for, which may be another service on the same application port.
    pub fn applicable_checks(
        &self,
        service: &ServiceName,
        operation: &Operation<'_>,
        named: Option<(&ServiceName, PortKey)>,
    ) -> Vec<ApplicableCheck> {
        let rules = self.access.get(service);
        rules.map(|rules| rules.external_checks(service, operation, named)).unwrap_or_default()
    }

    /// The application port that a call to `port` of `service` reaches.
    pub fn application_port(&self, service: &ServiceName, port: PortKey) -> Option<PortKey> {
        match service.is_workload_ports() {
            true => Some(port),
            false => self.application.find(service, port).map(PortBinding::application_port),
        }
    }

    /// The service ports in `scope`.
    pub fn bindings(&self, scope: PortScope<'_>) -> impl Iterator<Item = Cow<'_, PortBinding>> {
        let fallback = self.application.fallback(scope).map(Cow::Owned);
        self.application.select(scope).map(Cow::Borrowed).chain(fallback)
    }

    /// Whether the application's `port` is known to belong to no service.
    pub fn has_no_service(&self, port: PortKey) -> bool {
        self.application.fallback(PortScope::Application(port)).is_some()
    }

    /// Whether all services in `scope` and their policies are known.
    pub fn knows(&self, scope: PortScope<'_>) -> bool {
        (self.application.is_complete || matches!(scope, PortScope::SharedWith(..)))
            && self.bindings(scope).all(|binding| self.access.contains_key(&binding.service))
    }

    /// The application's UDP sockets at which some unauthenticated caller would be refused.
    pub fn restricted_udp(&self) -> BTreeSet<SocketAddr> {
        let is_restricted = |binding: &&PortBinding| {
            binding.port.protocol == Protocol::Udp
                && !self.allows_every_address(&binding.service, binding.port.key())
        };
        let restricted = self.application.protecting().filter(is_restricted);
        restricted.map(|binding| binding.application).collect()
    }

    /// Whether all unauthenticated callers may send opaque data to `port` of `service`.
    pub fn allows_every_address(&self, service: &ServiceName, port: PortKey) -> bool {
        let anyone = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
            .map(Caller::unauthenticated);
        let operation = Operation::Opaque { port };
        anyone.iter().all(|caller| self.decide(caller, service, &operation).is_allowed())
    }

    /// Whether the access policies of `service` have been received.
    pub fn knows_service(&self, service: &ServiceName) -> bool {
        self.access.contains_key(service)
    }

    /// Whether `service` has an enforced access policy.
    pub fn is_restricted(&self, service: &ServiceName) -> bool {
        self.access.get(service).is_some_and(AccessRules::is_enforced)
    }

    /// Whether this workload serves `service`.
    pub fn serves(&self, service: &ServiceName) -> bool {
        self.served.contains_key(service)
    }

    /// The cluster's choice of default behavior.
    pub fn defaults(&self) -> Defaults {
        self.defaults
    }

    /// Whether the access policies of `service` have a condition on paths.
    pub fn reads_paths(&self, service: &ServiceName) -> bool {
        self.access.get(service).is_some_and(AccessRules::reads_paths)
    }

    /// Whether a request for `path` of `service` must be forwarded with the [normalized
    /// path](crate::AccessRequest::path).
    pub fn needs_normal_form(&self, service: &ServiceName, path: &str) -> bool {
        let Some(rules) = self.access.get(service).filter(|rules| rules.reads_paths()) else {
            return false;
        };
        self.defaults < Defaults::V0_3
            || PathReadings::of(path).ok().is_none_or(|readings| rules.distinguishes(&readings))
    }

    /// Whether the result for an ingress that calls `service` depends on its client's address.
    pub fn reads_client_addresses(&self, service: &ServiceName) -> bool {
        self.access.get(service).is_some_and(AccessRules::reads_client_addresses)
    }

    /// Whether an access policy of `service` trusts token issuers.
    pub fn reads_tokens(&self, service: &ServiceName) -> bool {
        self.jwt_policies(service).next().is_some()
    }

    /// The access policies of `service` that have token issuers.
    pub fn jwt_policies(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = (&PolicyName, &AccessPolicy)> {
        self.access.get(service).into_iter().flat_map(AccessRules::jwt_policies)
    }

    /// The token issuers of all access policies, with duplicates.
    pub fn issuers(&self) -> impl Iterator<Item = &TokenIssuer> {
        self.access
            .values()
            .flat_map(AccessRules::jwt_policies)
            .flat_map(|(_, policy)| policy.issuers())
    }

    /// Decides whether `caller` may perform `operation` on `service`. Other services on the same
    /// application port are left to [`Self::authorize_binding`].
    ///
    /// A caller from another trust domain learns nothing about a service that is not exported to
    /// it: neither its ports nor whether it is served here.
    pub fn authorize(
        &self,
        caller: &Caller,
        service: &ServiceName,
        operation: &Operation<'_>,
    ) -> InboundDecision {
        if caller.is_own_ingress && !self.serves(service) {
            return self.decide(caller, service, operation);
        }
        if let Err(reason) = self.check_reachable(caller, service, operation.port()) {
            return InboundDecision::refused(reason);
        }
        if service.is_workload_ports() {
            return InboundDecision { refused: None, access: None };
        }
        let port = operation.port();
        let opaque = matches!(operation, Operation::Opaque { .. });
        // Otherwise a caller could bypass the rules for opaque traffic by framing it as a request.
        if !opaque && !self.may_carry_http(service, port) {
            return InboundDecision::refused(RefuseReason::NoRequests {
                service: service.clone(),
                port,
            });
        }
        self.decide(caller, service, operation)
    }

    /// Like [`Self::authorize`], for a call that has begun. It outlasts the removal of its port,
    /// as when a Kubernetes selector changes. A UDP flow does not, because it might never end.
    pub fn authorize_open(
        &self,
        caller: &Caller,
        service: &ServiceName,
        operation: &Operation<'_>,
    ) -> InboundDecision {
        let decision = self.authorize(caller, service, operation);
        match decision.refused {
            Some(RefuseReason::ServiceUnknown { .. } | RefuseReason::PortUnknown { .. })
                if operation.port().transport == Transport::Tcp
                    && self.application.find(service, operation.port()).is_some() =>
            {
                self.decide(caller, service, operation)
            }
            _ => decision,
        }
    }

    /// Applies the policies of `binding` to a caller that reaches its application port another way.
    /// `operation` must name the binding's service port.
    pub fn authorize_binding(
        &self,
        caller: &Caller,
        binding: &PortBinding,
        operation: &Operation<'_>,
    ) -> InboundDecision {
        let opaque = Operation::Opaque { port: binding.port.key() };
        let operation = if binding.port.protocol.may_carry_http() { operation } else { &opaque };
        self.decide(caller, &binding.service, operation)
    }

    /// Evaluates the access policies of `service`.
    fn decide(
        &self,
        caller: &Caller,
        service: &ServiceName,
        operation: &Operation<'_>,
    ) -> InboundDecision {
        let port = operation.port();
        let opaque = matches!(operation, Operation::Opaque { .. });
        let Some(rules) = self.access.get(service) else {
            return InboundDecision::refused(RefuseReason::PolicyUnknown {
                service: service.clone(),
            });
        };
        if rules.is_empty() {
            let open = AccessDecision { outcome: AccessOutcome::Open, dry_run: None };
            return InboundDecision { refused: None, access: Some(open) };
        }
        // the policies that must see each request
        let mut inspecting = Vec::new();
        if opaque && self.requires_jwt_inspection(service, port) {
            inspecting.extend(self.enforced_jwt_policies(service).cloned());
        } else if opaque {
            inspecting
                .extend(self.external_checks(service, operation).into_iter().map(|check| check.0));
        }
        if !inspecting.is_empty() {
            let ruling = AccessOutcome::NotAllowed(inspecting);
            let caller = caller.id().clone();
            let service = service.clone();
            return InboundDecision::refused(RefuseReason::Denied { caller, service, ruling });
        }
        let proxied = (self.defaults >= Defaults::V0_3).then(|| caller.behind_proxy()).flatten();
        let decision = rules.decide(proxied.as_ref().unwrap_or(caller), operation);
        let refused = (!decision.is_allowed()).then(|| RefuseReason::Denied {
            caller: caller.id().clone(),
            service: service.clone(),
            ruling: decision.outcome.clone(),
        });
        InboundDecision { refused, access: Some(decision) }
    }

    /// Whether opaque traffic to `port` would bypass token verification. Only ports declared opaque
    /// are exempt: the application may parse a request from bytes that the caller's sidecar treats
    /// as opaque.
    fn requires_jwt_inspection(&self, service: &ServiceName, port: PortKey) -> bool {
        self.may_carry_http(service, port) && self.enforced_jwt_policies(service).next().is_some()
    }

    /// The enforced policies of `service` that have token issuers.
    pub fn enforced_jwt_policies(
        &self,
        service: &ServiceName,
    ) -> impl Iterator<Item = &PolicyName> {
        let enforced =
            self.jwt_policies(service).filter(|(_, policy)| policy.mode() == AccessMode::Enforce);
        enforced.map(|(name, _)| name)
    }

    fn may_carry_http(&self, service: &ServiceName, port: PortKey) -> bool {
        let protocol = self.served.get(service).and_then(|ports| ports.protocol(port));
        let bound = || Some(self.application.find(service, port)?.port.protocol);
        protocol.or_else(bound).is_some_and(Protocol::may_carry_http)
    }

    /// Checks the caller's role, the exports, and that the service and port exist.
    fn check_reachable(
        &self,
        caller: &Caller,
        service: &ServiceName,
        port: PortKey,
    ) -> Result<(), RefuseReason> {
        if caller.is_authenticated() && !matches!(caller.role(), SpiffeRole::Workload { .. }) {
            return Err(RefuseReason::NotAWorkload { peer: caller.id().clone() });
        }
        let domain = caller.id().trust_domain();
        let is_exported = || !service.is_workload_ports() && self.exports.allows(service, domain);
        if caller.is_authenticated() && *domain != self.own && !is_exported() {
            let service = service.clone();
            let cluster = domain.clone();
            return Err(RefuseReason::NotExported { service, cluster });
        }
        if service.is_workload_ports() && port == PortKey::tcp(port.port) {
            return Ok(());
        }
        let Some(ports) = self.served.get(service) else {
            return Err(RefuseReason::ServiceUnknown { service: service.clone() });
        };
        if ports.protocol(port).is_none() {
            return Err(RefuseReason::PortUnknown { service: service.clone(), port });
        }
        let mut closed = self.closed_exits.iter();
        if let Some((_, cause)) = closed.find(|((name, key), _)| name == service && *key == port) {
            return Err(RefuseReason::ExitClosed {
                service: service.clone(),
                cause: cause.clone(),
            });
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests;
