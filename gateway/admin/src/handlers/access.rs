//! `/v1/access/test`: reports whether a caller is allowed, and by which rule. Evaluated against the
//! local registry replica with the same logic that sidecars use. `access/report.rs` reports dry-run
//! refusals.

mod report;

pub(super) use report::report;

use crate::error::ApiError;
use crate::extract::{JsonBody, parse_field, parse_identity};
use crate::name_check::{NameChecker, NameKind};
use crate::scope::NamespaceScope;
use axum::extract::State;
use axum::http::header::HOST;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, Uri};
use axum::{Extension, Json};
use causeway_api::{
    AccessRuleRef, AccessTestDecision, AccessTestRequest, AccessTestResponse, HttpTestRequest,
};
use causeway_catalog::Catalog;
use causeway_gateway_state::{GatewayState, explain_access, inbound_policy};
use causeway_model::{
    AccessPolicy, AccessPort, ClaimName, PolicyName, PolicyTier, PortKey, ReasonCode, ServiceName,
};
use causeway_policy::{
    AccessOutcome, AccessRequest, Caller, Claims, InboundDecision, InboundPolicy, Operation,
};

pub(super) async fn test_access(
    State(state): State<GatewayState>,
    Extension(scope): Extension<NamespaceScope>,

    JsonBody(query): JsonBody<AccessTestRequest>,
) -> Result<Json<AccessTestResponse>, ApiError> {
    let caller = match query.from.parse() {
        Ok(ip) => Caller::unauthenticated(ip),
        Err(_) => {
            Caller::new(parse_identity(&state.replica.node.cluster().trust_domain, &query.from)?)
        }
    };
    let (service, port) = parse_destination(&query.to)?;
    scope.require_name(&service.to_string())?;
    let catalog = state.replica.catalog();
    let caller = match &query.client {
        None => caller,
        Some(_) if !caller.is_authenticated() => {
            return Err(ApiError::invalid("client", "it needs the identity of an ingress in from"));
        }
        Some(ip) => caller.for_client(parse_field("client", ip)?, catalog.defaults()),
    };
    let policy = inbound_policy(state.replica.node.cluster(), &catalog, &service);
    let (decision, message) = match &query.request {
        None => explain_access(&policy, &caller, &service, &Operation::Opaque { port }),
        Some(request) => {
            let head = TestRequestHead::from_request(request)?;
            let trusting = policies_trusting_token(&policy, &service, &head.claims);
            let request = head.request().trusted_by(&trusting).with_defaults(catalog.defaults());
            explain_access(&policy, &caller, &service, &Operation::Request { port, request })
        }
    };
    let names = NameChecker::new(&state).within(&scope);
    let caller_unknown = if caller.is_authenticated() {
        names.check_caller(
            "from",
            &query.from,
            "the result applies to any future workload with that identity",
        )
    } else {
        None
    };
    let service_unknown = names.check(
        NameKind::LocalService,
        "to",
        &service.to_string(),
        "it cannot be called in this cluster",
    );
    let ruling =
        |outcome: &AccessOutcome| ruling(outcome, deciding_tier(&catalog, &service, outcome));
    let enforced = match &decision.access {
        Some(verdict) => AccessTestDecision { message, ..ruling(&verdict.outcome) },
        None => refusal_to_api(&decision, message),
    };
    Ok(Json(AccessTestResponse {
        revision: catalog.revision().0,
        from: caller.id().caller_text(),
        to: format!("{service}:{port}"),
        ruling: enforced,
        dry_run: decision.access.and_then(|verdict| verdict.dry_run).as_ref().map(ruling),
        warnings: caller_unknown.into_iter().chain(service_unknown).collect(),
    }))
}

/// Returns the policies that trust a token with `claims`. Without an `iss` claim, every policy is
/// assumed to trust the issuer.
fn policies_trusting_token(
    policy: &InboundPolicy,
    service: &ServiceName,
    claims: &Claims,
) -> Vec<PolicyName> {
    let issuers = claims.get("iss");
    let trusts_issuer = |policy: &AccessPolicy| {
        let mut named = policy.issuers().iter().map(|known| known.issuer.as_str());
        issuers.is_none_or(|issuers| named.any(|name| issuers.iter().any(|issuer| issuer == name)))
    };
    policy
        .jwt_policies(service)
        .filter(|(_, policy)| trusts_issuer(policy))
        .map(|(name, _)| name.clone())
        .collect()
}

