//! A mock Kubernetes service account issuer: its published keys, and tokens like those the kubelet
//! mounts. The tests with real processes also use it.

use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use data_encoding::BASE64URL_NOPAD;
use serde_json::{Value, json};

/// The cluster's issuer URL.
pub(crate) const ISSUER: &str = "https://kubernetes.default.svc.cluster.local";

/// The cluster's token signer.
pub(crate) struct Kubernetes {
    kid: &'static str,
    pair: EcdsaKeyPair,
}

impl Kubernetes {
    /// Creates a signer with a new key whose id is `kid`.
    pub(crate) fn new(kid: &'static str) -> Self {
        Self { kid, pair: EcdsaKeyPair::generate(&ECDSA_P256_SHA256_FIXED_SIGNING).unwrap() }
    }

    /// The published JSON Web Key Set.
    pub(crate) fn jwks(&self) -> Value {
        let public = self.pair.public_key().as_ref();
        let (x, y) = public[1..].split_at(32);
        let key = json!({
            "kty": "EC", "use": "sig", "kid": self.kid, "crv": "P-256", "x": text(x), "y": text(y)
        });
        json!({ "keys": [key] })
    }

    /// Signs a token with `claims`.
    pub(crate) fn sign(&self, claims: &Value) -> String {
        let header = json!({ "alg": "ES256", "kid": self.kid });
        let signed = format!(
            "{}.{}",
            text(header.to_string().as_bytes()),
            text(claims.to_string().as_bytes())
        );
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", text(signature.as_ref()))
    }
}

/// The claims of a token for `audience`, issued at `now` (Unix seconds) to a pod that runs as
/// `account` in `namespace`.
pub(crate) fn claims(namespace: &str, account: &str, audience: &str, now: u64) -> Value {
    json!({
        "aud": [audience],
        "exp": now + 3600,
        "iat": now,
        "iss": ISSUER,
        "kubernetes.io": {
            "namespace": namespace,
            "pod": { "name": "web-7d4b9", "uid": "8a1f" },
            "serviceaccount": { "name": account, "uid": "5e2c" },
        },
        "nbf": now,
        "sub": format!("system:serviceaccount:{namespace}:{account}"),
    })
}

fn text(bytes: &[u8]) -> String {
    BASE64URL_NOPAD.encode(bytes)
}
