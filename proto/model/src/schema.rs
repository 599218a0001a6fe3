//! JSON Schemas of the values in documents that have their own parser. Mappings and lists derive
//! their schemas, with the doc comments of fields as descriptions.

use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use std::borrow::Cow;

macro_rules! schemas {
    ($($($($path:ident)::+),+ => $schema:expr;)*) => {$($(
        impl JsonSchema for crate::$($path)::+ {
            fn schema_name() -> Cow<'static, str> {
                stringify!($($path)::+).into()
            }

            fn inline_schema() -> bool {
                true
            }

            fn json_schema(_: &mut SchemaGenerator) -> Schema {
                $schema
            }
        }
    )+)*};
}

/// A string. `causeway explain` and error messages use the title as the name of its type.
fn text(title: &str) -> Schema {
    json_schema!({ "type": "string", "title": title })
}

schemas! {
    AccessTarget, ServiceName => text("service");
    AccountPattern => text("service account");
    ClusterName => text("cluster");
    ClusterSelector => text("cluster selector");
    ClusterLabels => json_schema!({ "type": "object", "additionalProperties": text("value") });
    DomainPattern => text("trust domain");
    Label, NamePattern => text("name");
    SpiffePattern => text("SPIFFE ID");
    IpNetwork => text("network");
    AccessHostPattern => text("host");
    route::HostPattern, route::Hostname => text("host name");
    route::OriginPattern => text("origin");
    PathPattern, route::AbsolutePath => text("path");
    MethodName, route::CorsMethod => text("method");
    route::HttpMethod => text("HTTP method");
    AccessHeaderName, route::EditableHeader, route::HeaderKey => text("header name");
    route::QueryKey => text("parameter name");
    route::CookieKey => text("cookie name");
    ValuePattern, route::HeaderText => text("value");
    GrpcPattern => text("gRPC method");
    route::GrpcCode => text("gRPC status");
    route::RouteDuration => text("duration");
    ClaimName => text("claim");
    ClaimValue => text("id or name");
    TokenParty => text("audience");
    JwksUri => text("https URI");
    PemCertificates => text("certificates");
    KeySet, PublicKeys =>
        json_schema!({ "type": ["string", "object"], "title": "JSON Web Key Set" });
    AccessPort => json_schema!({ "type": ["integer", "string"], "title": "port" });
    route::Percent =>
        json_schema!({ "type": "number", "title": "percent", "minimum": 0, "maximum": 100 });
}
