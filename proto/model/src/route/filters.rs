//! What is done to requests and answers on their way.

use super::{
    AbsolutePath, BackendRef, BoundedU32, BoundedVec, EditableHeader, GrpcCode, HeaderMatch, HeaderText,
    Hostname, Percent, RouteDuration, validate::checked,
};
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// Headers that are set, added and removed, in this order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HeaderModifier {
    /// In place of what was there.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub set: BoundedVec<HeaderEntry, 0, 16>,
    /// Beside what was there.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub add: BoundedVec<HeaderEntry, 0, 16>,
    /// What is taken away.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub remove: BoundedVec<EditableHeader, 0, 16>,
}

/// A header to set or add.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HeaderEntry {
    /// Its name.
    pub name: EditableHeader,
    /// Its value.
    pub value: HeaderText,
}

/// What becomes of the path. A query stays as it is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "PathModifierDoc", into = "PathModifierDoc")]
pub enum PathModifier {
    /// It is replaced.
    Full(AbsolutePath),
    /// The part that matched is replaced: all matches of the rule are prefixes.
    PrefixMatch(AbsolutePath),
}

#[derive(Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct PathModifierDoc {
    #[serde(skip_serializing_if = "Option::is_none")]
    r#type: Option<PathModifierType>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replace_full_path: Option<AbsolutePath>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replace_prefix_match: Option<AbsolutePath>,
}

#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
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
                "give replaceFullPath or replacePrefixMatch, one of them, and the type of that name or none",
            ),
        }
    }
}

impl From<PathModifier> for PathModifierDoc {
    fn from(path: PathModifier) -> Self {
        let (r#type, full, prefix) = match path {
            PathModifier::Full(path) => (PathModifierType::ReplaceFullPath, Some(path), None),
            PathModifier::PrefixMatch(path) => (PathModifierType::ReplacePrefixMatch, None, Some(path)),
        };
        Self { r#type: Some(r#type), replace_full_path: full, replace_prefix_match: prefix }
    }
}

/// Another host or path for the server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct UrlRewrite {
    /// In place of the host that the client named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Hostname>,
    /// What becomes of the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathModifier>,
}

/// An answer that sends the client elsewhere. What is left out stays as the client asked for it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestRedirect {
    /// Its scheme.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scheme: Option<RedirectScheme>,
    /// Its host.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hostname: Option<Hostname>,
    /// What becomes of the path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathModifier>,
    /// Its port; the one of the scheme, if that is given and this is not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port: Option<NonZeroU16>,
    /// 301, 302, 303, 307 or 308.
    pub status_code: RedirectStatus,
}

/// A scheme that a redirect can name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RedirectScheme {
    /// `http`, port 80.
    Http,
    /// `https`, port 443.
    Https,
}

/// The status of a redirect (RFC 9110 section 15.4); 302 unless another is said.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "u16", into = "u16")]
pub struct RedirectStatus(u16);

impl Default for RedirectStatus {
    fn default() -> Self {
        Self(302)
    }
}

impl TryFrom<u16> for RedirectStatus {
    type Error = &'static str;

    fn try_from(code: u16) -> Result<Self, &'static str> {
        if matches!(code, 301..=303 | 307 | 308) {
            Ok(Self(code))
        } else {
            Err("give 301, 302, 303, 307 or 308")
        }
    }
}

impl From<RedirectStatus> for u16 {
    fn from(status: RedirectStatus) -> Self {
        status.0
    }
}

/// A copy of requests, whose answers nobody sees.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "camelCase")]
pub struct RequestMirror {
    /// Where the copies go. Its weight means nothing.
    pub backend_ref: BackendRef,
    /// The share of requests that are copied.
    #[serde(default = "all")]
    pub percent: Percent,
}

fn all() -> Percent {
    Percent::ALL
}

/// Trouble made on purpose, to see what callers make of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", default, deny_unknown_fields)]
pub struct FaultInjection {
    /// Requests that wait before they go on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub delay: Option<FaultDelay>,
    /// Requests that are answered with an error.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub abort: Option<FaultAbort>,
    /// Only requests with all of these headers are troubled.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub headers: BoundedVec<HeaderMatch, 0, 16>,
}

checked!(FaultInjection);

impl FaultInjection {
    fn validation_errors(&self) -> Vec<&'static str> {
        let nothing = self.delay.is_none() && self.abort.is_none();
        nothing.then_some("it does nothing: give a delay, an abort, or both").into_iter().collect()
    }
}

/// A delay for a share of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FaultDelay {
    /// The share.
    #[serde(default = "all")]
    pub percent: Percent,
    /// How long.
    pub duration: RouteDuration,
}

/// An error for a share of requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self", deny_unknown_fields, rename_all = "camelCase")]
pub struct FaultAbort {
    /// The share.
    #[serde(default = "all")]
    pub percent: Percent,
    /// The HTTP status that it has.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub status_code: Option<BoundedU32<400, 599>>,
    /// Or the gRPC status.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc_status: Option<GrpcCode>,
}

checked!(FaultAbort);

impl FaultAbort {
    fn validation_errors(&self) -> Vec<&'static str> {
        let one = self.status_code.is_some() != self.grpc_status.is_some();
        (!one).then_some("give statusCode or grpcStatus, one of them").into_iter().collect()
    }
}
