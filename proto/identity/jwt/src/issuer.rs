//! Who may issue tokens, and what is made of one.

use crate::compact::CompactJws;
use crate::error::truncate;
use crate::{Jwks, JwtError, claims};
use serde_json::{Map, Value};
use std::sync::Arc;

/// How far the clocks of an issuer and this machine may be apart, in seconds: a token is valid for that much longer, and earlier.
pub const LEEWAY_SECS: u64 = 60;

/// Somebody whose tokens are believed.
#[derive(Clone, Debug)]
pub struct JwtVerifier {
    /// Its name, as tokens have it in `iss`, to the letter.
    pub issuer: String,
    /// Whom a token has to be for: `aud` has one of them. If there are none here, it may be for anybody.
    pub audiences: Vec<String>,
    /// The keys that it signs with.
    pub keys: Arc<Jwks>,
}

/// A token that is valid.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifiedJwt {
    /// Whom it is about (`sub`).
    pub subject: Option<String>,
    /// When it expires (`exp`), in seconds since 1970 (UTC); it is believed for [`LEEWAY_SECS`] longer.
    pub expires_at: u64,
    /// All that it says, the registered claims among it.
    pub claims: Map<String, Value>,
}

impl JwtVerifier {
    /// What `token` says, if it is this issuer's, meant for us and valid `now_unix_secs` seconds
    /// after 1970 (UTC).
    ///
    /// It must have `exp`; `nbf` is kept to if it is there. `iss` is looked at first, so a token of
    /// another issuer costs no check of its signature.
    ///
    /// # Errors
    /// The first thing that is wrong with it: [`JwtError::WrongIssuer`] says that another issuer
    /// may know it.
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
            return Err(JwtError::WrongIssuer { found: truncate(found), expected: self.issuer.clone() });
        }
        Ok(())
    }

    fn check_audience(&self, claims: &Map<String, Value>) -> Result<(), JwtError> {
        let found = claims::audiences(claims)?;
        if self.audiences.is_empty() || found.iter().any(|one| self.audiences.iter().any(|ours| ours == one))
        {
            return Ok(());
        }
        let Some(first) = found.first() else {
            return Err(JwtError::Claim {
                claim: "aud",
                cause: "is missing, and only tokens for us are believed",
            });
        };
        Err(JwtError::WrongAudience { found: truncate(first), expected: self.audiences.clone() })
    }
}

/// When the token expires, if it is valid now.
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
