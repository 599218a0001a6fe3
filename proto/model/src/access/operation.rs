//! Operation matches of access rules.

use super::{AccessList, AccessRule, ApproxSize, GrpcPattern, OVERHEAD, PathPattern};
use crate::text::text_type;
use crate::{ParseError, PortKey, ServicePort};
use derive_more::Display;
use schemars::JsonSchema;
use serde::de::{Error, Visitor};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use std::fmt;
use std::str::FromStr;

/// Alternative values of an optional field.
type AnyOf<T> = Option<AccessList<T, 1, { AccessRule::MAX_ENTRIES }>>;

/// Matches operations. At least one field is set, and each set field must match one of its values.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(try_from = "OperationMatchFields")]
#[schemars(extend("minProperties" = 1))]
pub struct OperationMatch(OperationMatchFields);

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, rename_all = "camelCase", deny_unknown_fields)]
struct OperationMatchFields {
    /// Service ports, such as 80, or 53/udp for UDP.
    ports: AnyOf<AccessPort>,
    /// HTTP request hosts; *.DOMAIN matches all subdomains.
    hosts: AnyOf<AccessHostPattern>,
    /// HTTP methods, in upper case.
    methods: AnyOf<MethodName>,
    /// HTTP request paths; /orders/* matches everything under /orders/.
    paths: AnyOf<PathPattern>,
    /// gRPC methods: package.Service/Method, or package.Service/*.
    grpc: AnyOf<GrpcPattern>,
}

impl OperationMatch {
    /// The ports of the service.
    pub fn ports(&self) -> Option<&[AccessPort]> {
        self.0.ports.as_deref()
    }

    /// The HTTP hosts.
    pub fn hosts(&self) -> Option<&[AccessHostPattern]> {
        self.0.hosts.as_deref()
    }

    /// The HTTP methods.
    pub fn methods(&self) -> Option<&[MethodName]> {
        self.0.methods.as_deref()
    }

    /// The HTTP paths.
    pub fn paths(&self) -> Option<&[PathPattern]> {
        self.0.paths.as_deref()
    }

    /// The gRPC methods.
    pub fn grpc(&self) -> Option<&[GrpcPattern]> {
        self.0.grpc.as_deref()
    }
}

impl TryFrom<OperationMatchFields> for OperationMatch {
    type Error = ParseError;

    fn try_from(fields: OperationMatchFields) -> Result<Self, ParseError> {
        if fields == OperationMatchFields::default() {
            let rule = "it is empty: set ports, hosts, methods, paths or grpc, or omit `to` to \
                match every operation";
            return Err(ParseError::new("operation", "{}", rule));
        }
        Ok(Self(fields))
    }
}

impl ApproxSize for OperationMatch {
    fn approx_size(&self) -> usize {
        let OperationMatchFields { ports, hosts, methods, paths, grpc } = &self.0;
        let ports = ports.as_ref().map_or(0, |ports| ports.len() * OVERHEAD);
        OVERHEAD
            + ports
            + hosts.approx_size()
            + methods.approx_size()
            + paths.approx_size()
            + grpc.approx_size()
    }
}

/// A service port, regardless of application protocol. Documents write a TCP port as a number and a
/// UDP port as `53/udp`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Display)]
pub struct AccessPort(pub PortKey);

impl FromStr for AccessPort {
    type Err = ParseError;

    fn from_str(text: &str) -> Result<Self, ParseError> {
        const RULE: &str = "expected PORT or PORT/udp, for example 80 or 53/udp";
        let number = text.strip_suffix("/udp").unwrap_or(text);
        let known =
            number.bytes().all(|b| b.is_ascii_digit()).then(|| text.parse::<ServicePort>().ok());
        known
            .flatten()
            .map(|port| Self(port.key()))
            .ok_or_else(|| ParseError::new("port", text, RULE))
    }
}

impl Serialize for AccessPort {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        if !serializer.is_human_readable() {
            return self.0.serialize(serializer);
        }
        if self.0 == PortKey::tcp(self.0.port) {
            serializer.serialize_u16(self.0.port)
        } else {
            serializer.collect_str(self)
        }
    }
}

impl<'de> Deserialize<'de> for AccessPort {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct AccessPortVisitor;

        impl Visitor<'_> for AccessPortVisitor {
            type Value = AccessPort;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("a port, for example 80 or 53/udp")
            }

            fn visit_str<E: Error>(self, text: &str) -> Result<AccessPort, E> {
                text.parse().map_err(E::custom)
            }

            fn visit_u64<E: Error>(self, number: u64) -> Result<AccessPort, E> {
                self.visit_str(&number.to_string())
            }
        }

        if deserializer.is_human_readable() {
            return deserializer.deserialize_any(AccessPortVisitor);
        }
        PortKey::deserialize(deserializer).map(Self)
    }
}

text_type!(
    /// An upper-case HTTP method (RFC 9110 section 9.1).
    MethodName,
    "method",
    |s| (1..=32).contains(&s.len())
        && s.bytes().all(|b| matches!(b, b'A'..=b'Z' | b'0'..=b'9' | b'-' | b'_')),
    "expected an HTTP method in upper case, for example GET"
);

text_type!(
    /// A case-insensitive host without a port (RFC 3986 section 3.2.2). `*.example.org` matches all
    /// subdomains of example.org.
    AccessHostPattern,
    "host",
    |s| {
        let name = s.strip_prefix("*.").unwrap_or(s);
        let letter = |b: u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'.' | b'_');
        let dotted = name.starts_with('.') || name.ends_with('.');
        !name.is_empty() && s.len() <= 253 && !dotted && name.bytes().all(letter)
    },
    "expected a host name without a port, or *.DOMAIN for all its subdomains, for example \
     *.example.org",
    str::to_ascii_lowercase
);

impl AccessHostPattern {
    /// Whether `host`, given without a port, matches. Ignores case and a trailing dot.
    pub fn matches(&self, host: &str) -> bool {
        let host = host.strip_suffix('.').unwrap_or(host);
        let Some(tail) = self.0.strip_prefix('*') else {
            return host.eq_ignore_ascii_case(&self.0);
        };
        let head = host.len().checked_sub(tail.len()).filter(|head| *head > 0);
        head.and_then(|head| host.get(head..)).is_some_and(|end| end.eq_ignore_ascii_case(tail))
    }
}
