//! Filters that modify requests and responses.

use super::{
    AbsolutePath, EditableHeader, GrpcCode, HeaderMatch, HeaderText, Hostname, Percent,
    RouteDuration, validate::checked,
};
use crate::{BoundedU32, BoundedVec};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// Headers to set, add and remove, applied in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct HeaderModifier {
    /// Headers to set, replacing existing values.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub set: BoundedVec<HeaderEntry, 0, 16>,
    /// Headers to add, keeping existing values.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub add: BoundedVec<HeaderEntry, 0, 16>,
    /// Headers to remove.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub remove: BoundedVec<EditableHeader, 0, 16>,
}

/// A header to set or add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HeaderEntry {
    /// Its name.
    pub name: EditableHeader,
    /// Its value.
    pub value: HeaderText,
}

/// A path rewrite. The query is unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "PathModifierDoc", into = "PathModifierDoc")]
pub enum PathModifier {
    /// Replaces the whole path.
    Full(AbsolutePath),
    /// Replaces the matched prefix. All matches of the rule must be prefix matches.
    PrefixMatch(AbsolutePath),
}

#[derive(Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct PathModifierDoc {
    /// The type, matching the field that is set. Optional.
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<PathModifierType>,
    /// Replaces the whole path. $1 to $9 stand for the groups of a regular expression that the
    /// path has matched.
    #[serde(skip_serializing_if = "Option::is_none")]
    replace_full_path: Option<AbsolutePath>,
    /// Replaces the matched prefix.
    #[serde(skip_serializing_if = "Option::is_none")]
    replace_prefix_match: Option<AbsolutePath>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
enum PathModifierType {
    ReplaceFullPath,
    ReplacePrefixMatch,
}

impl TryFrom<PathModifierDoc> for PathModifier {
    type Error = &'static str;

    fn try_from(doc: PathModifierDoc) -> Result<Self, &'static str> {
        use PathModifierType::{ReplaceFullPath, ReplacePrefixMatch};
        match (doc.r#type, doc.replace_full_path, doc.replace_prefix_match) {
            (None | Some(ReplaceFullPath), Some(path), None) => Ok(Self::Full(path)),
            (None | Some(ReplacePrefixMatch), None, Some(path)) => Ok(Self::PrefixMatch(path)),
            _ => Err(
                "set exactly one of replaceFullPath and replacePrefixMatch; type, if set, must \
                 match it",
            ),
        }
    }
}

impl From<PathModifier> for PathModifierDoc {
    fn from(path: PathModifier) -> Self {
        let (r#type, full, prefix) = match path {
            PathModifier::Full(path) => (PathModifierType::ReplaceFullPath, Some(path), None),
            PathModifier::PrefixMatch(path) => {
                (PathModifierType::ReplacePrefixMatch, None, Some(path))
            }
        };
        Self { r#type: Some(r#type), replace_full_path: full, replace_prefix_match: prefix }
    }
}

/// Rewrites the host or path of a request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct UrlRewrite {
    /// The new host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Hostname>,
    /// The path rewrite.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathModifier>,
}

/// A redirect. Unset fields are taken from the request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestRedirect {
    /// The new scheme.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheme: Option<RedirectScheme>,
    /// The new host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Hostname>,
    /// The path rewrite.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathModifier>,
    /// The new port. If only the scheme is set, its default port is used.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(title = "port")]
    pub port: Option<NonZeroU16>,
    /// The response status.
    pub status_code: RedirectStatus,
}

/// The scheme of a redirect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum RedirectScheme {
    /// `http`, port 80.
    Http,
    /// `https`, port 443.
    Https,
}

/// The status of a redirect (RFC 9110 section 15.4). The default is 302.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "u16", into = "u16")]
#[schemars(extend("enum" = RedirectStatus::CODES))]
pub struct RedirectStatus(u16);

impl RedirectStatus {
    const CODES: [u16; 5] = [301, 302, 303, 307, 308];
}

impl Default for RedirectStatus {
    fn default() -> Self {
        Self(302)
    }
}

impl TryFrom<u16> for RedirectStatus {
    type Error = &'static str;

    fn try_from(code: u16) -> Result<Self, &'static str> {
        if Self::CODES.contains(&code) {
            Ok(Self(code))
        } else {
            Err("expected 301, 302, 303, 307 or 308")
        }
    }
}

impl From<RedirectStatus> for u16 {
    fn from(status: RedirectStatus) -> Self {
        status.0
    }
}

pub(super) fn all() -> Percent {
    Percent::ALL
}

/// Injects faults, to test how callers handle them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", default, deny_unknown_fields)]
#[schemars(!remote)]
pub struct FaultInjection {
    /// Delays requests before forwarding them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<FaultDelay>,
    /// Fails requests with an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort: Option<FaultAbort>,
    /// Restricts faults to requests that match all of these headers.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub headers: BoundedVec<HeaderMatch, 0, 16>,
}

checked!(FaultInjection);

impl FaultInjection {
    fn validation_errors(&self) -> Vec<&'static str> {
        let nothing = self.delay.is_none() && self.abort.is_none();
        nothing.then_some("it has no effect: set delay, abort or both").into_iter().collect()
    }
}

/// A delay for a percentage of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct FaultDelay {
    /// The percentage of requests to delay.
    #[serde(default = "all")]
    pub percent: Percent,
    /// The delay.
    pub duration: RouteDuration,
}

/// An error response for a percentage of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct FaultAbort {
    /// The percentage of requests to fail.
    #[serde(default = "all")]
    pub percent: Percent,
    /// The HTTP status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "HTTP status")]
    pub status_code: Option<BoundedU32<400, 599>>,
    /// The gRPC status, as an alternative to the HTTP status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc_status: Option<GrpcCode>,
}

checked!(FaultAbort);

impl FaultAbort {
    fn validation_errors(&self) -> Vec<&'static str> {
        let one = self.status_code.is_some() != self.grpc_status.is_some();
        (!one).then_some("set exactly one of statusCode and grpcStatus").into_iter().collect()
    }
}