/// Parses `SERVICE.NAMESPACE:PORT`.
fn parse_destination(to: &str) -> Result<(ServiceName, PortKey), ApiError> {
    let parts = to.split_once(':');
    let (service, port) = parts.ok_or_else(|| {
        ApiError::invalid("to", "expected SERVICE.NAMESPACE:PORT, for example payments.shop:80")
    })?;
    Ok((parse_field("to", service)?, parse_field::<AccessPort>("to", port)?.0))
}

/// Validates the claim names and returns a copy of `claims`.
fn claims(claims: &Claims) -> Result<Claims, ApiError> {
    for name in claims.keys() {
        parse_field::<ClaimName>("request.claims", name)?;
    }
    Ok(claims.clone())
}

/// The parsed head of the HTTP request under test.
struct TestRequestHead {
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    claims: Claims,
}

impl TestRequestHead {
    fn from_request(request: &HttpTestRequest) -> Result<Self, ApiError> {
        let mut headers = HeaderMap::new();
        if let Some(host) = &request.host {
            headers.insert(HOST, parse_field("request.host", host)?);
        }
        for (name, values) in &request.headers {
            let name: HeaderName = parse_field("request.headers", name)?;
            for value in values {
                headers.append(name.clone(), parse_field::<HeaderValue>("request.headers", value)?);
            }
        }
        Ok(Self {
            method: parse_field("request.method", &request.method)?,
            uri: parse_field("request.path", &request.path)?,
            headers,
            claims: claims(&request.claims)?,
        })
    }

    fn request(&self) -> AccessRequest<'_> {
        AccessRequest::new(&self.method, &self.uri, &self.headers, &self.claims)
    }
}

/// For a `decision` that was made before policies were evaluated.
fn refusal_to_api(decision: &InboundDecision, message: String) -> AccessTestDecision {
    let refused = decision.refused.as_ref();
    AccessTestDecision {
        allowed: refused.is_none(),
        reason: refused.map_or(ReasonCode::Allowed, |refused| refused.reason()).into(),
        message,
        rule: None,
        tier: None,
    }
}

/// `None` if `service` has no policy of the platform tier.
fn deciding_tier(
    catalog: &Catalog,
    service: &ServiceName,
    outcome: &AccessOutcome,
) -> Option<PolicyTier> {
    catalog
        .access_policies_of(service)
        .find(|(_, policy)| policy.tier() == PolicyTier::Platform)?;
    let policy = outcome.rule().and_then(|rule| catalog.access_policy(&rule.policy));
    Some(policy.map(|policy| policy.tier()).unwrap_or_default())
}

