//! The table of the changes that `defaults` turns on. Each has a row in `docs/defaults.md` too.

use crate::ingress_backends::ingress_backends;
use causeway_gateway_state::GatewayState;
use causeway_model::route::{ExternalAuth, RouteRule};
use causeway_model::{AccessAction, AccessMode, AccessRule, Defaults};
use std::collections::BTreeSet;

/// A change to documented behavior.
pub(super) struct DefaultsChange {
    /// The first defaults that have it.
    pub(super) since: Defaults,
    /// Its stable name in `check` and in the manual.
    pub(super) name: &'static str,
    /// The new behavior.
    pub(super) effect: &'static str,
    /// What to do before turning it on.
    pub(super) preparation: &'static str,
    /// The names of the services or other objects of this cluster that it would affect.
    pub(super) affected: Option<fn(&GatewayState) -> BTreeSet<String>>,
}

pub(super) const CHANGES: &[DefaultsChange] = &[
    DefaultsChange {
        since: Defaults::V0_3,
        name: "per-client limits",
        effect: "rate limits per client also count callers without a sidecar, by address, where \
            inbound.plaintext is enforce, and apply to a Gateway's backends without a \
            sidecar",
        preparation: "check that the limits suit those callers, such as a load balancer",
        affected: Some(services_with_client_limits),
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "replaced tokens",
        effect: "if an authorization server replaces or removes a client's token, access policies \
            judge the result instead of the client's token",
        preparation: "add the issuer of the server's tokens to `jwt`, and review rules on claims",
        affected: Some(services_with_replaceable_tokens),
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "restarts without a quorum",
        effect: "a gateway that has had no quorum since it started lets no sidecar start, \
            because it may have missed policies and revocations",
        preparation: "plan to restart most voters after an outage, or to recover from one",
        affected: Some(workloads_that_join_without_a_quorum),
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "handovers",
        effect: "a sidecar that another process has replaced keeps its connections until they \
            end, instead of closing them after the drain period",
        preparation: "send SIGTERM to the old process if a script waits for its exit",
        // no gateway knows how sidecars are restarted
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "silent endpoints",
        effect: "while all endpoints of a service are paused or cut off, calls wait for up to \
            three minutes, instead of failing after limits.connect-timeout",
        preparation: "give callers that must fail sooner a timeout, or set one in a route",
        // no gateway knows the timeouts of applications
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "local names",
        effect: "calls to a service of this cluster no longer go to another cluster's service of \
            the same name, which may have other data",
        preparation: "where the two are interchangeable, set `failover: true` in the Service \
            document, or annotate the Kubernetes Service with causeway.mesh/failover=true",
        affected: Some(services_that_are_also_imported),
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "member addresses",
        effect: "the clusterset name of a headless service resolves to its members, and servers \
            see a member at its virtual IP",
        preparation: "where an application allows callers by address, allow the virtual IPs too",
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "former services",
        effect: "the access policies of a Service keep protecting the port of a pod that has left \
            it, until the pod joins another Service on that port",
        preparation: "allow the callers that such pods need, such as other replicas",
        // only sidecars know which Services they have left
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "fields without a value",
        effect: "a policy, route, export or attestor is refused if it has a null field, or an \
            empty list that would match everything",
        preparation: "make templates leave out the whole rule or field",
        // stored documents no longer have them
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "namespace quotas",
        effect: "on Kubernetes, a namespace gets only a share of each limit, and a rejected policy \
            closes its target",
        preparation: "correct rejected objects, and have at most 24 access policies for a Service \
            and 40 egress policies in a namespace",
        // only the controller knows the objects
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "exits",
        effect: "a sidecar may only serve the outside hosts that its egress policies allow",
        preparation: "add those hosts to the egress policies of the exits",
        // only sidecars know where their servers are
        affected: None,
    },
    // the next four depend on Kubernetes objects and on the settings of sidecars
    DefaultsChange {
        since: Defaults::V0_3,
        name: "callers without a sidecar",
        effect: "access policies treat the chart's proxies like such callers, and those for a \
            namespace protect its sidecars' metrics; their requests lose the identity header",
        preparation: "allow the proxies by their service account, set inbound.metrics-from, and \
            declare only ports that speak plain HTTP as http or grpc",
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "raw bytes to HTTP ports",
        effect: "where inbound.plaintext is enforce, a port that is declared as http or grpc \
            accepts only requests and TLS",
        preparation: "declare another protocol for ports that carry anything else",
        // only sidecars see what a port carries
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "restricted UDP",
        effect: "a pod's datagrams to a ClusterIP take the mesh if an access policy restricts the \
            port, and the server sees a local address as their source",
        preparation: "allow the callers of UDP ports in their access policies",
        // no gateway sees plaintext datagrams
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "open connections",
        effect: "a NetworkPolicy also ends the open connections that it denies",
        preparation: "look for connections that are older than a policy that denies them",
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "sole replicas",
        effect: "a pod that lacks its sidecar is not evicted if it is the only ready replica",
        preparation: "restart such workloads when `causeway check` lists them",
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "team access",
        effect: "Kubernetes users get credentials for their own namespaces, and only an admin can \
            create a token for the ingress of a Gateway",
        preparation: "to keep teams from the admin API, empty the chart value teamAccess.groups",
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "request paths",
        effect: "routes and policies accept paths such as /a%2Fb, and applications get a path as \
            it was sent, unless the rules treat its readings differently",
        preparation: "check that authorization servers decode %2F if their applications do",
        affected: None,
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "clients of an ingress",
        effect: "deny rules for private networks, or for all addresses, also apply to the clients \
            of an ingress, and their requests get x-forwarded-host and x-forwarded-port",
        preparation: "check that such rules do not cover your users or load balancers",
        affected: Some(policies_that_deny_networks),
    },
    DefaultsChange {
        since: Defaults::V0_3,
        name: "NodePort Gateways",
        effect: "their status has the addresses of their pods' nodes, instead of the ClusterIP",
        preparation: "review what external-dns publishes for them",
        affected: None,
    },
];

