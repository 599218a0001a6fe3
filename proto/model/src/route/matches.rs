//! Request matches of route rules.

use super::{AbsolutePath, GrpcMethodMatch, HeaderKey, HttpMethod, Pattern, QueryKey};
use crate::{BoundedVec, ParseError};
use schemars::JsonSchema;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Error, MapAccess, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;

/// Conditions that must all match. An empty match matches every request.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct RouteMatch {
    /// The path.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<PathMatch>,
    /// The HTTP or gRPC method.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub method: Option<MethodMatch>,
    /// Header conditions; all must match.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub headers: BoundedVec<HeaderMatch, 0, 16>,
    /// Query parameter conditions; all must match.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub query_params: BoundedVec<QueryMatch, 0, 16>,
}

impl RouteMatch {
    /// Whether every request matches.
    pub fn is_any(&self) -> bool {
        *self == Self::default() || self.is_root()
    }

    fn is_root(&self) -> bool {
        let root = matches!(&self.path, Some(PathMatch::Prefix(path)) if path.as_str() == "/");
        root && self.method.is_none() && self.headers.is_empty() && self.query_params.is_empty()
    }

    /// The number of regular expressions in this match.
    pub fn regex_count(&self) -> usize {
        let path = usize::from(matches!(self.path, Some(PathMatch::Pattern(_))));
        let method = match &self.method {
            Some(MethodMatch::Grpc(method)) => method.regex_count(),
            _ => 0,
        };
        let headers = self
            .headers
            .iter()
            .filter(|header| matches!(header.test, ValueMatch::Pattern(_)))
            .count();
        path + method
            + headers
            + self
                .query_params
                .iter()
                .filter(|query| matches!(query.test, ValueMatch::Pattern(_)))
                .count()
    }
}

/// A condition on the normalized path.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "PathMatchDoc", into = "PathMatchDoc")]
pub enum PathMatch {
    /// The exact path.
    Exact(AbsolutePath),
    /// A prefix of whole segments: `/a` and `/a/` match `/a`, `/a/` and `/a/b`, but not `/ab`.
    Prefix(AbsolutePath),
    /// A regular expression that must match the whole path.
    Pattern(Pattern),
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct PathMatchDoc {
    /// How the path is compared. A prefix matches whole segments.
    #[serde(default)]
    r#type: PathMatchType,
    /// The path, prefix or regular expression.
    #[serde(default = "root")]
    #[schemars(title = "path")]
    value: String,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
enum PathMatchType {
    Exact,
    #[default]
    PathPrefix,
    RegularExpression,
}

fn root() -> String {
    "/".to_owned()
}

impl TryFrom<PathMatchDoc> for PathMatch {
    type Error = ParseError;

    fn try_from(doc: PathMatchDoc) -> Result<Self, ParseError> {
        Ok(match doc.r#type {
            PathMatchType::Exact => Self::Exact(doc.value.parse()?),
            PathMatchType::PathPrefix => Self::Prefix(doc.value.parse()?),
            PathMatchType::RegularExpression => Self::Pattern(doc.value.parse()?),
        })
    }
}

impl From<PathMatch> for PathMatchDoc {
    fn from(path: PathMatch) -> Self {
        let (r#type, value) = match path {
            PathMatch::Exact(path) => (PathMatchType::Exact, path.into()),
            PathMatch::Prefix(path) => (PathMatchType::PathPrefix, path.into()),
            PathMatch::Pattern(pattern) => (PathMatchType::RegularExpression, pattern.into()),
        };
        Self { r#type, value }
    }
}

/// A condition on the method: a string as in an HTTPRoute, or a mapping as in a GRPCRoute.
#[derive(Clone, Debug, PartialEq, Eq, JsonSchema)]
#[schemars(untagged)]
pub enum MethodMatch {
    /// The HTTP method.
    Http(HttpMethod),
    /// The gRPC service or method. Only gRPC requests match.
    Grpc(GrpcMethodMatch),
}

impl Serialize for MethodMatch {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match self {
            Self::Http(method) => method.serialize(serializer),
            Self::Grpc(method) => method.serialize(serializer),
        }
    }
}

impl<'de> Deserialize<'de> for MethodMatch {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct MethodMatchVisitor;

        impl<'de> Visitor<'de> for MethodMatchVisitor {
            type Value = MethodMatch;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an HTTP method, or a mapping with a gRPC service and method")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<MethodMatch, E> {
                text.parse().map(MethodMatch::Http).map_err(E::custom)
            }

            fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<MethodMatch, A::Error> {
                GrpcMethodMatch::deserialize(MapAccessDeserializer::new(map)).map(MethodMatch::Grpc)
            }
        }

        deserializer.deserialize_any(MethodMatchVisitor)
    }
}

/// A condition on a header. Repeated headers are joined with commas (RFC 9110 section 5.3).
pub type HeaderMatch = FieldMatch<HeaderKey>;
/// A condition on a query parameter. If it is repeated, the first value is used.
pub type QueryMatch = FieldMatch<QueryKey>;

/// A condition on a header or query parameter.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(
    try_from = "FieldMatchDoc<N>",
    into = "FieldMatchDoc<N>",
    bound(serialize = "N: Clone + Serialize", deserialize = "N: Deserialize<'de>")
)]
pub struct FieldMatch<N> {
    /// The name.
    pub name: N,
    /// The condition on the value.
    pub test: ValueMatch,
}

/// A condition on a value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ValueMatch {
    /// The exact value.
    Exact(String),
    /// A regular expression that must match the whole value.
    Pattern(Pattern),
    /// Any value.
    Present,
}

#[derive(Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
struct FieldMatchDoc<N> {
    /// How the value is compared.
    #[serde(default)]
    r#type: ValueMatchType,
    /// The name.
    name: N,
    /// The value or regular expression. Omit it for the type Present.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(title = "value")]
    value: Option<String>,
}

#[derive(Clone, Copy, Default, Serialize, Deserialize, JsonSchema)]
enum ValueMatchType {
    #[default]
    Exact,
    RegularExpression,
    Present,
}

impl<N> TryFrom<FieldMatchDoc<N>> for FieldMatch<N> {
    type Error = ParseError;

    fn try_from(doc: FieldMatchDoc<N>) -> Result<Self, ParseError> {
        let wrong = |value: &str, rule| Err(ParseError::new("match value", value, rule));
        let test = match (doc.r#type, doc.value) {
            (ValueMatchType::Present, None) => ValueMatch::Present,
            (ValueMatchType::Present, Some(value)) => {
                return wrong(&value, "type Present takes no value: remove value or type");
            }
            (_, None) => return wrong("", "set a value, or `type: Present`"),
            (ValueMatchType::Exact, Some(value)) if value.len() > 4096 => {
                return wrong(&value, "use at most 4096 bytes");
            }
            (ValueMatchType::Exact, Some(value)) => ValueMatch::Exact(value),
            (ValueMatchType::RegularExpression, Some(value)) => ValueMatch::Pattern(value.parse()?),
        };
        Ok(Self { name: doc.name, test })
    }
}

impl<N> From<FieldMatch<N>> for FieldMatchDoc<N> {
    fn from(field: FieldMatch<N>) -> Self {
        let (r#type, value) = match field.test {
            ValueMatch::Exact(value) => (ValueMatchType::Exact, Some(value)),
            ValueMatch::Pattern(pattern) => {
                (ValueMatchType::RegularExpression, Some(pattern.into()))
            }
            ValueMatch::Present => (ValueMatchType::Present, None),
        };
        Self { r#type, name: field.name, value }
    }
}
