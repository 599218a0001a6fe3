//! Request extractors that reject bad input with a descriptive [`causeway_api::ApiProblem`].

use crate::authorize::{AdminPrincipal, SHARED_NAME};
use crate::error::ApiError;
use crate::rollback_guard::RollbackGuard;
use axum::Json;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::request::Parts;
use causeway_api::text::simplify_type_names;
use causeway_api::{KUBERNETES_AUTHOR_SUFFIX, KUBERNETES_HEADER};
use causeway_documents::JsonSize;
use causeway_model::{SpiffeId, TrustDomain};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::value::RawValue;
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;

/// Limit for one string in a body. Error messages quote strings, at up to six times their size.
const MAX_STRING_BYTES: usize = 1024 * 1024;

/// The body, parsed as JSON regardless of its content type.
pub(crate) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes = Bytes::from_request(request, state).await;
        parse_json(&bytes.map_err(|error| ApiError::invalid("body", error.body_text()))?).map(Self)
    }
}

/// Parses a body, and names the field in errors.
pub(crate) fn parse_json<T: DeserializeOwned>(body: &[u8]) -> Result<T, ApiError> {
    match Json::<T>::from_bytes(body) {
        Ok(Json(body)) => Ok(body),
        Err(rejection) => Err(ApiError::invalid("body", cause(&rejection.body_text()))),
    }
}

/// Measures a body that may be large, before anything is decoded.
pub(crate) fn measure_body(body: &[u8]) -> Result<JsonSize, ApiError> {
    let size = JsonSize::of(body);
    if size.longest_string > MAX_STRING_BYTES {
        return Err(ApiError::too_large(format!(
            "the body has a string of {} bytes: use at most {MAX_STRING_BYTES}",
            size.longest_string
        )));
    }
    Ok(size)
}

/// Parses `field` into a type that leaves its large parts as [`RawValue`]s.
pub(crate) fn parse_outline<'a, T: Deserialize<'a>>(
    field: &str,
    json: &'a [u8],
) -> Result<T, ApiError> {
    serde_json::from_slice(json)
        .map_err(|error| ApiError::invalid(field, simplify_type_names(&error.to_string())))
}

/// The number of items or fields of `json`.
pub(crate) fn count_entries(json: &RawValue) -> usize {
    JsonSize::of(json.get().as_bytes()).entries
}

/// The parsed query string.
pub(crate) struct QueryParams<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequestParts<S> for QueryParams<T> {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        match Query::<T>::try_from_uri(&parts.uri) {
            Ok(Query(query)) => Ok(Self(query)),
            Err(rejection) => Err(ApiError::invalid("query", cause(&rejection.body_text()))),
        }
    }
}

/// The path parameter.
pub(crate) struct PathParam(pub(super) String);

impl<S: Send + Sync> FromRequestParts<S> for PathParam {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, ApiError> {
        match Path::<String>::from_request_parts(parts, state).await {
            Ok(Path(segment)) => Ok(Self(segment)),
            Err(rejection) => Err(ApiError::invalid("path", rejection.body_text())),
        }
    }
}

/// The client's name and address, for the audit log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AuditActor {
    pub(super) name: String,
    /// Which changes the client wants to be told about first.
    pub(super) rollback: RollbackGuard,
}

impl AuditActor {
    pub(crate) fn named(name: &str) -> Self {
        Self { name: name.to_owned(), rollback: RollbackGuard::default() }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for AuditActor {
    type Rejection = !;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, !> {
        let name =
            parts.extensions.get::<AdminPrincipal>().map_or(SHARED_NAME, |operator| &operator.name);
        let from = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        let mut name = from.map_or_else(
            || name.to_owned(),
            |from| format!("{name} at {}", from.0.ip().to_canonical()),
        );
        if parts.headers.contains_key(KUBERNETES_HEADER) {
            name.push_str(KUBERNETES_AUTHOR_SUFFIX);
        }
        Ok(Self { name, rollback: parts.extensions.get().copied().unwrap_or_default() })
    }
}

/// Strips axum's prefix, which only describes its own types.
fn cause(text: &str) -> String {
    simplify_type_names(text.split_once(": ").map_or(text, |(_, cause)| cause))
}

/// Parses the value of `field`.
pub(crate) fn parse_field<T: FromStr<Err: Display>>(
    field: &str,
    text: &str,
) -> Result<T, ApiError> {
    text.parse().map_err(|error| ApiError::invalid(field, error))
}

/// Parses the value of `field`, if present.
pub(crate) fn parse_optional_field<T: FromStr<Err: Display>>(
    field: &str,
    text: Option<&str>,
) -> Result<Option<T>, ApiError> {
    text.map(|text| parse_field(field, text)).transpose()
}

/// Validates a duration in seconds, using `default` if it is absent.
pub(crate) fn seconds(
    field: &str,
    given: Option<u64>,
    default: u64,
    max: u64,
) -> Result<u64, ApiError> {
    match given.unwrap_or(default) {
        seconds if (1..=max).contains(&seconds) => Ok(seconds),
        seconds => Err(ApiError::invalid(
            field,
            format!("{seconds} s is out of range: expected 1 to {max} seconds"),
        )),
    }
}

/// Validates a count from 1 to `max`, using `default` if it is absent.
pub(crate) fn in_range<N>(field: &str, given: Option<N>, default: N, max: N) -> Result<N, ApiError>
where
    N: Copy + Display + PartialOrd + From<u8>,
{
    match given.unwrap_or(default) {
        n if (N::from(1)..=max).contains(&n) => Ok(n),
        n => Err(ApiError::invalid(field, format!("{n} is out of range: expected 1 to {max}"))),
    }
}

/// Parses a SPIFFE ID or `NAMESPACE/ACCOUNT`.
pub(crate) fn parse_identity(domain: &TrustDomain, identity: &str) -> Result<SpiffeId, ApiError> {
    match identity.split_once('/') {
        Some((namespace, account)) if !identity.contains(':') => Ok(SpiffeId::workload(
            domain,
            &parse_field("namespace", namespace)?,
            &causeway_model::account::parse(account)
                .map_err(|error| ApiError::invalid("account", error.to_string()))?,
        )),
        _ if identity.contains(':') => {
            parse_field("identity", identity).map(SpiffeId::with_account_label)
        }
        _ => {
            let rule = format!(
                "{identity:?} is not a valid identity: use NAMESPACE/ACCOUNT, for example \
                 shop/payments, or a full SPIFFE ID, for example \
                 spiffe://{domain}/ns/shop/sa/payments"
            );
            Err(ApiError::invalid("identity", rule))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_identity_may_use_the_short_form() {
        let domain: TrustDomain = "iad.mesh".parse().unwrap();
        let id = "spiffe://iad.mesh/ns/shop/sa/payments";
        assert_eq!(parse_identity(&domain, "shop/payments").unwrap().to_string(), id);
        assert_eq!(parse_identity(&domain, id).unwrap().to_string(), id);
        for bad in ["payments", "", "Shop/payments", "shop/", "spiffe://iad.mesh:1/x"] {
            assert!(parse_identity(&domain, bad).is_err(), "{bad}");
        }
        let reported = parse_identity(&domain, "payments").unwrap_err().problem.message;
        assert!(reported.contains("use NAMESPACE/ACCOUNT") && reported.contains(id), "{reported}");
    }
}