fn policies_that_deny_networks(state: &GatewayState) -> BTreeSet<String> {
    let denies_network = |rule: &AccessRule| {
        let mut callers = rule.from.as_deref().unwrap_or_default().iter();
        rule.action == AccessAction::Deny
            && callers.any(|caller| caller.cidr().is_some() && !caller.has_identity())
    };
    let catalog = state.replica.catalog();
    let policies = catalog.access_policies_after(None);
    let denying = policies.filter(|(_, policy)| policy.rules().iter().any(denies_network));
    denying.map(|(name, _)| format!("access policy {name}")).collect()
}

fn services_that_are_also_imported(state: &GatewayState) -> BTreeSet<String> {
    let catalog = state.replica.catalog();
    let is_imported = |name| {
        catalog.links().any(|link| {
            state.links.with_peer(link.peer.id, |peer| peer.imports.by_name(name).is_some())
                == Some(true)
        })
    };
    let own = catalog.services().filter(|service| !service.is_placeholder() && !service.failover);
    own.filter(|service| is_imported(&service.name))
        .map(|service| service.name.to_string())
        .collect()
}

fn workloads_that_join_without_a_quorum(state: &GatewayState) -> BTreeSet<String> {
    let catalog = state.replica.catalog();
    if catalog.gateways().len() == 1 {
        return BTreeSet::new();
    }
    catalog.attestors_after(None).map(|(name, _)| format!("workloads of attestor {name}")).collect()
}

fn services_with_client_limits(state: &GatewayState) -> BTreeSet<String> {
    let catalog = state.replica.catalog();
    let mut services = BTreeSet::new();
    for (_, record) in catalog.routes_after(None) {
        if record.route.rules.iter().any(RouteRule::has_per_client_limit) {
            let parents = record.route.parent_refs.iter();
            services.extend(parents.map(|parent| parent.name.to_string()));
        }
    }
    services
}

fn services_with_replaceable_tokens(state: &GatewayState) -> BTreeSet<String> {
    let catalog = state.replica.catalog();
    let mut services = BTreeSet::new();
    let backends = ingress_backends(state);
    for service in catalog.services().map(|service| &service.name).chain(&backends) {
        let policies = catalog.access_policies_of(service).map(|(_, policy)| policy);
        let enforced: Vec<_> =
            policies.filter(|policy| policy.mode() == AccessMode::Enforce).collect();
        let verifies_tokens = enforced.iter().any(|policy| !policy.issuers().is_empty());
        let mut checks = enforced.iter().filter_map(|policy| policy.external_check());
        if verifies_tokens && checks.any(|check| can_set_token(&check.server)) {
            services.insert(service.to_string());
        }
    }
    services
}

fn can_set_token(server: &ExternalAuth) -> bool {
    let Some(http) = &server.http else { return true };
    let allowed = &http.allowed_response_headers;
    allowed.is_empty()
        || allowed.iter().any(|name| name.as_str().eq_ignore_ascii_case("authorization"))
}
