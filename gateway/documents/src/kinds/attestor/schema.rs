//! JSON Schema for attestors, written by hand because the model crate has no schema support.

use crate::schema::{described_text, text};
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::{Value, json};

pub(super) fn spec(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "description": "Set exactly one of kubernetes, oci, aws, gcp and azure.",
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
                "description": "Which workloads may join. Required for cloud instances. If \
                    omitted for Kubernetes, every service account may join and serve any \
                    service in its own namespace.",
            },
        },
    })
}

fn with_default(mut field: Value, default: &str) -> Value {
    field["default"] = json!(default);
    field
}

/// Schema of a platform that issues signed tokens.
fn token_issuer(about: &str, issuer: &Value, audience: &Value) -> Value {
    let required = if issuer.get("default").is_some() { json!([]) } else { json!(["issuer"]) };
    let jwks = json!({
        "type": ["object", "string"],
        "title": "key set",
        "description": "The token signing keys; for Kubernetes, the output of kubectl get --raw \
            /openid/v1/jwks. Issuers rotate their keys, so prefer jwksUri or omit both.",
    });
    let jwks_uri = described_text(
        "address",
        "URL of the published keys, for example https://HOST/openid/v1/jwks. If this and jwks are \
         omitted, the URL is discovered from the issuer.",
    );
    let authority = described_text(
        "certificates",
        "The CA that verifies the key server, in PEM. Defaults to the system roots of the gateway \
         hosts.",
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
    let issuer = described_text(
        "issuer",
        "The exact issuer, as shown by kubectl get --raw /.well-known/openid-configuration.",
    );
    let audience = described_text(
        "audience",
        "The token audience, as set in the pods' projected volumes. Use a different one for each \
         mesh cluster that trusts the same issuer.",
    );
    token_issuer(
        "A Kubernetes cluster, whose service account tokens are verified with its keys.",
        &issuer,
        &with_default(audience, "causeway"),
    )
}

fn oci() -> Value {
    let roots = described_text(
        "certificates",
        "The regions' root certificates, in PEM, from \
         https://auth.REGION.oraclecloud.com/v1/instancePrincipalRootCACertificates.",
    );
    json!({
        "type": "object",
        "required": ["certificateAuthority"],
        "additionalProperties": false,
        "description": "Oracle Cloud Infrastructure, using instance certificates.",
        "properties": { "certificateAuthority": roots },
    })
}

fn aws() -> Value {
    let certificates = described_text(
        "certificates",
        "The regions' certificates for the base64-encoded signature (RSA), in PEM, as listed in \
         the AWS documentation.",
    );
    let max_age = described_text(
        "duration",
        "How long after launch an instance may join, such as 1h. If omitted there is no limit, \
         because identity documents never expire.",
    );
    json!({
        "type": "object",
        "required": ["certificates"],
        "additionalProperties": false,
        "description": "Amazon Web Services, using signed instance identity documents.",
        "properties": { "certificates": certificates, "maxAge": max_age },
    })
}

fn gcp() -> Value {
    let issuer = described_text("issuer", "The issuer of instance identity tokens.");
    let audience = described_text(
        "audience",
        "The token audience, as passed to sidecars with --join-with gcp:AUDIENCE.",
    );
    token_issuer(
        "Google Cloud, using instance identity tokens.",
        &with_default(issuer, "https://accounts.google.com"),
        &with_default(audience, "causeway"),
    )
}

fn azure() -> Value {
    let issuer = described_text(
        "issuer",
        "The tenant's issuer: https://sts.windows.net/TENANT/, where TENANT is the tenant ID.",
    );
    let audience = described_text(
        "audience",
        "The token audience: the URI of an application in the tenant, as passed to sidecars with \
         --join-with azure:AUDIENCE.",
    );
    token_issuer(
        "Azure, using the managed identity tokens of virtual machines.",
        &issuer,
        &with_default(audience, "api://causeway"),
    )
}

fn admission() -> Value {
    let services = json!({
        "type": "array",
        "items": text("service"),
        "maxItems": 64,
        "description": "The services they may serve, in any namespace. Defaults to all services in \
            their own namespace.",
    });
    let term = |description: &str| described_text("id or name", description);
    json!({
        "type": "object",
        "additionalProperties": false,
        "properties": {
            "namespace": described_text(
                "namespace",
                "Kubernetes: the namespace, which is also the namespace of their identity."
            ),
            "serviceAccount": described_text(
                "service account",
                "Kubernetes: the service account; defaults to all in the namespace. gcp: the email \
                 address of the instance's service account.",
            ),
            "tenancy": term("oci: the tenancy OCID. Required."),
            "compartment": term("oci: the compartment OCID. Subcompartments are not included."),
            "account": term("aws: the account number. Required."),
            "region": term("aws: the region."),
            "project": term("gcp: the project ID. Required."),
            "zone": term("gcp: the zone."),
            "subscription": term("azure: the subscription ID. Required."),
            "resourceGroup": term("azure: the resource group."),
            "managedIdentity": term(
                "azure: the name of the user-assigned identity that the token belongs to."
            ),
            "instance": term(
                "oci: the instance OCID. aws: the instance ID. gcp and azure: the instance name."
            ),
            "identity": described_text(
                "NAMESPACE/ACCOUNT",
                "Clouds: the identity given to the instances. The first entry that matches an \
                 instance and its services applies.",
            ),
            "services": services,
        },
    })
}
