//! JSON Web Tokens (RFC 7519) of other issuers, verified offline. Pure.
//!
//! This crate owns the question whether a token was signed by a key of an [`JwtVerifier`], for us,
//! and is valid now. It fetches no keys, remembers no tokens, issues none, and takes the time as an
//! argument. What the claims allow is for others to say.
//!
//! Which algorithm a signature is checked by is said by the key, never by the token, which an
//! attacker writes (RFC 8725 section 3.1).

mod algorithm;
mod claims;
mod compact;
mod error;
mod issuer;
mod jwk;
mod jwks;

pub use error::{JwksError, JwtError};
pub use issuer::{JwtVerifier, LEEWAY_SECS, VerifiedJwt};
pub use jwks::Jwks;

/// The longest token that is looked at, in bytes.
pub const MAX_TOKEN_LEN: usize = 16 * 1024;
