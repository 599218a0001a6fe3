//! Why a request gets no complete response from the application.

use crate::inbound::end_user::RejectedToken;
use crate::inbound::refusal::StreamRefusal;
use crate::local_response::LocalResponse;
use causeway_http::{AppError, AppPoolError, Http1ParseError};
use causeway_model::ReasonCode;

/// What the caller must be told instead.
pub(in crate::inbound) enum RequestFailure {
    /// It is not allowed, or the application is unreachable. It may be sent elsewhere.
    Refused(StreamRefusal),
    /// A policy change has denied it after the application received it.
    Revoked(StreamRefusal),
    /// The sidecar responds. `detail` is for the operator.
    Local { response: Box<LocalResponse>, detail: String },
    /// The application reset it with an HTTP/2 error code.
    Reset(u32),
    /// It met a connection that the application was closing, and cannot be resent. The client sees
    /// that close, as it would without the mesh.
    ConnectionClosing(AppError),
}

impl RequestFailure {
    /// `text` goes to the client and must not reveal internal details.
    pub(in crate::inbound) fn local(
        reason: ReasonCode,
        text: &str,
        detail: &impl ToString,
    ) -> Self {
        Self::Local {
            response: LocalResponse::new(reason, &text).into(),
            detail: detail.to_string(),
        }
    }

    fn closed(detail: &impl ToString) -> Self {
        Self::Local { response: closed_response().into(), detail: detail.to_string() }
    }
}

/// The response if the application has closed the connection.
pub(in crate::inbound) fn closed_response() -> LocalResponse {
    let text = "the application closed the connection before responding";
    LocalResponse::new(ReasonCode::UpstreamClosed, &text)
}

impl From<AppError> for RequestFailure {
    fn from(error: AppError) -> Self {
        let text = match &error {
            AppError::Invalid(Http1ParseError::TooManyHeaders | Http1ParseError::TooLong) => {
                "the application's response head exceeds 256 headers or 64 KiB"
            }
            AppError::Invalid(_) => "the application's response is not valid HTTP",
            _ => return error.reset().map_or_else(|| Self::closed(&error), Self::Reset),
        };
        Self::local(ReasonCode::UpstreamInvalid, text, &error)
    }
}

impl From<AppPoolError> for RequestFailure {
    fn from(error: AppPoolError) -> Self {
        let text = "the application does not support the HTTP version that the request requires";
        match error {
            AppPoolError::OtherProtocol(_) => {
                Self::local(ReasonCode::UpstreamInvalid, text, &error)
            }
            AppPoolError::Closed(_) => Self::closed(&error),
        }
    }
}

impl From<StreamRefusal> for RequestFailure {
    fn from(refused: StreamRefusal) -> Self {
        Self::Refused(refused)
    }
}

impl From<LocalResponse> for RequestFailure {
    fn from(response: LocalResponse) -> Self {
        Self::Local { detail: response.refusal.text.clone(), response: response.into() }
    }
}

impl From<RejectedToken> for RequestFailure {
    fn from(why: RejectedToken) -> Self {
        let (reason, text) = why.client_error();
        Self::local(reason, &text, &why.detail)
    }
}
