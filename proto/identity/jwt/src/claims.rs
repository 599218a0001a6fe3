//! Reads registered claims (RFC 7519 section 4.1). One of the wrong kind is an error, never one that is missing: else a text in the
//! place of a time would make a token valid for ever.

use crate::JwtError;
use serde_json::{Map, Value};

type RawClaims = Map<String, Value>;

/// A claim that is text.
pub(crate) fn text<'a>(claims: &'a RawClaims, claim: &'static str) -> Result<Option<&'a str>, JwtError> {
    let read = |value: &'a Value| value.as_str().ok_or(JwtError::Claim { claim, cause: "must be text" });
    claims.get(claim).map(read).transpose()
}

/// A claim that is a time, in whole seconds since 1970 (UTC).
pub(crate) fn time(claims: &RawClaims, claim: &'static str) -> Result<Option<u64>, JwtError> {
    let error = JwtError::Claim { claim, cause: "must be a number of seconds since 1970" };
    claims.get(claim).map(|value| seconds(value).ok_or(error)).transpose()
}

/// Times may have fractions, which are cut off.
fn seconds(value: &Value) -> Option<u64> {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "from 0 to 2^53")]
    let cut = |seconds: f64| (0.0..=EXACT).contains(&seconds).then_some(seconds as u64);
    value.as_u64().or_else(|| value.as_f64().and_then(cut))
}

/// Whom a token is for: one text, or a list of them.
pub(crate) fn audiences(claims: &RawClaims) -> Result<Vec<&str>, JwtError> {
    let error = JwtError::Claim { claim: "aud", cause: "must be text or a list of texts" };
    match claims.get("aud") {
        None => Ok(Vec::new()),
        Some(Value::String(one)) => Ok(vec![one.as_str()]),
        Some(Value::Array(all)) => all.iter().map(Value::as_str).collect::<Option<_>>().ok_or(error),
        Some(_) => Err(error),
    }
}
