//! JSON Schema for access policies, written by hand because the model crate has no schema support.

use super::AccessPolicySpec;
use causeway_model::{AccessConditions, AccessPolicy, AccessRule, TokenIssuer};
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};
use std::borrow::Cow;

impl JsonSchema for AccessPolicySpec {
    fn schema_name() -> Cow<'static, str> {
        "access policy".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "required": ["service"],
            "additionalProperties": false,
            "properties": {
                "service": text(
                    "service",
                    "The service that the policy applies to: SERVICE.NAMESPACE, or *.NAMESPACE for \
                     all services in a namespace."
                ),
                "mode": {
                    "enum": ["enforce", "dry-run"],
                    "default": "enforce",
                    "description": "Whether the policy is enforced, or only logs and counts what \
                        it would refuse.",
                },
                "jwt": {
                    "type": "array",
                    "items": issuer(),
                    "maxItems": AccessPolicy::MAX_ISSUERS,
                    "default": [],
                    "description": "Trusted issuers of end-user tokens (Authorization: Bearer). A \
                        request with any other token gets 401.",
                },
                "rules": {
                    "type": "array",
                    "items": rule(),
                    "maxItems": AccessPolicy::MAX_RULES,
                    "default": [],
                    "description": "The rules; an empty list denies everyone.",
                },
            },
        })
    }
}

fn text(title: &str, description: &str) -> Value {
    json!({ "type": "string", "title": title, "description": description })
}

/// An object with optional fields, at least one of which must be set.
fn non_empty_object(properties: &Value) -> Value {
    json!({
        "type": "object", "minProperties": 1, "additionalProperties": false,
        "properties": properties
    })
}

fn match_list(items: &Value, description: &str) -> Value {
    json!({
        "type": "array", "items": items, "minItems": 1, "maxItems": AccessRule::MAX_ENTRIES,
        "description": description
    })
}

fn issuer() -> Value {
    let audience = json!({ "type": "string", "title": "audience" });
    json!({
        "type": "object",
        "required": ["issuer"],
        "allOf": [{ "oneOf": [{ "required": ["jwksUri"] }, { "required": ["jwks"] }] }],
        "additionalProperties": false,
        "properties": {
            "issuer": text("issuer", "The token issuer, as it appears in the iss claim."),
            "audiences": {
                "type": "array",
                "items": audience,
                "minItems": 1,
                "maxItems": TokenIssuer::MAX_AUDIENCES,
                "description": "Accepted audiences (aud); a token must match one. If omitted, any \
                    audience is accepted.",
            },
            "jwksUri": text(
                "https URI",
                "URL of the issuer's public keys (jwks_uri in its openid-configuration). The \
                 service's sidecars fetch them.",
            ),
            "jwks": {
                "type": ["string", "object"],
                "title": "JSON Web Key Set",
                "description": "The issuer's public keys, instead of jwksUri: RSA, EC (P-256 or \
                    P-384) or Ed25519.",
            },
        },
    })
}

fn rule() -> Value {
    json!({
        "type": "object",
        "required": ["action"],
        "additionalProperties": false,
        "properties": {
            "action": {
                "enum": ["allow", "deny"], "description": "The action for matching traffic."
            },
            "from": match_list(
                &caller(),
                "Callers; any one must match. If omitted, all callers match."
            ),
            "to": match_list(
                &operation(),
                "Operations; any one must match. If omitted, all operations match."
            ),
            "when": non_empty_object(&json!({
                "claims": values_by_name(
                    "Required claims of an end-user token from an issuer in jwt. Each claim must \
                     have one of the listed values; * matches any value. For a nested claim, write \
                     realm_access[roles]."
                ),
                "headers": values_by_name(
                    "Required request headers. Each header must have one of the listed values; * \
                     matches any value."
                ),
            })),
        },
    })
}

fn caller() -> Value {
    non_empty_object(&json!({
        "spiffeId": text(
            "SPIFFE ID",
            "The caller's identity; a trailing /* matches all identities under it."
        ),
        "trustDomain": text(
            "trust domain",
            "The caller's trust domain; may contain one * wildcard."
        ),
        "cluster": text("cluster", "The caller's cluster; may contain one * wildcard."),
        "namespace": text(
            "namespace",
            "The caller's namespace, in any cluster; may contain one * wildcard."
        ),
        "serviceAccount": text(
            "service account",
            "The caller's service account; may contain one * wildcard."
        ),
    }))
}

fn operation() -> Value {
    let port = json!({ "type": ["integer", "string"], "title": "port" });
    let item = |title: &str| json!({ "type": "string", "title": title });
    non_empty_object(&json!({
        "ports": match_list(&port, "Service ports, such as 80, or 53/udp for UDP."),
        "hosts": match_list(&item("host"), "HTTP request hosts; *.DOMAIN matches all subdomains."),
        "methods": match_list(&item("method"), "HTTP methods, in upper case."),
        "paths": match_list(
            &item("path"),
            "HTTP request paths; /orders/* matches everything under /orders/."
        ),
        "grpc": match_list(
            &item("gRPC method"),
            "gRPC methods: package.Service/Method, or package.Service/*."
        ),
    }))
}

fn values_by_name(description: &str) -> Value {
    let values = json!({
        "type": "array", "items": { "type": "string" }, "minItems": 1,
        "maxItems": AccessConditions::MAX_VALUES
    });
    json!({
        "type": "object",
        "title": "NAME: list of values",
        "additionalProperties": values,
        "maxProperties": AccessConditions::MAX_NAMES,
        "description": description,
    })
}
