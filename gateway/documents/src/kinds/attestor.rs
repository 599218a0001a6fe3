//! The `Attestor` kind: a platform that is trusted to attest workload identities.

use crate::kind::{KindScope, ResourceKind};
use crate::plan::{PlanContext, PlanStep};
use crate::validation::FieldErrors;
use causeway_jwks::parse_certificates;
use causeway_jwt::Jwks;
use causeway_model::{Attestor, KeySource, Label, Platform, PlatformKeys, ReasonCode};
use std::sync::Arc;

impl ResourceKind for Attestor {
    const NAME: &str = "Attestor";
    const PLURAL: &str = "attestors";
    const SCOPE: KindScope = KindScope::Cluster;
    const DESCRIPTION: &str = "A platform that attests workloads so that they can join \
        without a token (causeway sidecar --join-with), and the services they may serve.";
    const EXAMPLE: &str = "\
apiVersion: causeway/v1
kind: Attestor
metadata:
  name: shop-cluster
spec:
  kubernetes:
    issuer: https://kubernetes.default.svc.cluster.local
    jwks:
      keys:
        - kty: EC
          kid: one
          crv: P-256
          x: f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU
          y: x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0
  allow:
    - { namespace: shop, serviceAccount: web, services: [web.shop] }
    - { namespace: tools }
";

    fn steps(
        _: &PlanContext,
        name: &Label,
        from: Option<&Arc<Self>>,
        to: &Arc<Self>,
        errors: &mut FieldErrors,
    ) -> Vec<PlanStep> {
        check_keys(&to.platform, errors);
        let path = match from {
            Some(from) if from.platform == to.platform => "spec.allow",
            _ => match to.platform {
                Platform::Kubernetes(_) => "spec.kubernetes",
                Platform::Oci(_) => "spec.oci",
                Platform::Aws(_) => "spec.aws",
                Platform::Gcp(_) => "spec.gcp",
                Platform::Azure(_) => "spec.azure",
            },
        };
        vec![PlanStep::replace(path, name, from, to)]
    }
}

/// Validates the keys or certificates that verify evidence from `platform`.
fn check_keys(platform: &Platform, errors: &mut FieldErrors) {
    let name = platform.name();
    let (field, pem) = match platform {
        Platform::Oci(identities) => ("certificateAuthority", &identities.certificate_authority),
        Platform::Aws(documents) => ("certificates", &documents.certificates),
        Platform::Kubernetes(issuer) | Platform::Gcp(issuer) | Platform::Azure(issuer) => {
            match &issuer.keys {
                PlatformKeys::Inline(keys) => {
                    if let Err(error) = Jwks::parse(&keys.as_value().to_string()) {
                        // Do not echo the value: it may contain a private key.
                        errors.add(
                            &format!("spec.{name}.jwks"),
                            None,
                            error.reason(),
                            error.to_string(),
                        );
                    }
                    return;
                }
                PlatformKeys::Published(KeySource { authority: None, .. }) => return,
                PlatformKeys::Published(KeySource { authority: Some(pem), .. }) => {
                    ("certificateAuthority", pem)
                }
            }
        }
    };
    if let Err(cause) = parse_certificates(pem.as_str().as_bytes()) {
        let cause = format!("cannot parse the certificates: {cause}");
        errors.add(&format!("spec.{name}.{field}"), None, ReasonCode::InvalidValue, cause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::schema::tests::{has_fields_of, spec_schema};
    use serde_json::{Value, json};

    #[test]
    fn the_schema_has_the_fields_that_are_read() {
        let pem = "-----BEGIN CERTIFICATE-----\nAA==\n-----END CERTIFICATE-----";
        let issuer = |keys: &Value| {
            let mut issuer = json!({ "issuer": "https://k8s.example", "audience": "iad" });
            issuer.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
            issuer
        };
        let written = json!({ "jwks": { "keys": [] } });
        let published =
            json!({ "jwksUri": "https://k8s.example/keys", "certificateAuthority": pem });
        let pods =
            json!([{ "namespace": "shop", "serviceAccount": "web", "services": ["web.shop"] }]);
        let entry = |terms: &[&str]| {
            let mut entry = json!({ "identity": "shop/web", "services": ["web.shop"] });
            for term in terms {
                entry[term] = "a@b".into();
            }
            json!([entry])
        };
        let specs = [
            json!({ "kubernetes": issuer(&written), "allow": pods }),
            json!({ "kubernetes": issuer(&published), "allow": pods }),
            json!({
                "oci": { "certificateAuthority": pem },
                "allow": entry(&["tenancy", "compartment", "instance"]),
            }),
            json!({
                "aws": { "certificates": pem, "maxAge": "1h" },
                "allow": entry(&["account", "region", "instance"]),
            }),
            json!({
                "gcp": issuer(&published),
                "allow": entry(&["project", "zone", "serviceAccount", "instance"]),
            }),
            json!({
                "azure": issuer(&written),
                "allow": entry(&["subscription", "resourceGroup", "managedIdentity", "instance"]),
            }),
        ];
        let mut all = json!({ "allow": [] });
        for spec in specs {
            let read: Arc<Attestor> = serde_json::from_value(spec.clone()).unwrap();
            assert_eq!(serde_json::to_value(&read).unwrap(), spec);
            for (name, value) in spec.as_object().unwrap() {
                match value {
                    Value::Array(entries) => {
                        all["allow"].as_array_mut().unwrap().extend(entries.clone())
                    }
                    _ => all[name] = value.clone(),
                }
            }
        }
        for platform in ["kubernetes", "gcp", "azure"] {
            all[platform].as_object_mut().unwrap().extend(written.as_object().unwrap().clone());
            all[platform].as_object_mut().unwrap().extend(published.as_object().unwrap().clone());
        }
        has_fields_of(&spec_schema::<Attestor>(), &all, "spec");
    }
}
