//! Error responses: an HTTP status and an [`ApiProblem`].
//!
//! The `reason` codes come from the component that refused the request. This file maps them to HTTP
//! statuses.

use crate::name_check::NameKind;
use axum::Json;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use causeway_api::ApiProblem;
use causeway_catalog::CommandRefusal;
use causeway_documents::ResourceError;
use causeway_gateway_links::LinkError;
use causeway_model::{MaybeKnown, ReasonCode};
use causeway_store::ProposeError;
use causeway_wire::join_token::TokenError;
use std::fmt::Display;

/// An error response of the admin API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ApiError {
    pub(crate) status: StatusCode,
    pub(crate) problem: ApiProblem,
    /// The unknown name that caused the error, if any.
    unknown_name: Option<(NameKind, String)>,
}

/// Response extension for an unknown-name error, so that middleware can add the closest match.
#[derive(Clone, Debug)]
pub(crate) struct UnknownNameError {
    pub(super) error: ApiError,
    pub(super) kind: NameKind,
    pub(super) name: String,
}

impl ApiError {
    pub(crate) fn new(
        status: StatusCode,
        reason: impl Into<MaybeKnown<ReasonCode>>,
        message: impl Into<String>,
    ) -> Self {
        let problem = ApiProblem { reason: reason.into(), message: message.into() };
        Self { status, problem, unknown_name: None }
    }

    /// A 400 response for an invalid request field.
    pub(super) fn invalid(field: &str, cause: impl Display) -> Self {
        Self::new(StatusCode::BAD_REQUEST, ReasonCode::InvalidRequest, format!("{field}: {cause}"))
    }

    /// A 413 response.
    pub(crate) fn too_large(message: String) -> Self {
        Self::new(StatusCode::PAYLOAD_TOO_LARGE, ReasonCode::TooLarge, message)
    }

    /// Marks the error as caused by the unknown name `name`.
    pub(super) fn with_unknown_name(self, kind: NameKind, name: &str) -> Self {
        Self { unknown_name: Some((kind, name.to_owned())), ..self }
    }

    /// An error whose status is derived from `reason`.
    pub(super) fn from_reason(reason: ReasonCode, message: impl Display) -> Self {
        Self::new(status_for_reason(reason), reason, message.to_string())
    }
}

/// Maps a reason code to a status. Unlisted codes are conflicts with the registry's state.
fn status_for_reason(reason: ReasonCode) -> StatusCode {
    match reason {
        ReasonCode::NotRevoked
        | ReasonCode::ChangeUnknown
        | ReasonCode::WatchUnknown
        | ReasonCode::NotExported
        | ReasonCode::MemberUnknown
        | ReasonCode::GatewayUnknown
        | ReasonCode::RootUnknown
        | ReasonCode::TokenUnknown
        | ReasonCode::ServiceUnknown
        | ReasonCode::InviteUnknown
        | ReasonCode::LinkUnknown
        | ReasonCode::EpochUnknown
        | ReasonCode::AccessPolicyUnknown
        | ReasonCode::RouteUnknown
        | ReasonCode::AttestorUnknown
        | ReasonCode::FederationUnknown
        | ReasonCode::EgressPolicyUnknown => StatusCode::NOT_FOUND,
        ReasonCode::InvalidValue
        | ReasonCode::IdentityForeign
        | ReasonCode::IdentityNotAWorkload
        | ReasonCode::ExportToSelf
        | ReasonCode::TooLarge
        | ReasonCode::TokenKind
        | ReasonCode::TokenDamaged
        | ReasonCode::TokenContent => StatusCode::BAD_REQUEST,
        ReasonCode::NoQuorum | ReasonCode::NotInitialised | ReasonCode::NotReady => {
            StatusCode::SERVICE_UNAVAILABLE
        }
        ReasonCode::LinkUnreachable | ReasonCode::LinkIntroduction | ReasonCode::LinkHalfMade => {
            StatusCode::BAD_GATEWAY
        }
        ReasonCode::Timeout | ReasonCode::LinkUnconfirmed => StatusCode::GATEWAY_TIMEOUT,
        ReasonCode::RegistryFailed | ReasonCode::Internal | ReasonCode::CryptoFailed => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
        _ => StatusCode::CONFLICT,
    }
}

impl From<CommandRefusal> for ApiError {
    fn from(refusal: CommandRefusal) -> Self {
        let unknown = unknown_name(&refusal);
        Self { unknown_name: unknown, ..Self::from_reason(refusal.reason(), refusal) }
    }
}

