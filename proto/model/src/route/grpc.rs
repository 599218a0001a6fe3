//! gRPC method matches and status codes.

use super::{GrpcName, Pattern};
use crate::ParseError;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A condition on the gRPC service, the method, or both.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "GrpcMethodDoc", into = "GrpcMethodDoc")]
pub enum GrpcMethodMatch {
    /// Any method of this service.
    Service(GrpcName),
    /// This method of any service.
    Method(GrpcName),
    /// This method of this service.
    Exact(GrpcName, GrpcName),
    /// Regular expressions for the service and the method. `None` matches any.
    Patterns(Option<Pattern>, Option<Pattern>),
}

impl GrpcMethodMatch {
    pub(super) fn regex_count(&self) -> usize {
        // Both are compiled into one expression.
        usize::from(matches!(self, Self::Patterns(..)))
    }
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct GrpcMethodDoc {
    /// How the names are compared.
    #[serde(default)]
    r#type: GrpcMatchType,
    /// The service. Defaults to any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "gRPC service")]
    service: Option<String>,
    /// The method. Defaults to any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "method")]
    method: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
enum GrpcMatchType {
    #[default]
    Exact,
    RegularExpression,
}

impl TryFrom<GrpcMethodDoc> for GrpcMethodMatch {
    type Error = ParseError;

    fn try_from(doc: GrpcMethodDoc) -> Result<Self, ParseError> {
        match (doc.r#type, doc.service, doc.method) {
            (_, None, None) => {
                Err(ParseError::new("gRPC method", "", "set service, method or both"))
            }
            (GrpcMatchType::Exact, Some(service), None) => Ok(Self::Service(service.parse()?)),
            (GrpcMatchType::Exact, None, Some(method)) => Ok(Self::Method(method.parse()?)),
            (GrpcMatchType::Exact, Some(service), Some(method)) => {
                Ok(Self::Exact(service.parse()?, method.parse()?))
            }
            (GrpcMatchType::RegularExpression, service, method) => {
                let pattern = |text: Option<String>| text.map(|text| text.parse()).transpose();
                Ok(Self::Patterns(pattern(service)?, pattern(method)?))
            }
        }
    }
}

impl From<GrpcMethodMatch> for GrpcMethodDoc {
    fn from(method: GrpcMethodMatch) -> Self {
        let exact = |service: Option<GrpcName>, method: Option<GrpcName>| Self {
            r#type: GrpcMatchType::Exact,
            service: service.map(String::from),
            method: method.map(String::from),
        };
        match method {
            GrpcMethodMatch::Service(service) => exact(Some(service), None),
            GrpcMethodMatch::Method(method) => exact(None, Some(method)),
            GrpcMethodMatch::Exact(service, method) => exact(Some(service), Some(method)),
            GrpcMethodMatch::Patterns(service, method) => Self {
                r#type: GrpcMatchType::RegularExpression,
                service: service.map(String::from),
                method: method.map(String::from),
            },
        }
    }
}

/// A gRPC error status, numbered as in gRPC's `statuscodes.md`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs, reason = "the codes are defined by gRPC and self-explanatory")]
pub enum GrpcCode {
    Cancelled = 1,
    Unknown = 2,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    NotFound = 5,
    AlreadyExists = 6,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    FailedPrecondition = 9,
    Aborted = 10,
    OutOfRange = 11,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    DataLoss = 15,
    Unauthenticated = 16,
}

impl GrpcCode {
    /// The value of `grpc-status`.
    pub const fn number(self) -> u8 {
        self as u8
    }
}
