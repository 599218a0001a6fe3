//! Parsing and validation of key sets.

use crate::claims;
use crate::signer::{NOW, Signer, sign, token};
use causeway_jwt::{Jwks, JwksError, JwtVerifier};
use serde_json::{Value, json};

fn set(keys: &[Value]) -> Result<Jwks, JwksError> {
    Jwks::parse(&json!({ "keys": keys }).to_string())
}

/// A P-256 key with `members` overridden.
fn changed(members: &Value) -> Value {
    let mut key = Signer::p256("one").jwk;
    key.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    key
}

#[test]
fn an_unusable_key_is_reported_with_its_id_and_cause() {
    let rsa = Signer::all().pop().unwrap().jwk;
    let short = json!({ "kty": "RSA", "kid": "one", "n": "v".repeat(172), "e": "AQAB" });
    let encrypting =
        json!({ "kty": "RSA", "kid": "one", "alg": "RSA-OAEP", "n": rsa["n"], "e": "AQAB" });
    for (key, cause) in [
        (json!({ "kty": "oct", "kid": "one", "k": "c2VjcmV0" }), "symmetric"),
        (changed(&json!({ "kty": "none" })), "RSA, EC or OKP"),
        (changed(&json!({ "d": "AAAA" })), "private"),
        (changed(&json!({ "crv": "P-521" })), "P-256 or P-384"),
        (changed(&json!({ "crv": "P-384" })), "point on its curve"),
        (changed(&json!({ "x": "AAAA" })), "point on its curve"),
        (changed(&json!({ "x": "A".repeat(43) })), "point on its curve"),
        (changed(&json!({ "y": null })), "point on its curve"),
        (changed(&json!({ "alg": "HS256" })), "does not match its curve"),
        (changed(&json!({ "kty": "OKP" })), "Ed25519"),
        (changed(&json!({ "kty": "OKP", "crv": "Ed25519", "x": "AAAA" })), "Ed25519"),
        (short, "2048 to 8192 bits"),
        (encrypting, "RS256"),
        (json!({ "kty": "RSA", "kid": "one" }), "`n` and `e`"),
    ] {
        let error = set(&[key]).unwrap_err().to_string();
        assert!(error.contains(r#"the key "one""#) && error.contains(cause), "{cause}: {error}");
    }
}

#[test]
fn a_set_is_bounded() {
    let many: Vec<Value> =
        (0..65).map(|number| changed(&json!({ "kid": number.to_string() }))).collect();
    assert!(set(&many[1..]).is_ok());
    assert_eq!(set(&many).unwrap_err(), JwksError::TooMany { count: 65 });
    let long = " ".repeat(Jwks::MAX_LEN + 1);
    assert_eq!(Jwks::parse(&long).unwrap_err(), JwksError::TooLong { length: 65537, max: 65536 });
}

#[test]
fn duplicate_key_ids_are_refused() {
    let error = set(&[changed(&json!({})), changed(&json!({}))]).unwrap_err();
    assert_eq!(error, JwksError::DuplicateKid { kid: "one".into() });
    let unnamed = changed(&json!({ "kid": null }));
    assert!(set(&[unnamed.clone(), unnamed]).is_ok());
}

#[test]
fn unusable_keys_of_a_published_set_are_skipped() {
    let published =
        |keys: &[Value]| Jwks::parse_published(json!({ "keys": keys }).to_string().as_bytes());
    let useless = [
        json!({ "kty": "EC", "crv": "P-521", "kid": "new", "x": "AAAA", "y": "AAAA" }),
        json!({ "kty": "AKP", "alg": "ML-DSA-65", "pub": "AAAA" }),
        changed(&json!({ "d": "AAAA" })),
    ];
    assert!(published(&useless).unwrap().is_empty() && published(&[]).unwrap().is_empty());
    let skipped = published(&useless).unwrap().skipped().to_vec();
    assert!(skipped.len() == 3 && skipped[0].to_string().contains("\"new\""), "{skipped:?}");
    let mut all = useless.to_vec();
    all.extend([changed(&json!({})), Signer::p256("one").jwk]);
    let ann = Signer::p256("one");
    all.push(ann.jwk.clone());
    let issuer = JwtVerifier {
        issuer: "https://login.example".into(),
        audiences: Vec::new(),
        keys: published(&all).unwrap().into(),
    };
    assert!(issuer.verify(&token(&ann, &claims()), NOW).is_ok(), "it may be either of one name");
    let long = vec![b' '; Jwks::MAX_PUBLISHED_LEN + 1];
    assert_eq!(Jwks::parse_published(&long).unwrap_err().reason().as_str(), "key-set-too-long");
    assert_eq!(Jwks::parse_published(b"<html>").unwrap_err().reason().as_str(), "bad-key-set");
}

#[test]
fn a_key_without_alg_accepts_any_compatible_algorithm() {
    for signer in Signer::all() {
        let mut key = signer.jwk.clone();
        key.as_object_mut().unwrap().remove("alg");
        let issuer = JwtVerifier {
            issuer: "https://login.example".into(),
            audiences: Vec::new(),
            keys: set(&[key]).unwrap().into(),
        };
        assert!(issuer.verify(&token(&signer, &claims()), NOW).is_ok(), "{}", signer.alg);
        let other = sign(&signer, &json!({ "alg": "HS256", "kid": signer.jwk["kid"] }), &claims());
        assert_eq!(
            issuer.verify(&other, NOW).unwrap_err().reason().as_str(),
            "other-algorithm",
            "{}",
            signer.alg
        );
    }
}

#[test]
fn an_empty_key_set_refuses_every_token_as_unknown_key() {
    let ann = Signer::p256("one");
    let nobody = JwtVerifier {
        issuer: "https://login.example".into(),
        audiences: Vec::new(),
        keys: Jwks::default().into(),
    };
    let unnamed = sign(&ann, &json!({ "alg": "ES256" }), &claims());
    for token in [token(&ann, &claims()), unnamed] {
        assert_eq!(nobody.verify(&token, NOW).unwrap_err().reason().as_str(), "unknown-key");
    }
}

/// Issuers publish signing and encryption keys in one set.
#[test]
fn keys_for_encryption_are_left_out() {
    let encrypting = json!({
        "kty": "RSA", "kid": "two", "use": "enc", "alg": "RSA-OAEP", "n": "AQAB", "e": "AQAB"
    });
    assert!(set(&[encrypting.clone(), changed(&json!({}))]).is_ok());
    assert_eq!(set(&[encrypting]).unwrap_err(), JwksError::Empty);
}

#[test]
fn malformed_key_sets_are_refused() {
    for text in ["", "{}", "[]", r#"{"keys":{}}"#, r#"{"keys":[{}]}"#] {
        assert_eq!(Jwks::parse(text).unwrap_err().reason().as_str(), "bad-key-set", "{text}");
    }
    assert_eq!(set(&[]).unwrap_err(), JwksError::Empty);
}
