//! Access policies: tables for every field, a corpus of tricky requests, and a naive reference.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test code outside test functions"
)]

mod corpus;
mod fields;
mod platform_tier;
mod reference;
mod semantics;

use causeway_model::{AccessPolicy, PolicyName, PortKey, SpiffeId};
use causeway_policy::{AccessDecision, AccessRequest, AccessRules, Caller, Claims, Operation};
use http::{HeaderMap, Method, Uri};
use serde_json::{Value, json};
use std::sync::Arc;

/// A request and its client.
#[derive(Clone, Debug)]
struct Ask {
    caller: Caller,
    port: PortKey,
    method: Method,
    uri: Uri,
    headers: HeaderMap,
    claims: Claims,
}

impl Ask {
    /// `GET http://pay.example.org/` by the workload `web` of namespace `shop` in cluster `iad`.
    fn new() -> Self {
        Self {
            caller: caller("spiffe://iad.mesh/ns/shop/sa/web"),
            port: PortKey::tcp(80),
            method: Method::GET,
            uri: "http://pay.example.org/".parse().unwrap(),
            headers: HeaderMap::new(),
            claims: Claims::new(),
        }
    }

    /// The default request, sent by the workload with this identity.
    fn by(id: &str) -> Self {
        Self { caller: caller(id), ..Self::new() }
    }

    /// The default request with this method and target.
    fn http(method: &str, uri: &str) -> Self {
        Self { method: method.parse().unwrap(), uri: uri.parse().unwrap(), ..Self::new() }
    }

    fn with_header(mut self, name: &'static str, value: &'static str) -> Self {
        self.headers.append(name, value.as_bytes().try_into().unwrap());
        self
    }

    fn with_claim(mut self, name: &str, values: &[&str]) -> Self {
        self.claims.insert(name.to_owned(), values.iter().map(ToString::to_string).collect());
        self
    }

    fn decide(&self, rules: &AccessRules) -> AccessDecision {
        let request = AccessRequest::new(&self.method, &self.uri, &self.headers, &self.claims);
        rules.decide(&self.caller, &Operation::Request { port: self.port, request })
    }
}

fn caller(id: &str) -> Caller {
    Caller::new(id.parse::<SpiffeId>().unwrap())
}

/// Compiles the rules for `pay.shop` from policies named `p0.shop`, `p1.shop` and so on.
fn rules(policies: &[Value]) -> AccessRules {
    rules_of("pay.shop", policies)
}

/// Compiles the rules for `service` from policies named `p0.shop`, `p1.shop` and so on.
fn rules_of(service: &str, policies: &[Value]) -> AccessRules {
    let named: Vec<(PolicyName, Arc<AccessPolicy>)> = policies
        .iter()
        .enumerate()
        .map(|(n, policy)| {
            let policy = serde_json::from_value(policy.clone())
                .unwrap_or_else(|error| panic!("{error}: {policy}"));
            (format!("p{n}.shop").parse().unwrap(), Arc::new(policy))
        })
        .collect();
    let clusters = ["iad", "phx", "lhr"]
        .map(|name| (format!("{name}.mesh").parse().unwrap(), name.parse().unwrap()));
    let policies = named.iter().map(|(name, policy)| (name, policy));
    AccessRules::for_service(&service.parse().unwrap(), policies, Arc::new(clusters.into()))
}

/// One enforced policy with these rules.
fn one(list: &Value) -> AccessRules {
    rules(&[json!({ "service": "pay.shop", "rules": list })])
}
