//! Authorizes a sidecar's inbound streams and requests.

mod port_bindings;

pub use port_bindings::{PortBinding, PortBindings, PortScope};

use crate::{
    AccessDecision, AccessOutcome, AccessRules, ApplicableCheck, Caller, ExportSet, Operation,
};
use causeway_model::{
    AccessMode, AccessPolicy, PolicyName, PortKey, PortSet, Protocol, ServiceName, SpiffeId,
    SpiffeRole, TokenIssuer, TrustDomain,
};
use serde::{Deserialize, Serialize};
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// Why a stream was refused. The messages are for the server's operator; the peer gets only the
/// [`RefuseReason::reason`] code.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize, thiserror::Error)]
pub enum RefuseReason {
    /// The peer is not a workload, but a gateway or an identity without a mesh role.
    #[error(
        "peer {peer} is not a workload: only identities of the form \
         spiffe://TD/ns/NAMESPACE/sa/ACCOUNT may open streams"
    )]
    NotAWorkload {
        /// The peer.
        peer: SpiffeId,
    },
    /// This endpoint does not serve the service.
    #[error(
        "service {service} is not served here: the peer's endpoint list is stale, or the service \
         is missing from this workload"
    )]
    ServiceUnknown {
        /// The requested service.
        service: ServiceName,
    },
    /// The service is not exported to the peer's trust domain, whether or not it is served here.
    #[error(
        "service {service} is not exported to trust domain {cluster}: export it to that cluster to \
         allow this"
    )]
    NotExported {
        /// The requested service.
        service: ServiceName,
        /// The peer's trust domain.
        cluster: TrustDomain,
    },
    /// The service has no such port.
    #[error("service {service} has no port {port}: declare it, or correct the client")]
    PortUnknown {
        /// The requested service.
        service: ServiceName,
        /// The requested port.
        port: PortKey,
    },
    /// A request was sent to an opaque port.
    #[error(
        "port {port} of service {service} is declared opaque and accepts no requests: the caller's \
         service data is stale, or another cluster declares the port differently"
    )]
    NoRequests {
        /// The requested service.
        service: ServiceName,
        /// The requested port.
        port: PortKey,
    },
    /// The service's access policies have not been received yet.
    #[error(
        "the access policies of service {service} have not been received from a gateway yet: all \
         traffic is refused until then"
    )]
    PolicyUnknown {
        /// The requested service.
        service: ServiceName,
    },
    /// The service's access policies deny the operation.
    #[error("{} on service {service}: {ruling}", caller.caller_text())]
    Denied {
        /// The caller.
        caller: SpiffeId,
        /// The requested service.
        service: ServiceName,
        /// The cause of the denial.
        ruling: AccessOutcome,
    },
}

impl RefuseReason {
    /// A stable reason code for logs, metrics and responses to the peer.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::NotAWorkload { .. } => "not-a-workload",
            Self::ServiceUnknown { .. } => "service-unknown",
            Self::NotExported { .. } => "not-exported",
            Self::PortUnknown { .. } => "port-unknown",
            Self::NoRequests { .. } => "protocol-violation",
            Self::PolicyUnknown { .. } => "policy-unknown",
            Self::Denied { .. } => "denied",
        }
    }
}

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

