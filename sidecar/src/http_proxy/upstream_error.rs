//! Why an application did not answer a request, and what its caller is told.

use crate::inbound::StreamRefusal;
use causeway_http::{AppError, AppPoolError, Http1ParseError};

/// Why an application did not answer.
pub(super) enum UpstreamRequestError {
    /// It cannot be reached.
    Refused(StreamRefusal),
    /// It reset the request with a code of HTTP/2.
    Reset(u32),
    /// It took the request, perhaps.
    NoResponse {
        /// The stable word.
        reason: &'static str,
        /// For the caller, who need not know more of what is behind this sidecar.
        text: &'static str,
        /// For the operator.
        detail: String,
    },
}

impl UpstreamRequestError {
    fn closed(detail: String) -> Self {
        let text = "the application hung up before it answered";
        Self::NoResponse { reason: "upstream-closed", text, detail }
    }

    /// The application cannot be asked in a way that it understands.
    pub(super) fn protocol(detail: String) -> Self {
        let text = "the application does not speak the version of HTTP that the request needs";
        Self::NoResponse { reason: "upstream-invalid", text, detail }
    }
}

impl From<AppError> for UpstreamRequestError {
    fn from(error: AppError) -> Self {
        let text = match &error {
            AppError::Invalid(Http1ParseError::TooManyHeaders | Http1ParseError::TooLong) => {
                "the header of the application's response has more than 256 fields or 64 KiB"
            }
            AppError::Invalid(_) => "the application's response is not valid HTTP",
            _ => return error.reset().map_or_else(|| Self::closed(error.to_string()), Self::Reset),
        };
        Self::NoResponse { reason: "upstream-invalid", text, detail: error.to_string() }
    }
}

impl From<AppPoolError> for UpstreamRequestError {
    fn from(error: AppPoolError) -> Self {
        match error {
            AppPoolError::OtherProtocol(detail) => Self::protocol(detail),
            AppPoolError::Closed(_) => Self::closed(error.to_string()),
        }
    }
}

impl From<StreamRefusal> for UpstreamRequestError {
    fn from(refused: StreamRefusal) -> Self {
        Self::Refused(refused)
    }
}
