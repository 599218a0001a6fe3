//! Verifies tokens against a trusted issuer.

use crate::compact::CompactJws;
use crate::error::truncate;
use crate::{Jwks, JwtError, claims};
use serde_json::{Map, Value};
use std::sync::Arc;

/// Tolerated clock skew between the issuer and this machine, in seconds. Applies to both `exp` and
/// `nbf`.
pub const LEEWAY_SECS: u64 = 60;

/// Verifies the tokens of one trusted issuer.
#[derive(Clone, Debug)]
pub struct JwtVerifier {
    /// The exact value required in `iss`.
    pub issuer: String,
    /// `aud` must contain one of these. An empty list accepts any audience.
    pub audiences: Vec<String>,
    /// The issuer's signing keys.
    pub keys: Arc<Jwks>,
}

/// A verified token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedJwt {
    /// The subject (`sub`).
    pub subject: Option<String>,
    /// The expiry (`exp`) in Unix seconds. The token is accepted for [`LEEWAY_SECS`] longer.
    pub expires_at: u64,
    /// All claims, including the registered ones.
    pub claims: Map<String, Value>,
}

impl JwtVerifier {
    /// Verifies the issuer, signature, audience and validity of `token` at `now_unix_secs`.
    ///
    /// `exp` is required, and `nbf` is enforced if present. `iss` is checked first, so tokens of
    /// other issuers cost no signature verification.
    ///
    /// # Errors
    /// The first check that fails. After [`JwtError::WrongIssuer`], another issuer may still accept
    /// the token.
    pub fn verify(&self, token: &str, now_unix_secs: u64) -> Result<VerifiedJwt, JwtError> {
        let token = CompactJws::parse(token)?;
        self.check_issuer(&token.claims)?;
        self.keys.verify_signature(&token)?;
        self.check_audience(&token.claims)?;
        let expires_at = check_time(&token.claims, now_unix_secs)?;
        let subject = claims::text(&token.claims, "sub")?.map(str::to_owned);
        Ok(VerifiedJwt { subject, expires_at, claims: token.claims })
    }

    fn check_issuer(&self, claims: &Map<String, Value>) -> Result<(), JwtError> {
        let missing = JwtError::Claim { claim: "iss", cause: "is missing" };
        let found = claims::text(claims, "iss")?.ok_or(missing)?;
        if found != self.issuer {
            return Err(JwtError::WrongIssuer {
                found: truncate(found),
                expected: self.issuer.clone(),
            });
        }
        Ok(())
    }

    fn check_audience(&self, claims: &Map<String, Value>) -> Result<(), JwtError> {
        let found = claims::audiences(claims)?;
        if self.audiences.is_empty()
            || found.iter().any(|one| self.audiences.iter().any(|ours| ours == one))
        {
            return Ok(());
        }
        let Some(first) = found.first() else {
            return Err(JwtError::Claim {
                claim: "aud",
                cause: "is missing, but an audience is required",
            });
        };
        Err(JwtError::WrongAudience { found: truncate(first), expected: self.audiences.clone() })
    }
}

/// Checks `exp` and `nbf`, and returns the expiry.
fn check_time(claims: &Map<String, Value>, now: u64) -> Result<u64, JwtError> {
    let missing = JwtError::Claim { claim: "exp", cause: "is missing: tokens must expire" };
    let expires_at = claims::time(claims, "exp")?.ok_or(missing)?;
    if now >= expires_at.saturating_add(LEEWAY_SECS) {
        return Err(JwtError::Expired { seconds: now - expires_at });
    }
    match claims::time(claims, "nbf")? {
        Some(begin) if begin > now.saturating_add(LEEWAY_SECS) => {
            Err(JwtError::NotYetValid { seconds: begin - now })
        }
        _ => Ok(expires_at),
    }
}