impl From<ProposeError> for ApiError {
    fn from(error: ProposeError) -> Self {
        match error {
            ProposeError::Refused(refusal) => refusal.into(),
            error => Self::from_reason(error.reason(), error),
        }
    }
}

/// Returns the unknown name that caused `refusal`, if any.
fn unknown_name(refusal: &CommandRefusal) -> Option<(NameKind, String)> {
    match refusal {
        CommandRefusal::ServiceUnknown { service } => {
            Some((NameKind::Service, service.to_string()))
        }
        CommandRefusal::NotExported { service } => Some((NameKind::Export, service.to_string())),
        CommandRefusal::LinkUnknown { cluster } => Some((NameKind::Cluster, cluster.to_string())),
        CommandRefusal::AccessPolicyUnknown { name } => {
            Some((NameKind::AccessPolicy, name.to_string()))
        }
        CommandRefusal::RouteUnknown { name } => Some((NameKind::Route, name.to_string())),
        CommandRefusal::AttestorUnknown { name } => Some((NameKind::Attestor, name.to_string())),
        CommandRefusal::NotRevoked { subject } => Some((NameKind::Revoked, subject.to_string())),
        _ => None,
    }
}

impl From<LinkError> for ApiError {
    fn from(error: LinkError) -> Self {
        Self::from_reason(error.reason(), error)
    }
}

impl From<ResourceError> for ApiError {
    fn from(error: ResourceError) -> Self {
        match error {
            ResourceError::InvalidName { field, cause } => Self::invalid(field, cause),
            ResourceError::NotFound(refusal) => refusal.into(),
            ResourceError::Internal(message) => Self::from_reason(ReasonCode::Internal, message),
        }
    }
}

impl From<TokenError> for ApiError {
    fn from(error: TokenError) -> Self {
        Self::from_reason(error.reason(), error)
    }
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        // other messages may quote the request
        let cause = self.status.is_server_error().then_some(self.problem.message.as_str());
        tracing::debug!(reason = self.problem.reason.as_str(), cause, "the request failed");
        let mut response = (self.status, Json(&self.problem)).into_response();
        if let Some((kind, name)) = self.unknown_name.clone() {
            response.extensions_mut().insert(UnknownNameError {
                error: Self { unknown_name: None, ..self },
                kind,
                name,
            });
        }
        response
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_catalog_refusal_maps_to_4xx_or_503() {
        for reason in CommandRefusal::REASONS {
            let status = status_for_reason(*reason);
            let expected = match reason.as_str() {
                "not-initialised" => 503,
                "invalid-value"
                | "identity-foreign"
                | "identity-not-a-workload"
                | "export-to-self" => 400,
                "not-exported" | "not-revoked" => 404,
                reason if reason.ends_with("-unknown") => 404,
                _ => 409,
            };
            assert_eq!(status.as_u16(), expected, "{reason}");
        }
    }

    #[test]
    fn registry_errors_keep_their_reason() {
        let error = ApiError::from(ProposeError::NoLeader { answering: 1, voters: 3 });
        assert_eq!((error.status.as_u16(), error.problem.reason.as_str()), (503, "no-quorum"));
        assert!(
            error.problem.message.contains("1 of 3 voters respond"),
            "{}",
            error.problem.message
        );
        let timeout = ApiError::from(ProposeError::Timeout { cause: "it took too long".into() });
        assert_eq!((timeout.status.as_u16(), timeout.problem.reason.as_str()), (504, "timeout"));
        let refused =
            ProposeError::Refused(CommandRefusal::LinkUnknown { cluster: "phx".parse().unwrap() });
        assert_eq!(ApiError::from(refused).status, StatusCode::NOT_FOUND);
    }

    #[test]
    fn a_failed_cryptographic_operation_is_a_server_error() {
        assert_eq!(status_for_reason(ReasonCode::CryptoFailed), StatusCode::INTERNAL_SERVER_ERROR);
    }

    #[test]
    fn link_errors_map_to_http_statuses() {
        let cluster: causeway_model::ClusterName = "phx".parse().unwrap();
        let status = |error: LinkError| ApiError::from(error).status.as_u16();
        assert_eq!(status(LinkError::NotReady), 503);
        assert_eq!(status(LinkError::NoAddress), 409);
        assert_eq!(status(LinkError::Unreachable { cluster, tried: "nothing".into() }), 502);
    }
}
