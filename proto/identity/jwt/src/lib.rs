//! Offline verification of JSON Web Tokens (RFC 7519) from external issuers. No I/O.
//!
//! A [`JwtVerifier`] checks a token's issuer, signature, audience and validity period. This crate
//! does not fetch keys, cache or issue tokens, or authorize claims, and it takes the time as an
//! argument.
//!
//! The key determines the signature algorithm, never the attacker-controlled token (RFC 8725
//! section 3.1).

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

/// Maximum size of a token, in bytes.
pub const MAX_TOKEN_LEN: usize = 16 * 1024;
