//! Why a request from a sidecar or another gateway was refused.

use crate::node::NodeError;
use causeway_identity::{IdentityError, VerifyError};
use causeway_model::{MaybeKnown, NodeId, ReasonCode};
use causeway_presence::RowError;
use causeway_store::ProposeError;
use causeway_wire::view::Refusal;

/// The message for everything that needs the registry while the local replica is empty.
pub const REGISTRY_NOT_RECEIVED: &str =
    "this gateway has not received the registry yet: try again in a moment";
/// Longer messages are truncated on the wire.
const MAX_MESSAGE_BYTES: usize = 2048;

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct RequestError {
    /// Stable reason code.
    pub reason: ReasonCode,
    /// Message for the operator.
    pub message: String,
}

impl RequestError {
    /// Creates an error with a stable `reason` code.
    pub fn new(reason: ReasonCode, message: impl Into<String>) -> Self {
        Self { reason, message: message.into() }
    }

    /// The replica of gateway `node` is empty.
    pub fn not_ready(node: NodeId) -> Self {
        Self::new(ReasonCode::NotReady, format!("gateway {node}: {REGISTRY_NOT_RECEIVED}"))
    }

    /// The reply to the request with this id, or 0 if it has none.
    pub fn into_refusal(self, request: u32) -> Refusal {
        refusal(request, self.reason, self.message)
    }
}

/// A request only uses the node's keys, so any failure means that this gateway cannot sign.
impl From<NodeError> for RequestError {
    fn from(error: NodeError) -> Self {
        Self::new(ReasonCode::CannotSign, error.to_string())
    }
}

macro_rules! from_errors_with_reason {
    ($($error:ty),*) => {$(
        impl From<$error> for RequestError {
            fn from(error: $error) -> Self {
                Self::new(error.reason(), error.to_string())
            }
        }
    )*};
}

from_errors_with_reason!(
    causeway_catalog::CommandRefusal,
    IdentityError,
    ProposeError,
    RowError,
    VerifyError
);

/// Builds the reply that refuses a request, truncating long messages.
pub fn refusal(
    request: u32,
    reason: impl Into<MaybeKnown<ReasonCode>>,
    message: impl Into<String>,
) -> Refusal {
    let mut message: String = message.into();
    message.truncate(message.floor_char_boundary(MAX_MESSAGE_BYTES));
    let reason = reason.into();
    tracing::debug!(request, reason = reason.as_str(), cause = message, "refused a request");
    Refusal { request, reason, message }
}