/// Who may do what on this workload's services, compiled from a snapshot of the cluster's desired
/// state. With no served services it refuses everything.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InboundPolicy {
    own: TrustDomain,
    served: BTreeMap<ServiceName, PortSet>,
    exports: ExportSet,
    access: BTreeMap<ServiceName, AccessRules>,
    application: PortBindings,
    /// The identity of an ingress, which calls itself to reach backends outside the mesh.
    ingress: Option<SpiffeId>,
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
            ingress: None,
        }
    }

    /// Sets the application ports that the services lead to.
    #[must_use]
    pub fn with_application(self, application: PortBindings) -> Self {
        Self { application, ..self }
    }

    /// Lets `ingress`, the workload itself, call services that it does not serve, as far as their
    /// access policies allow.
    #[must_use]
    pub fn with_own_calls(self, ingress: Option<SpiffeId>) -> Self {
        Self { ingress, ..self }
    }

    /// Whether `caller` is that ingress.
    pub fn is_own_call(&self, caller: &Caller) -> bool {
        self.ingress.as_ref() == Some(caller.id())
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
        let anyone = [Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]
            .map(Caller::unauthenticated);
        let is_restricted = |binding: &&PortBinding| {
            let operation = Operation::Opaque { port: binding.port.key() };
            let allows = |caller| self.decide(caller, &binding.service, &operation).is_allowed();
            binding.port.protocol == Protocol::Udp && !anyone.iter().all(allows)
        };
        let restricted = self.application.bindings.iter().filter(is_restricted);
        restricted.map(|binding| binding.application).collect()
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

    /// Whether requests for `service` must be forwarded with the [normalized
    /// path](crate::AccessRequest::path).
    pub fn reads_paths(&self, service: &ServiceName) -> bool {
        self.access.get(service).is_some_and(AccessRules::reads_paths)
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
        if self.is_own_call(caller) && !self.serves(service) {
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
        let decision = rules.decide(caller, operation);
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
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{AccessRequest, Claims};
    use causeway_model::ServicePort;
    use http::{HeaderMap, Method, Uri};
    use proptest::prelude::*;
    use std::sync::Arc;

    fn service(name: &str) -> ServiceName {
        name.parse().unwrap()
    }

    fn ports(list: &[u16]) -> PortSet {
        let ports: Vec<_> = list.iter().map(|port| port.to_string().parse().unwrap()).collect();
        PortSet::try_from(ports).unwrap()
    }

    fn policy() -> InboundPolicy {
        let served = [
            ("pay.shop", ports(&[80, 443])),
            ("db.shop", ports(&[5432])),
            ("bare.shop", ports(&[])),
        ];
        let phx: BTreeSet<TrustDomain> = ["phx.mesh".parse().unwrap()].into();
        let exported =
            [("pay.shop", phx.clone()), ("gone.shop", phx), ("db.shop", BTreeSet::new())];
        let open = ["pay.shop", "db.shop", "bare.shop"]
            .map(|name| (service(name), AccessRules::default()));
        InboundPolicy::new(
            "iad.mesh".parse().unwrap(),
            served.into_iter().map(|(name, ports)| (service(name), ports)).collect(),
            exported.into_iter().map(|(name, domains)| (service(name), domains)).collect(),
            open.into(),
        )
    }

    /// Returns why an opaque stream is refused, or `None` if it is allowed.
    fn refused(
        policy: &InboundPolicy,
        peer: &str,
        name: &str,
        port: PortKey,
    ) -> Option<RefuseReason> {
        let caller = Caller::new(peer.parse().unwrap());
        policy.authorize(&caller, &service(name), &Operation::Opaque { port }).refused
    }

    #[test]
    fn decisions_depend_on_client_service_and_port() {
        let own = "spiffe://iad.mesh";
        let phx = "spiffe://phx.mesh";
        let lhr = "spiffe://lhr.mesh";
        let rows = [
            (own, "/ns/shop/sa/web", "pay.shop", 80, "allow"),
            (own, "/ns/shop/sa/web", "pay.shop", 443, "allow"),
            (own, "/ns/shop/sa/web", "db.shop", 5432, "allow"),
            (own, "/ns/shop/sa/web", "db.shop", 80, "port-unknown"),
            (own, "/ns/shop/sa/web", "bare.shop", 80, "port-unknown"),
            (own, "/ns/shop/sa/web", "pay.shop", 0, "port-unknown"),
            (own, "/ns/shop/sa/web", "gone.shop", 80, "service-unknown"),
            (phx, "/ns/shop/sa/web", "pay.shop", 80, "allow"),
            (phx, "/ns/shop/sa/web", "pay.shop", 81, "port-unknown"),
            (phx, "/ns/shop/sa/web", "db.shop", 5432, "not-exported"),
            (phx, "/ns/shop/sa/web", "db.shop", 1, "not-exported"),
            (phx, "/ns/shop/sa/web", "gone.shop", 80, "service-unknown"),
            (lhr, "/ns/shop/sa/web", "pay.shop", 80, "not-exported"),
            (lhr, "/ns/shop/sa/web", "gone.shop", 80, "not-exported"),
            (phx, "/ns/shop/sa/web", "never.heard", 80, "not-exported"),
            (own, "/causeway/gateway/0000000000000001", "pay.shop", 80, "not-a-workload"),
            (phx, "/causeway/gateway/0000000000000001", "pay.shop", 80, "not-a-workload"),
            (own, "/ns/shop/sa/web/x", "pay.shop", 80, "not-a-workload"),
            (own, "/ns/shop/sa/web", "causeway-workload.shop", 9, "allow"),
            (phx, "/ns/shop/sa/web", "causeway-workload.shop", 9, "not-exported"),
            (own, "", "causeway-workload.shop", 9, "not-a-workload"),
            (own, "", "pay.shop", 80, "not-a-workload"),
        ];
        for (domain, path, name, port, expected) in rows {
            let peer = format!("{domain}{path}");
            let reason = refused(&policy(), &peer, name, PortKey::tcp(port));
            let got = reason.map_or("allow", |reason| reason.reason());
            assert_eq!(got, expected, "{peer} {name}:{port}");
        }
    }

    #[test]
    fn an_opaque_port_refuses_http_requests() {
        let mut policy = policy();
        let name = service("pay.shop");
        let caller = Caller::new("spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap());
        let declared = ["80", "81/http", "82/grpc", "83/opaque"]
            .map(|port| port.parse::<ServicePort>().unwrap());
        policy.served.insert(name.clone(), declared.to_vec().try_into().unwrap());
        let method = Method::POST;
        let target = Uri::from_static("/");
        let fields = HeaderMap::new();
        let claims = Claims::new();
        for (port, refused) in
            [(80, None), (81, None), (82, None), (83, Some("protocol-violation"))]
        {
            let port = PortKey::tcp(port);
            let request = AccessRequest::new(&method, &target, &fields, &claims);
            for operation in [Operation::Opening { port }, Operation::Request { port, request }] {
                let reason = policy.authorize(&caller, &name, &operation).refused;
                assert_eq!(reason.map(|reason| reason.reason()), refused, "{port}");
            }
            assert!(policy.authorize(&caller, &name, &Operation::Opaque { port }).is_allowed());
        }
    }

    #[test]
    fn refusals_name_the_service_and_round_trip() {
        let peer = "spiffe://phx.mesh/ns/shop/sa/web";
        let reason = refused(&policy(), peer, "db.shop", PortKey::udp(5432)).unwrap();
        let text = reason.to_string();
        assert!(text.contains("db.shop") && text.contains("phx.mesh"), "{text}");
        let json = serde_json::to_string(&reason).unwrap();
        assert_eq!(serde_json::from_str::<RefuseReason>(&json).unwrap(), reason);
    }

    #[test]
    fn an_empty_policy_refuses_everything() {
        let policy = InboundPolicy::new(
            "iad.mesh".parse().unwrap(),
            BTreeMap::new(),
            BTreeMap::new(),
            BTreeMap::new(),
        );
        assert!(
            refused(&policy, "spiffe://iad.mesh/ns/shop/sa/web", "pay.shop", PortKey::tcp(80))
                .is_some()
        );
    }

    #[test]
    fn access_policies_are_checked_last_and_deny_until_received() {
        let mut policy = policy();
        let closed = Arc::new(serde_json::from_str(r#"{ "service": "pay.shop" }"#).unwrap());
        let rules = AccessRules::for_service(
            &service("pay.shop"),
            [(&"none.shop".parse().unwrap(), &closed)],
            Arc::default(),
        );
        policy.access = [(service("pay.shop"), rules)].into();
        let web = "spiffe://iad.mesh/ns/shop/sa/web";
        for (name, port, expected) in [
            ("pay.shop", 81, "port-unknown"),
            ("pay.shop", 80, "denied"),
            ("db.shop", 5432, "policy-unknown"),
        ] {
            let reason = refused(&policy, web, name, PortKey::tcp(port)).unwrap();
            assert_eq!(reason.reason(), expected);
            assert!(reason.to_string().contains(name), "{reason}");
        }
    }

    #[test]
    fn a_udp_port_is_restricted_unless_every_address_is_allowed() {
        use serde_json::json;
        let rule = |action, cidr| json!({ "action": action, "from": [{ "cidr": cidr }] });
        let v4 = rule("allow", "0.0.0.0/0");
        let v6 = rule("allow", "::/0");
        let name = service("pay.shop");
        let bindings = [("53/udp", 5353), ("80", 8080)].map(|(port, target)| PortBinding {
            service: name.clone(),
            port: port.parse().unwrap(),
            application: (Ipv4Addr::LOCALHOST, target).into(),
        });
        let mut policy = policy()
            .with_application(PortBindings { bindings: bindings.into(), ..Default::default() });
        assert!(policy.restricted_udp().is_empty());
        for (rules, expected) in [
            (json!([v4, v6]), None),
            (json!([v4]), Some(5353)),
            (json!([rule("allow", "0.0.0.0/1"), v6]), Some(5353)),
            (json!([v4, v6, rule("deny", "10.0.0.0/8")]), Some(5353)),
        ] {
            let document = json!({ "service": name, "rules": rules });
            let document = Arc::new(serde_json::from_value(document).unwrap());
            let all = [(&"udp.shop".parse().unwrap(), &document)];
            policy
                .access
                .insert(name.clone(), AccessRules::for_service(&name, all, Arc::default()));
            assert!(policy.restricted_udp().iter().map(SocketAddr::port).eq(expected), "{rules}");
        }
    }

    const DOMAINS: [&str; 3] = ["iad.mesh", "phx.mesh", "lhr.mesh"];
    const PATHS: [&str; 3] = ["/ns/shop/sa/web", "/causeway/gateway/0000000000000007", "/other"];

    /// A naive implementation of the rules in section 10 of the design, using flat lists.
    fn reference(
        served: &[(usize, u16)],
        exports: &[(usize, usize)],
        peer: (usize, usize),
        ask: (usize, u16),
    ) -> bool {
        let serves = served.contains(&ask);
        let exported = exports.contains(&(ask.0, peer.0));
        peer.1 == 0 && serves && (peer.0 == 0 || exported)
    }

    proptest! {
        #[test]
        fn decides_as_the_naive_reference(
            served in prop::collection::vec((0..4_usize, 1..4_u16), 0..8),
            exports in prop::collection::vec((0..4_usize, 0..3_usize), 0..8),
            peer in (0..3_usize, 0..3_usize),
            ask in (0..4_usize, 0..5_u16),
        ) {
            let name = |n: usize| service(&format!("s{n}.shop"));
            let mut by_service: BTreeMap<ServiceName, BTreeSet<u16>> = BTreeMap::new();
            for &(n, port) in &served {
                by_service.entry(name(n)).or_default().insert(port);
            }
            let mut exported: BTreeMap<ServiceName, BTreeSet<TrustDomain>> = BTreeMap::new();
            for &(n, domain) in &exports {
                exported.entry(name(n)).or_default().insert(DOMAINS[domain].parse().unwrap());
            }
            let by_service = by_service
                .into_iter()
                .map(|(name, list)| (name, ports(&list.into_iter().collect::<Vec<_>>())))
                .collect();
            let open = (0..4).map(|n| (name(n), AccessRules::default())).collect();
            let policy = InboundPolicy::new(
                DOMAINS[0].parse().unwrap(), by_service, exported, open
            );
            let id = format!("spiffe://{}{}", DOMAINS[peer.0], PATHS[peer.1]);
            let allowed = refused(
                &policy, &id, &format!("s{}.shop", ask.0), PortKey::tcp(ask.1)
            ).is_none();
            prop_assert_eq!(allowed, reference(&served, &exports, peer, ask));
        }
    }
}
