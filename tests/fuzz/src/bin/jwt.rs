//! Arbitrary key sets, tokens and signed claims: only a signed, current token of the expected
//! issuer and audience is accepted.
#![no_main]

use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use causeway_jwt::{Jwks, JwtVerifier, LEEWAY_SECS};
use data_encoding::BASE64URL_NOPAD as BASE64;
use libfuzzer_sys::fuzz_target;
use serde_json::{Value, json};
use std::sync::{Arc, LazyLock};

const NOW: u64 = 1000;
static KEY: LazyLock<Ed25519KeyPair> =
    LazyLock::new(|| Ed25519KeyPair::from_seed_unchecked(&[7; 32]).unwrap());
static VERIFIER: LazyLock<JwtVerifier> = LazyLock::new(|| {
    let x = BASE64.encode(KEY.public_key().as_ref());
    let keys = json!({ "keys": [{ "kty": "OKP", "crv": "Ed25519", "kid": "k", "x": x }] });
    let keys = Arc::new(Jwks::parse(&keys.to_string()).unwrap());
    JwtVerifier { issuer: "i".into(), audiences: vec!["a".into()], keys }
});

fuzz_target!(|input: &[u8]| {
    let text = String::from_utf8_lossy(input);
    let _ = (Jwks::parse(&text), Jwks::parse_published(input));
    assert!(VERIFIER.verify(&text, NOW).is_err());

    let Some((header, claims)) = text.split_once('\n') else { return };
    let signed = [header, claims].map(|part| BASE64.encode(part.as_bytes())).join(".");
    assert!(VERIFIER.verify(&format!("{signed}."), NOW).is_err());
    let signature = BASE64.encode(KEY.sign(signed.as_bytes()).as_ref());
    if VERIFIER.verify(&format!("{signed}.{signature}"), NOW).is_err() {
        return;
    }
    let claims: Value = serde_json::from_str(claims).unwrap();
    let seconds = |claim| claims.get(claim).map(|time: &Value| time.as_f64().unwrap() as u64);
    assert_eq!(claims["iss"], "i");
    assert!(claims["aud"] == "a" || claims["aud"].as_array().unwrap().contains(&json!("a")));
    assert!(seconds("exp").unwrap() > NOW - LEEWAY_SECS);
    assert!(seconds("nbf").is_none_or(|start| start <= NOW + LEEWAY_SECS));
});
