//! The reasons for refusing a token.

use super::{claims, issuer};
use crate::signer::{NOW, Signer, sign, text, token};
use causeway_jwt::{JwtError, MAX_TOKEN_LEN};
use serde_json::{Value, json};

/// Returns the error for a correctly signed token whose claims were modified by `change`.
fn refusal(change: impl FnOnce(&mut Value)) -> JwtError {
    let ann = Signer::p256("one");
    let mut claims = claims();
    change(&mut claims);
    issuer(&[&ann]).verify(&token(&ann, &claims), NOW).unwrap_err()
}

fn without(claim: &str) -> JwtError {
    refusal(|claims| drop(claims.as_object_mut().unwrap().remove(claim)))
}

#[test]
fn a_claim_that_is_missing_is_named() {
    for claim in ["iss", "exp", "aud"] {
        assert!(
            matches!(without(claim), JwtError::Claim { claim: named, .. } if named == claim),
            "{claim}"
        );
    }
}

/// Otherwise a string in place of a timestamp would make a token valid forever.
#[test]
fn a_claim_of_the_wrong_type_is_refused() {
    for (claim, value) in [
        ("exp", json!("never")),
        ("exp", json!(null)),
        ("exp", json!(-5)),
        ("nbf", json!("1")),
        ("iss", json!(["https://login.example"])),
        ("aud", json!([1])),
        ("aud", json!({ "ours": 1 })),
        ("sub", json!(7)),
    ] {
        let error = refusal(|claims| claims[claim] = value);
        assert!(
            matches!(error, JwtError::Claim { claim: named, .. } if named == claim),
            "{claim}: {error}"
        );
    }
}

#[test]
fn a_wrong_issuer_or_audience_is_reported() {
    let error = refusal(|claims| claims["iss"] = json!("https://evil.example"));
    assert_eq!(
        error.to_string(),
        r#"the token's issuer is "https://evil.example", expected "https://login.example""#
    );
    let error = refusal(|claims| claims["aud"] = json!(["theirs"]));
    assert_eq!(error.to_string(), r#"the token's audience is "theirs", expected one of ["ours"]"#);
}

#[test]
fn a_token_signed_with_a_foreign_key_is_refused() {
    let ann = Signer::p256("one");
    let eve = Signer::p256("one");
    let forged = token(&eve, &claims());
    let error = issuer(&[&ann]).verify(&forged, NOW).unwrap_err();
    assert_eq!(error, JwtError::BadSignature);

    let unknown = token(&Signer::p256("two"), &claims());
    let error = issuer(&[&ann]).verify(&unknown, NOW).unwrap_err();
    assert_eq!(error, JwtError::UnknownKey { kid: "two".into() });
}

/// Covers using the public key as an HMAC secret, and unsigned tokens (RFC 8725 section 2.1).
#[test]
fn the_token_does_not_choose_the_algorithm() {
    let all = Signer::all();
    let issuer = issuer(&all.iter().collect::<Vec<_>>());
    for signer in &all {
        for alg in ["none", "None", "HS256", "HS512", "ES512", ""] {
            let forged = sign(signer, &json!({ "alg": alg, "kid": signer.jwk["kid"] }), &claims());
            let error = issuer.verify(&forged, NOW).unwrap_err();
            assert!(
                matches!(error, JwtError::WrongAlgorithm { .. }),
                "{alg} for {}: {error}",
                signer.alg
            );
        }
    }
    let unsigned =
        format!("{}.{}.", text(br#"{"alg":"none"}"#), text(claims().to_string().as_bytes()));
    assert!(matches!(issuer.verify(&unsigned, NOW), Err(JwtError::WrongAlgorithm { .. })));
}

/// A key published for PS256 must not verify an RS256 signature, whatever `alg` the header has.
#[test]
fn a_key_signs_with_one_algorithm() {
    let all = Signer::all();
    let named = |alg| all.iter().find(|signer| signer.alg == alg).unwrap();
    let pss = named("PS256");
    let pkcs1 = named("RS256");
    let mixed = sign(pkcs1, &json!({ "alg": "PS256", "kid": "PS256" }), &claims());
    assert_eq!(issuer(&[pss]).verify(&mixed, NOW), Err(JwtError::BadSignature));
    let honest = sign(pkcs1, &json!({ "alg": "RS256", "kid": "PS256" }), &claims());
    assert!(matches!(issuer(&[pss]).verify(&honest, NOW), Err(JwtError::WrongAlgorithm { .. })));
}

#[test]
fn malformed_tokens_are_refused() {
    let ann = Signer::p256("one");
    let issuer = issuer(&[&ann]);
    let good = token(&ann, &claims());
    let critical = sign(&ann, &json!({ "alg": "ES256", "crit": ["b64"], "b64": false }), &claims());
    let encrypted = "e30.AAAA.AAAA.AAAA.AAAA";
    let padded = format!("{good}=");
    for text in ["", "a", "a.b", "..", "Bearer a.b.c", encrypted, &padded, &critical] {
        let error = issuer.verify(text, NOW).unwrap_err();
        assert_eq!(error.reason().as_str(), "no-token", "{text}: {error}");
    }
    let long = issuer.verify(&"a".repeat(MAX_TOKEN_LEN + 1), NOW).unwrap_err();
    assert_eq!(long, JwtError::TooLong { length: MAX_TOKEN_LEN + 1 });
}

#[test]
fn no_error_shows_the_signature() {
    let ann = Signer::p256("one");
    let eve = Signer::p256("one");
    let issuer = issuer(&[&ann]);
    let good = token(&ann, &claims());
    let signature = good.rsplit('.').next().unwrap();
    let errors = [
        issuer.verify(&good, NOW + 1000).unwrap_err(),
        issuer.verify(&good, 0).err().unwrap_or(JwtError::BadSignature),
        issuer.verify(&token(&eve, &claims()), NOW).unwrap_err(),
        issuer.verify(&format!("x{good}"), NOW).unwrap_err(),
        issuer.verify(&format!("{good}!"), NOW).unwrap_err(),
    ];
    for error in errors {
        assert!(!format!("{error} {error:?}").contains(signature), "{error}");
    }
}
