//! Verification of tokens and key sets, including every reason for refusal.

#![allow(
    clippy::unwrap_used,
    clippy::expect_used,
    clippy::panic,
    reason = "test code outside test functions"
)]

mod keys;
mod refused;
mod signer;

use causeway_jwt::{Jwks, JwtError, JwtVerifier, LEEWAY_SECS};
use proptest::prelude::*;
use serde_json::{Value, json};
use signer::{NOW, Signer, sign, token};

/// A verifier with the keys of `signers` and the audience `ours`.
fn issuer(signers: &[&Signer]) -> JwtVerifier {
    let keys: Vec<Value> = signers.iter().map(|signer| signer.jwk.clone()).collect();
    let keys = Jwks::parse(&json!({ "keys": keys }).to_string()).unwrap().into();
    JwtVerifier { issuer: "https://login.example".into(), audiences: vec!["ours".into()], keys }
}

fn claims() -> Value {
    json!({
        "iss": "https://login.example", "aud": "ours", "sub": "ann", "exp": NOW + 300,
        "groups": ["a", "b"]
    })
}

#[test]
fn tokens_of_every_key_type_verify() {
    let signers = Signer::all();
    let issuer = issuer(&signers.iter().collect::<Vec<_>>());
    for signer in &signers {
        let verified = issuer.verify(&token(signer, &claims()), NOW).unwrap();
        assert_eq!(verified.subject.as_deref(), Some("ann"), "{}", signer.alg);
        assert_eq!(verified.expires_at, NOW + 300);
        assert_eq!(Value::Object(verified.claims), claims());
    }
}

/// Test vectors from RFC 7515 appendices A.2 and A.3.
#[test]
fn the_rfc_7515_examples_are_verified() {
    let claims = "\
        eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0\
        cnVlfQ";
    let rsa = json!({ "kty": "RSA", "e": "AQAB", "n": "\
        ofgWCuLjybRlzo0tZWJjNiuSfb4p4fAkd_wWJcyQoTbji9k0l8W26mPddxHmfHQp-Vaw-4qPCJrcS2mJPMEzP1Pt\
        0Bm4d4QlL-yRT-SFd2lZS-pCgNMsD1W_YpRPEwOWvG6b32690r2jZ47soMZo9wGzjb_7OMg0LOL-bSf63kpaSHSX\
        ndS5z5rexMdbBYUsLA9e-KXBdQOS-UTo7WTBEMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6_I5\
        IhlJH7aGhyxXFvUK-DWNmoudF8NAco9_h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXpoQ" });
    let ec = json!({ "kty": "EC", "crv": "P-256",
        "x": "f83OJ3D2xF1Bg8vub9tLe1gHMzV76e8Tus9uPHvRVEU",
        "y": "x_FEzRu9m36HLN_tue659LNpXW6pCyStikYjKIWI5a0" });
    let rs256 = "\
        cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W\
        2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkS\
        jtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnv\
        Wh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw";
    let es256 =
        "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q";
    for (key, header, signature) in
        [(rsa, "eyJhbGciOiJSUzI1NiJ9", rs256), (ec, "eyJhbGciOiJFUzI1NiJ9", es256)]
    {
        let keys = Jwks::parse(&json!({ "keys": [key] }).to_string()).unwrap().into();
        let joe = JwtVerifier { issuer: "joe".into(), audiences: Vec::new(), keys };
        let verified =
            joe.verify(&format!("{header}.{claims}.{signature}"), 1_300_819_000).unwrap();
        assert_eq!(verified.claims["http://example.com/is_root"], true);
        assert_eq!(verified.subject, None);
    }
}

#[test]
fn clocks_may_differ_by_a_minute() {
    let ann = Signer::p256("one");
    let issuer = issuer(&[&ann]);
    let mut claims = claims();
    claims["nbf"] = json!(NOW);
    let token = token(&ann, &claims);
    assert!(issuer.verify(&token, NOW - LEEWAY_SECS).is_ok());
    assert!(issuer.verify(&token, NOW + 300 + LEEWAY_SECS - 1).is_ok());
    let early = issuer.verify(&token, NOW - LEEWAY_SECS - 1).unwrap_err();
    assert_eq!(early, JwtError::NotYetValid { seconds: 61 });
    let late = issuer.verify(&token, NOW + 300 + LEEWAY_SECS).unwrap_err();
    assert_eq!(late, JwtError::Expired { seconds: 60 });
}

#[test]
fn an_issuer_without_audiences_accepts_any() {
    let ann = Signer::p256("one");
    let mut issuer = issuer(&[&ann]);
    let mut claims = claims();
    claims["aud"] = json!(["theirs", "ours"]);
    assert!(issuer.verify(&token(&ann, &claims), NOW).is_ok());
    issuer.audiences.clear();
    claims["aud"] = json!("theirs");
    assert!(issuer.verify(&token(&ann, &claims), NOW).is_ok());
}

#[test]
fn a_token_without_a_key_id_is_checked_against_every_key() {
    let one = Signer::p256("one");
    let two = Signer::p256("two");
    let issuer = issuer(&[&one, &two]);
    let unnamed = sign(&two, &json!({ "alg": "ES256" }), &claims());
    assert!(issuer.verify(&unnamed, NOW).is_ok());
}

proptest! {
    #[test]
    fn no_text_panics(
        token in ".{0,200}",
        dotted in "[A-Za-z0-9_-]{0,40}\\.[A-Za-z0-9_-]{0,40}\\.[A-Za-z0-9_-]{0,90}"
    ) {
        let issuer = issuer(&[&Signer::p256("one")]);
        prop_assert!(issuer.verify(&token, NOW).is_err());
        prop_assert!(issuer.verify(&dotted, NOW).is_err());
        prop_assert!(Jwks::parse(&token).is_err());
    }

    /// Uses arbitrary JSON values in the header and the claims.
    #[test]
    fn arbitrary_json_does_not_panic(
        alg in ".{0,8}", kid in ".{0,8}", exp in any::<f64>(), nbf in any::<i64>(),
        now in any::<u64>()
    ) {
        let ann = Signer::p256("one");
        let issuer = issuer(&[&ann]);
        let mut claims = claims();
        claims["exp"] = json!(exp);
        claims["nbf"] = json!(nbf);
        let _ = issuer.verify(&token(&ann, &claims), now);
        let odd = sign(&ann, &json!({ "alg": alg, "kid": kid }), &claims);
        prop_assert!(issuer.verify(&odd, now).is_err());
    }

    #[test]
    fn a_changed_token_is_refused(at in any::<prop::sample::Index>(), letter in "[A-Za-z0-9_.-]") {
        let ann = Signer::p256("one");
        let token = token(&ann, &claims());
        let at = at.index(token.len());
        let changed = format!("{}{letter}{}", &token[..at], &token[at + 1..]);
        prop_assume!(changed != token);
        prop_assert!(issuer(&[&ann]).verify(&changed, NOW).is_err());
    }
}
