//! The schema of attestors: the types are the model's, which knows no schemas.

use super::AttestorSpec;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};
use std::borrow::Cow;

impl JsonSchema for AttestorSpec {
    fn schema_name() -> Cow<'static, str> {
        "attestor".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> Schema {
        json_schema!({
            "type": "object",
            "description": "Has exactly one of kubernetes, oci, aws, gcp and azure.",
            "additionalProperties": false,
            "properties": {
                "kubernetes": kubernetes(),
                "oci": oci(),
                "aws": aws(),
                "gcp": gcp(),
                "azure": azure(),
                "allow": {
                    "type": "array",
                    "items": admission(),
                    "minItems": 1,
                    "maxItems": 256,
                    "description": "Who may join. Left out, every service account of Kubernetes, with any service of its own namespace; for the \
                                    instances of a cloud it has to be given.",
                },
            },
        })
    }
}

fn text(title: &str, description: &str) -> Value {
    json!({ "type": "string", "title": title, "description": description })
}

fn with_default(mut field: Value, default: &str) -> Value {
    field["default"] = json!(default);
    field
}

/// Somebody who signs tokens, known by `issuer`, for `audience`.
fn token_issuer(about: &str, issuer: &Value, audience: &Value) -> Value {
    let required = if issuer.get("default").is_some() { json!([]) } else { json!(["issuer"]) };
    let jwks = json!({
        "type": ["object", "string"],
        "title": "key set",
        "description": "The keys that sign the tokens, for Kubernetes what kubectl get --raw /openid/v1/jwks prints. Better leave it out, or give jwksUri: issuers change them.",
    });
    let jwks_uri = text(
        "address",
        "Where the keys are published, https://HOST/openid/v1/jwks for example. Without it and jwks, the issuer is asked for that.",
    );
    let authority = text(
        "certificates",
        "The CA by which the server of the keys is known, in PEM; left out, one that the gateways' machines trust.",
    );
    json!({
        "type": "object",
        "required": required,
        "additionalProperties": false,
        "description": about,
        "properties": {
            "issuer": issuer,
            "audience": audience,
            "jwks": jwks,
            "jwksUri": jwks_uri,
            "certificateAuthority": authority,
        },
    })
}

fn kubernetes() -> Value {
    let issuer = text(
        "issuer",
        "The issuer, to the letter: kubectl get --raw /.well-known/openid-configuration tells it.",
    );
    let audience = text(
        "audience",
        "Whom the tokens are for, as the pods' volumes say it. Give each mesh cluster its own where several trust one issuer.",
    );
    token_issuer(
        "A Kubernetes cluster, whose service-account tokens are verified by its keys.",
        &issuer,
        &with_default(audience, "causeway"),
    )
}

fn oci() -> Value {
    let roots = text(
        "certificates",
        "The roots of the regions, in PEM: what https://auth.REGION.oraclecloud.com/v1/instancePrincipalRootCACertificates tells.",
    );
    json!({
        "type": "object",
        "required": ["certificateAuthority"],
        "additionalProperties": false,
        "description": "Oracle Cloud Infrastructure, whose instances have certificates.",
        "properties": { "certificateAuthority": roots },
    })
}

fn aws() -> Value {
    let certificates = text(
        "certificates",
        "The certificates of the regions for the base64-encoded signature (RSA), in PEM: Amazon's documentation lists them.",
    );
    let max_age = text(
        "duration",
        "For how long after its start an instance may join, such as 1h; left out, always, for its document never expires.",
    );
    json!({
        "type": "object",
        "required": ["certificates"],
        "additionalProperties": false,
        "description": "Amazon Web Services, whose instances have signed identity documents.",
        "properties": { "certificates": certificates, "maxAge": max_age },
    })
}

fn gcp() -> Value {
    let issuer = text("issuer", "Who signs the tokens of instances.");
    let audience =
        text("audience", "Whom the tokens are for, as the sidecars say it with --join-with gcp:AUDIENCE.");
    token_issuer(
        "Google Cloud, whose instances have identity tokens.",
        &with_default(issuer, "https://accounts.google.com"),
        &with_default(audience, "causeway"),
    )
}

fn azure() -> Value {
    let issuer = text("issuer", "The issuer of the tenant: https://sts.windows.net/TENANT/, with its id.");
    let audience = text(
        "audience",
        "Whom the tokens are for: the URI of an application of the tenant, as the sidecars say it with --join-with azure:AUDIENCE.",
    );
    token_issuer(
        "Azure, whose virtual machines have tokens of managed identities.",
        &issuer,
        &with_default(audience, "api://causeway"),
    )
}

fn admission() -> Value {
    let services = json!({
        "type": "array",
        "items": { "type": "string", "title": "service" },
        "maxItems": 64,
        "description": "What they may serve, of whatever namespace; left out, all of their own namespace.",
    });
    let term = |description: &str| text("id or name", description);
    json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "namespace": text("namespace", "Kubernetes: their namespace there, which is that of their identity, too."),
            "serviceAccount": text(
                "service account",
                "Kubernetes: their service account; left out, each one of the namespace. gcp: the address of the instance's service account.",
            ),
            "tenancy": term("oci: the OCID of their tenancy. It has to be given."),
            "compartment": term("oci: the OCID of their compartment; what is in compartments below it does not count."),
            "account": term("aws: the number of their account. It has to be given."),
            "region": term("aws: their region."),
            "project": term("gcp: the id of their project. It has to be given."),
            "zone": term("gcp: their zone."),
            "subscription": term("azure: the id of their subscription. It has to be given."),
            "resourceGroup": term("azure: their resource group."),
            "managedIdentity": term("azure: the name of the user-assigned identity that the token is of."),
            "instance": term("oci: the OCID of an instance. aws: its id. gcp and azure: its name."),
            "identity": text(
                "NAMESPACE/ACCOUNT",
                "Clouds: the identity that the instances get. The first entry counts that is for an instance and its services.",
            ),
            "services": services,
        },
    })
}
