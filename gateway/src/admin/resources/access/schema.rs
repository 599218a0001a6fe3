//! The schema of access policies: the types are the model's, which knows no schemas.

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
                "service": text("service", "The service that it is for: SERVICE.NAMESPACE, or *.NAMESPACE for every one there."),
                "mode": {
                    "enum": ["enforce", "dry-run"],
                    "default": "enforce",
                    "description": "Whether it decides, or only logs and counts what it would refuse.",
                },
                "jwt": {
                    "type": "array",
                    "items": issuer(),
                    "maxItems": AccessPolicy::MAX_ISSUERS,
                    "default": [],
                    "description": "Whose tokens of end users its rules believe (Authorization: Bearer). A request with another token gets 401.",
                },
                "rules": {
                    "type": "array",
                    "items": rule(),
                    "maxItems": AccessPolicy::MAX_RULES,
                    "default": [],
                    "description": "Its rules; without any it lets nobody.",
                },
            },
        })
    }
}

fn text(title: &str, description: &str) -> Value {
    json!({ "type": "string", "title": title, "description": description })
}

/// A mapping of which every field may be left out, but not all.
fn non_empty_object(properties: &Value) -> Value {
    json!({ "type": "object", "minProperties": 1, "additionalProperties": false, "properties": properties })
}

fn match_list(items: &Value, description: &str) -> Value {
    json!({ "type": "array", "items": items, "minItems": 1, "maxItems": AccessRule::MAX_ENTRIES, "description": description })
}

fn issuer() -> Value {
    let audience = json!({ "type": "string", "title": "audience" });
    json!({
        "type": "object",
        "required": ["issuer"],
        "allOf": [{ "oneOf": [{ "required": ["jwksUri"] }, { "required": ["jwks"] }] }],
        "additionalProperties": false,
        "properties": {
            "issuer": text("issuer", "Who issues the tokens, as they have it in iss."),
            "audiences": {
                "type": "array",
                "items": audience,
                "minItems": 1,
                "maxItems": TokenIssuer::MAX_AUDIENCES,
                "description": "Whom a token may be for (aud), any of these; anybody when it is left out.",
            },
            "jwksUri": text(
                "https URI",
                "Where the issuer publishes its public keys (jwks_uri of its openid-configuration). Sidecars of the service fetch them from there.",
            ),
            "jwks": {
                "type": ["string", "object"],
                "title": "JSON Web Key Set",
                "description": "Its public keys, in place of jwksUri: RSA, EC on P-256 or P-384, Ed25519.",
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
            "action": { "enum": ["allow", "deny"], "description": "What becomes of those that it matches." },
            "from": match_list(&caller(), "The callers, any of which matches; everybody when it is left out."),
            "to": match_list(&operation(), "The operations, any of which matches; all when it is left out."),
            "when": non_empty_object(&json!({
                "claims": values_by_name("Claims of the end user's token, if jwt has its issuer, each with the values of which it must have one; * is any. One inside of another: realm_access[roles]."),
                "headers": values_by_name("Header fields of the request, each with the values of which it must have one; * is any."),
            })),
        },
    })
}

fn caller() -> Value {
    non_empty_object(&json!({
        "spiffeId": text("SPIFFE ID", "The identity; with /* at its end all below it."),
        "trustDomain": text("trust domain", "The trust domain; one * stands for any letters."),
        "cluster": text("cluster", "The cluster; one * stands for any letters."),
        "namespace": text("namespace", "The namespace, of whatever cluster; one * stands for any letters."),
        "serviceAccount": text("service account", "The service account; one * stands for any letters."),
    }))
}

fn operation() -> Value {
    let port = json!({ "type": ["integer", "string"], "title": "port" });
    let item = |title: &str| json!({ "type": "string", "title": title });
    non_empty_object(&json!({
        "ports": match_list(&port, "Ports of the service: 80, or 53/udp for datagrams."),
        "hosts": match_list(&item("host"), "Hosts that an HTTP request names; *.DOMAIN is every one below it."),
        "methods": match_list(&item("method"), "HTTP methods, in capitals."),
        "paths": match_list(&item("path"), "Paths of HTTP requests; /orders/* is all below /orders/."),
        "grpc": match_list(&item("gRPC method"), "Methods of gRPC: package.Service/Method, or package.Service/*."),
    }))
}

fn values_by_name(description: &str) -> Value {
    let values = json!({ "type": "array", "items": { "type": "string" }, "minItems": 1, "maxItems": AccessConditions::MAX_VALUES });
    json!({
        "type": "object",
        "title": "NAME: list of values",
        "additionalProperties": values,
        "maxProperties": AccessConditions::MAX_NAMES,
        "description": description,
    })
}