fn ruling(ruling: &AccessOutcome, tier: Option<PolicyTier>) -> AccessTestDecision {
    let rule = ruling.rule().map(|rule| AccessRuleRef {
        policy: rule.policy.to_string(),
        index: rule.index,
        action: rule.action.to_string(),
    });
    let reason = if ruling.is_allowed() { ReasonCode::Allowed } else { ReasonCode::Denied };
    AccessTestDecision {
        allowed: ruling.is_allowed(),
        reason: reason.into(),
        message: ruling.to_string(),
        rule,
        tier: tier.map(|tier| tier.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::Fixture;
    use causeway_catalog::{CreateToken, ServiceDeclaration, SetAccessPolicy, TokenKind};
    use serde_json::{Value, json};

    async fn send(fixture: &Fixture, question: Value) -> Result<AccessTestResponse, ApiError> {
        let question = serde_json::from_value(question).unwrap();
        test_access(
            State(fixture.state.clone()),
            Extension(NamespaceScope::default()),
            JsonBody(question),
        )
        .await
        .map(|Json(answer)| answer)
    }

    async fn propose(fixture: &Fixture, command: impl Into<causeway_catalog::CommandBody>) {
        let proposed = fixture.state.replica.propose("test", command).await.unwrap();
        fixture
            .state
            .replica
            .registry
            .wait_applied(proposed.revision, crate::fixture::SOON)
            .await
            .unwrap();
    }

    async fn serve(fixture: &Fixture, service: &str) {
        let identity =
            parse_identity(&fixture.state.replica.node.cluster().trust_domain, "shop/pay").unwrap();
        let ports = vec!["80/http".parse().unwrap()].try_into().unwrap();
        let services = vec![ServiceDeclaration { name: service.parse().unwrap(), ports }];
        let token = CreateToken {
            id: 1_u64.to_be_bytes().into(),
            verifier: [0; 32].into(),
            kind: TokenKind::Workload { identity, services },
            uses: 1,
            expires_at: causeway_runtime::clock::unix_now() + 60,
        };
        propose(fixture, token).await;
        let spend = causeway_catalog::UseToken {
            id: 1_u64.to_be_bytes().into(),
            user: causeway_catalog::TokenUser::Workload(causeway_model::WorkloadId(1)),
        };
        propose(fixture, spend).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn the_response_names_the_rule() {
        let fixture = Fixture::start().await;
        serve(&fixture, "pay.shop").await;
        let policy = json!({ "service": "pay.shop", "rules": [
            {
                "action": "allow", "from": [{ "serviceAccount": "web" }],
                "to": [{ "methods": ["GET"] }]
            },
            { "action": "allow", "when": { "claims": { "groups": ["admin"] } } },
            { "action": "allow", "when": { "claims": { "realm_access[roles]": ["ops"] } } },
            { "action": "allow", "from": [{ "cidr": "10.0.0.0/8" }] },
        ], "jwt": [{ "issuer": "https://a", "jwksUri": "https://a/keys" }] });
        let policy = serde_json::from_value(policy).unwrap();
        propose(&fixture, SetAccessPolicy { name: "callers.shop".parse().unwrap(), policy }).await;
        let get = json!({ "method": "GET", "path": "/x" });
        let rows = [
            (
                json!({ "from": "shop/web", "to": "pay.shop:80", "request": get }),
                "allowed",
                Some(0),
            ),
            (json!({ "from": "shop/job", "to": "pay.shop:80", "request": get }), "denied", None),
            (
                json!({
                    "from": "shop/job", "to": "pay.shop:80",
                    "request": { "claims": { "groups": ["admin"] } }
                }),
                "allowed",
                Some(1),
            ),
            (
                json!({
                    "from": "shop/job", "to": "pay.shop:80",
                    "request": { "claims": { "groups": ["admin"], "iss": ["https://b"] } }
                }),
                "denied",
                None,
            ),
            (
                json!({
                    "from": "shop/job", "to": "pay.shop:80",
                    "request": { "claims": { "realm_access[roles]": ["ops"] } }
                }),
                "allowed",
                Some(2),
            ),
            (json!({ "from": "shop/web", "to": "pay.shop:80" }), "denied", None),
            (
                json!({ "from": "10.0.0.1", "to": "pay.shop:80", "request": get }),
                "allowed",
                Some(3),
            ),
            (json!({ "from": "fd00::1", "to": "pay.shop:80", "request": get }), "denied", None),
            (json!({ "from": "shop/web", "to": "pay.shop:81" }), "port-unknown", None),
            (json!({ "from": "shop/web", "to": "none.shop:80" }), "service-unknown", None),
            (
                json!({ "from": "spiffe://else.mesh/ns/shop/sa/web", "to": "pay.shop:80" }),
                "not-exported",
                None,
            ),
        ];
        for (question, reason, rule) in rows {
            let answer = send(&fixture, question.clone()).await.unwrap();
            let found = (answer.ruling.reason.as_str(), answer.ruling.rule.map(|rule| rule.index));
            assert_eq!(found, (reason, rule), "{question}");
            assert_eq!(answer.ruling.allowed, reason == "allowed");
        }
        for question in [
            json!({ "from": "web", "to": "pay.shop:80" }),
            json!({ "from": "shop/web", "to": "pay.shop" }),
            json!({ "from": "shop/web", "to": "pay.shop:80", "request": { "path": "/a b" } }),
            json!({
                "from": "shop/web", "to": "pay.shop:80",
                "request": { "claims": { "[a][b]": ["c"] } }
            }),
            json!({
                "from": "shop/web", "to": "pay.shop:80", "request": { "headers": { "a b": ["c"] } }
            }),
        ] {
            assert_eq!(
                send(&fixture, question.clone()).await.unwrap_err().problem.reason.as_str(),
                "invalid-request",
                "{question}"
            );
        }
        fixture.stop().await;
    }
}
