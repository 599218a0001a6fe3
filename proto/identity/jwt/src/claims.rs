//! Reads registered claims (RFC 7519 section 4.1). A claim of the wrong type is an error rather
//! than absent; otherwise a string in place of a time could make a token valid forever.

use crate::JwtError;
use serde_json::{Map, Value};

type RawClaims = Map<String, Value>;

/// Reads a string claim.
pub(crate) fn text<'a>(
    claims: &'a RawClaims,
    claim: &'static str,
) -> Result<Option<&'a str>, JwtError> {
    let read = |value: &'a Value| {
        value.as_str().ok_or(JwtError::Claim { claim, cause: "must be a string" })
    };
    claims.get(claim).map(read).transpose()
}

/// Reads a time claim as whole Unix seconds.
pub(crate) fn time(claims: &RawClaims, claim: &'static str) -> Result<Option<u64>, JwtError> {
    let error = JwtError::Claim { claim, cause: "must be a number of seconds since 1970" };
    claims.get(claim).map(|value| seconds(value).ok_or(error)).transpose()
}

/// Truncates fractional seconds.
fn seconds(value: &Value) -> Option<u64> {
    const EXACT: f64 = 9_007_199_254_740_992.0;
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "from 0 to 2^53")]
    let cut = |seconds: f64| (0.0..=EXACT).contains(&seconds).then_some(seconds as u64);
    value.as_u64().or_else(|| value.as_f64().and_then(cut))
}

/// Reads `aud`, which is a string or an array of strings.
pub(crate) fn audiences(claims: &RawClaims) -> Result<Vec<&str>, JwtError> {
    let error = JwtError::Claim { claim: "aud", cause: "must be a string or an array of strings" };
    match claims.get("aud") {
        None => Ok(Vec::new()),
        Some(Value::String(one)) => Ok(vec![one.as_str()]),
        Some(Value::Array(all)) => {
            all.iter().map(Value::as_str).collect::<Option<_>>().ok_or(error)
        }
        Some(_) => Err(error),
    }
}
