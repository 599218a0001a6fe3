//! External authorization, as in the Gateway API's `ExternalAuth` filter (GEP-1494).

use super::{AbsolutePath, EditableHeader, HeaderKey, RouteDuration, validate::checked};
use crate::{BoundedVec, ServiceName};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::num::NonZeroU16;

/// Asks a server whether a request may pass. If the server fails, it does not.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(remote = "Self", deny_unknown_fields, rename_all = "camelCase")]
#[schemars(!remote)]
pub struct ExternalAuth {
    /// With HTTP, status 200 allows the request. GRPC is Envoy's ext_authz protocol, version 3.
    pub protocol: AuthProtocol,
    /// The server.
    pub backend_ref: AuthBackend,
    /// Settings for HTTP.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub http: Option<HttpAuth>,
    /// Settings for GRPC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub grpc: Option<GrpcAuth>,
    /// Also sends the request's body. Only in routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub forward_body: Option<ForwardBody>,
    /// How long the server may take.
    #[serde(default = "default_timeout")]
    pub timeout: RouteDuration,
}

checked!(ExternalAuth);

fn default_timeout() -> RouteDuration {
    RouteDuration::millis(2000)
}

impl ExternalAuth {
    fn validation_errors(&self) -> Vec<&'static str> {
        Vec::from_iter(match self.protocol {
            AuthProtocol::Http => self.grpc.as_ref().map(|_| "the protocol is HTTP: remove grpc"),
            AuthProtocol::Grpc => self.http.as_ref().map(|_| "the protocol is GRPC: remove http"),
        })
    }
}

/// The protocol of an authorization server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
pub enum AuthProtocol {
    /// A copy of the request's head.
    Http,
    /// `envoy.service.auth.v3.Authorization`.
    Grpc,
}

/// An authorization server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AuthBackend {
    /// Its service.
    pub name: ServiceName,
    /// Its port.
    #[schemars(title = "port")]
    pub port: NonZeroU16,
}

/// What an HTTP server gets and returns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct HttpAuth {
    /// A prefix for the request's path, or the whole path if it gets x-forwarded-uri.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub path: Option<AbsolutePath>,
    /// The headers that it gets besides host and authorization.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allowed_headers: BoundedVec<HeaderKey, 0, 64>,
    /// The headers of its response that the application gets; the client's own are removed.
    /// Defaults to all but content-*, date and server.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allowed_response_headers: BoundedVec<EditableHeader, 0, 64>,
}

/// What a gRPC server gets.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct GrpcAuth {
    /// The headers that it gets. Defaults to all.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub allowed_headers: BoundedVec<HeaderKey, 0, 64>,
}

/// The body that an authorization server gets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct ForwardBody {
    /// Requests with more bytes get 413. With 0, no body is sent.
    pub max_size: u16,
}
