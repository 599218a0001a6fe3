//! Join tokens.

use crate::{CommandRefusal, TokenId, TokenKind, TokenUser, TokenVerifier};
use serde::{Deserialize, Serialize};

/// A join token. Unusable tokens are kept for a while, so that using one gives a specific error.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TokenRecord {
    /// Its ID.
    pub id: TokenId,
    /// The verifier for its secret.
    pub verifier: TokenVerifier,
    /// What it grants.
    pub kind: TokenKind,
    /// How many times it may still be used.
    pub uses_left: u32,
    /// Expiry in seconds since the Unix epoch.
    pub expires_at: u64,
    /// True when it was revoked.
    pub revoked: bool,
    /// When it was created, in seconds since the Unix epoch.
    pub created_at: u64,
    /// Who created it.
    pub created_by: String,
}

impl TokenRecord {
    /// Checks that the token is usable at `at` (seconds since the Unix epoch). No clock skew is
    /// tolerated.
    pub fn check(&self, at: u64) -> Result<(), CommandRefusal> {
        let id = self.id;
        if self.revoked {
            return Err(CommandRefusal::TokenRevoked { id });
        }
        if self.uses_left == 0 {
            return Err(CommandRefusal::TokenUsedUp { id });
        }
        self.check_expired(at)
    }

    /// Like [`TokenRecord::check`], and also checks that the token's kind matches `user`.
    pub fn check_for(&self, user: TokenUser, at: u64) -> Result<(), CommandRefusal> {
        self.check(at)?;
        self.check_kind(user)
    }

    /// Checks that `user` may repeat an earlier use at `at` (seconds since the Unix epoch), even if
    /// no uses are left. [`Catalog::used_by`](crate::Catalog::used_by) reports whether there was
    /// one.
    pub fn check_retry(&self, user: TokenUser, at: u64) -> Result<(), CommandRefusal> {
        if self.revoked {
            return Err(CommandRefusal::TokenRevoked { id: self.id });
        }
        self.check_expired(at)?;
        self.check_kind(user)
    }

    fn check_expired(&self, at: u64) -> Result<(), CommandRefusal> {
        if at >= self.expires_at {
            return Err(CommandRefusal::TokenExpired {
                id: self.id,
                expires_at: self.expires_at,
                at,
            });
        }
        Ok(())
    }

    fn check_kind(&self, user: TokenUser) -> Result<(), CommandRefusal> {
        match (&self.kind, user) {
            (TokenKind::Workload { .. }, TokenUser::Workload(_))
            | (TokenKind::Gateway { .. }, TokenUser::Gateway(_)) => Ok(()),
            (kind, user) => Err(CommandRefusal::TokenWrongKind {
                id: self.id,
                kind: kind.to_string(),
                user: user.to_string(),
            }),
        }
    }
}
