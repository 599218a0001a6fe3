//! Request extractors that reject bad input with a descriptive [`causeway_api::ApiProblem`].

use super::authorize::AdminPrincipal;
use super::credentials::SHARED_NAME;
use super::error::ApiError;
use axum::Json;
use axum::body::Bytes;
use axum::extract::{ConnectInfo, FromRequest, FromRequestParts, Path, Query, Request};
use axum::http::StatusCode;
use axum::http::request::Parts;
use serde::de::DeserializeOwned;
use std::convert::Infallible;
use std::fmt::Display;
use std::net::SocketAddr;
use std::str::FromStr;

/// The body, parsed as JSON regardless of its content type.
pub(super) struct JsonBody<T>(pub(super) T);

impl<T: DeserializeOwned, S: Send + Sync> FromRequest<S> for JsonBody<T> {
    type Rejection = ApiError;

    async fn from_request(request: Request, state: &S) -> Result<Self, ApiError> {
        let bytes =
            Bytes::from_request(request, state).await.map_err(|rejection| {
                match rejection.status() {
                    StatusCode::PAYLOAD_TOO_LARGE => {
                        let message = format!(
                            "the body exceeds the limit of {} bytes",
                            super::MAX_BODY_BYTES
                        );
                        ApiError::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", message)
                    }
                    _ => ApiError::invalid("body", rejection.body_text()),
                }
            })?;
        match Json::<T>::from_bytes(&bytes) {
            Ok(Json(body)) => Ok(Self(body)),
            Err(rejection) => Err(ApiError::invalid("body", cause(&rejection.body_text()))),
        }
    }
}

/// The parsed query string.
pub(super) struct QueryParams<T>(pub(super) T);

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
pub(super) struct PathParam(pub(super) String);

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
pub(super) struct AuditActor(pub(super) String);

impl<S: Send + Sync> FromRequestParts<S> for AuditActor {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        let name =
            parts.extensions.get::<AdminPrincipal>().map_or(SHARED_NAME, |operator| &operator.name);
        let from = parts.extensions.get::<ConnectInfo<SocketAddr>>();
        Ok(Self(from.map_or_else(
            || name.to_owned(),
            |from| format!("{name} at {}", from.0.ip().to_canonical()),
        )))
    }
}

/// Strips axum's prefix, which only describes its own types.
fn cause(text: &str) -> String {
    simplify_type_names(text.split_once(": ").map_or(text, |(_, cause)| cause))
}

/// Replaces Rust type names in a serde error with plain words.
pub(super) fn simplify_type_names(error: &str) -> String {
    const WORDS: [(&[&str], &str); 5] = [
        (
            &["u8", "u16", "u32", "u64", "usize", "i8", "i16", "i32", "i64", "isize"],
            "a whole number",
        ),
        (&["f32", "f64"], "a number"),
        (&["a sequence"], "a list"),
        (&["a map"], "a mapping"),
        (&["a string", "a borrowed string"], "text"),
    ];
    let Some((before, expected)) = error.rsplit_once("expected ") else { return error.to_owned() };
    // The message may end with a position.
    let (of_type, rest) = expected
        .split_once(" at line")
        .map_or((expected, ""), |(of_type, _)| (of_type, &expected[of_type.len()..]));
    let is_struct = of_type.starts_with("struct ");
    let word = WORDS.iter().find(|(names, _)| names.contains(&of_type)).map(|(_, word)| *word);
    match word.or(is_struct.then_some("a mapping")) {
        Some(word) => format!("{before}expected {word}{rest}"),
        None => error.to_owned(),
    }
}

/// Parses the value of `field`.
pub(super) fn parse_field<T: FromStr<Err: Display>>(
    field: &str,
    text: &str,
) -> Result<T, ApiError> {
    text.parse().map_err(|error| ApiError::invalid(field, error))
}

/// Parses the value of `field`, if present.
pub(super) fn parse_optional_field<T: FromStr<Err: Display>>(
    field: &str,
    text: Option<&str>,
) -> Result<Option<T>, ApiError> {
    text.map(|text| parse_field(field, text)).transpose()
}

/// Validates a duration in seconds, using `default` if it is absent.
pub(super) fn seconds(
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_have_no_names_of_types() {
        for (error, told) in [
            (
                "invalid type: string \"x\", expected u32",
                "invalid type: string \"x\", expected a whole number",
            ),
            (
                "invalid value: integer `-1`, expected u16 at line 1 column 4",
                "invalid value: integer `-1`, expected a whole number at line 1 column 4",
            ),
            ("invalid type: map, expected struct Fields", "invalid type: map, expected a mapping"),
            ("write a duration, for example 15s", "write a duration, for example 15s"),
            ("invalid type: null, expected a boolean", "invalid type: null, expected a boolean"),
        ] {
            assert_eq!(simplify_type_names(error), told);
        }
    }
}
