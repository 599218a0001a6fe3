//! The part of `envoy.service.auth.v3.Authorization` that the mesh uses.

use super::{AuthHeaderEdits, AuthSubject, denied, is_listed, unavailable};
use crate::access_log::grpc_status;
use crate::local_response::LocalResponse;
use bytes::Bytes;
use causeway_model::route::ExternalAuth;
use http::header::{CONTENT_TYPE, COOKIE, TE};
use http::{HeaderMap, Request, StatusCode, Version};
use prost::Message;
use std::collections::BTreeMap;

/// Maximum number of headers that a server may set.
const MAX_HEADERS: usize = 256;

pub(super) fn request(
    spec: &ExternalAuth,
    subject: &AuthSubject<'_>,
) -> http::Result<Request<Bytes>> {
    let source = match subject.caller.unauthenticated_ip() {
        Some(ip) => {
            let socket_address = CheckedSocket { address: ip.to_string() };
            CheckedPeer { address: Some(CheckedAddress { socket_address }), ..Default::default() }
        }
        None => CheckedPeer { address: None, principal: subject.caller.to_string() },
    };
    let request = CheckedRequest { http: describe(spec, subject) };
    let message =
        AuthCheckRequest { attributes: AttributeContext { source, request } }.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let server = &spec.backend_ref.name;
    Request::post(format!("http://{server}/envoy.service.auth.v3.Authorization/Check"))
        .version(Version::HTTP_2)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body([&[0][..], &length, &message].concat().into())
}

fn describe(spec: &ExternalAuth, subject: &AuthSubject<'_>) -> CheckedHttp {
    let parts = subject.parts;
    let allowed = spec.grpc.as_ref().map_or(&[][..], |grpc| &grpc.allowed_headers);
    let pseudo = [
        (":method", parts.method.as_str()),
        (":authority", subject.host()),
        (":path", subject.target()),
    ];
    let mut headers = BTreeMap::from(pseudo.map(|(name, value)| (name.into(), value.into())));
    for name in parts.headers.keys().filter(|name| allowed.is_empty() || is_listed(allowed, name)) {
        let values = parts
            .headers
            .get_all(name)
            .iter()
            .map(|value| String::from_utf8_lossy(value.as_bytes()));
        let separator = if name == COOKIE { "; " } else { "," };
        headers.insert(name.to_string(), values.collect::<Vec<_>>().join(separator));
    }
    CheckedHttp {
        method: parts.method.to_string(),
        headers,
        path: subject.target().to_owned(),
        host: subject.host().to_owned(),
        scheme: parts.uri.scheme_str().unwrap_or("http").to_owned(),
        protocol: format!("{:?}", parts.version).replace("2.0", "2"),
        body: String::from_utf8_lossy(&subject.body).into_owned(),
        raw_body: subject.body.to_vec(),
    }
}

pub(super) fn read(
    spec: &ExternalAuth,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<AuthHeaderEdits, LocalResponse> {
    let message = match (grpc_status(headers), body) {
        (Some(0), &[0, a, b, c, d, ref rest @ ..])
            if u32::from_be_bytes([a, b, c, d]) as usize == rest.len() =>
        {
            rest
        }
        (Some(status @ 1..), _) => return Err(unavailable(spec, &format!("gRPC status {status}"))),
        _ => return Err(unavailable(spec, &"its response is not one uncompressed gRPC message")),
    };
    let response = AuthCheckResponse::decode(message).map_err(|error| unavailable(spec, &error))?;
    let parse = |all| {
        header_map(all).ok_or_else(|| unavailable(spec, &"it has set invalid or too many headers"))
    };
    if response.status.code != 0 {
        let DeniedHttpResponse { status, headers, body } = &response.denied_response;
        let status =
            u16::try_from(status.code).ok().and_then(|code| StatusCode::from_u16(code).ok());
        let status = status.unwrap_or(StatusCode::FORBIDDEN);
        return Err(denied(spec, status, &parse(headers)?, body.clone().into()));
    }
    let OkHttpResponse { headers, headers_to_remove } = &response.ok_response;
    let replaced =
        headers.iter().filter(|option| !option.append.value).map(|option| &option.header.key);
    Ok(AuthHeaderEdits {
        remove: replaced.chain(headers_to_remove).cloned().collect(),
        add: parse(headers)?,
    })
}

fn header_map(all: &[HeaderValueOption]) -> Option<HeaderMap> {
    let parse = |HeaderValueOption { header, .. }: &HeaderValueOption| {
        let value = if header.value.is_empty() { &header.raw_value } else { &header.value };
        header.key.parse().ok().zip(value.as_slice().try_into().ok())
    };
    (all.len() <= MAX_HEADERS).then(|| all.iter().map(parse).collect())?
}

#[derive(Message)]
struct AuthCheckRequest {
    #[prost(message, required, tag = 1)]
    attributes: AttributeContext,
}

#[derive(Message)]
struct AttributeContext {
    #[prost(message, required, tag = 1)]
    source: CheckedPeer,
    #[prost(message, required, tag = 4)]
    request: CheckedRequest,
}

#[derive(Message)]
struct CheckedPeer {
    #[prost(message, optional, tag = 1)]
    address: Option<CheckedAddress>,
    #[prost(string, tag = 4)]
    principal: String,
}

#[derive(Message)]
struct CheckedAddress {
    #[prost(message, required, tag = 1)]
    socket_address: CheckedSocket,
}

#[derive(Message)]
struct CheckedSocket {
    #[prost(string, tag = 2)]
    address: String,
}

#[derive(Message)]
struct CheckedRequest {
    #[prost(message, required, tag = 2)]
    http: CheckedHttp,
}

#[derive(Message)]
struct CheckedHttp {
    #[prost(string, tag = 2)]
    method: String,
    #[prost(btree_map = "string, string", tag = 3)]
    headers: BTreeMap<String, String>,
    #[prost(string, tag = 4)]
    path: String,
    #[prost(string, tag = 5)]
    host: String,
    #[prost(string, tag = 6)]
    scheme: String,
    #[prost(string, tag = 10)]
    protocol: String,
    #[prost(string, tag = 11)]
    body: String,
    #[prost(bytes, tag = 12)]
    raw_body: Vec<u8>,
}

#[derive(Message)]
struct AuthCheckResponse {
    #[prost(message, required, tag = 1)]
    status: AuthStatus,
    #[prost(message, required, tag = 2)]
    denied_response: DeniedHttpResponse,
    #[prost(message, required, tag = 3)]
    ok_response: OkHttpResponse,
}

#[derive(Message)]
struct AuthStatus {
    #[prost(int32, tag = 1)]
    code: i32,
}

#[derive(Message)]
struct DeniedHttpResponse {
    #[prost(message, required, tag = 1)]
    status: AuthStatus,
    #[prost(message, repeated, tag = 2)]
    headers: Vec<HeaderValueOption>,
    #[prost(bytes, tag = 3)]
    body: Vec<u8>,
}

#[derive(Message)]
struct OkHttpResponse {
    #[prost(message, repeated, tag = 2)]
    headers: Vec<HeaderValueOption>,
    #[prost(string, repeated, tag = 5)]
    headers_to_remove: Vec<String>,
}

#[derive(Message)]
struct HeaderValueOption {
    #[prost(message, required, tag = 1)]
    header: AuthHeader,
    #[prost(message, required, tag = 2)]
    append: BoolValue,
}

#[derive(Message)]
struct AuthHeader {
    #[prost(string, tag = 1)]
    key: String,
    #[prost(bytes, tag = 2)]
    value: Vec<u8>,
    #[prost(bytes, tag = 3)]
    raw_value: Vec<u8>,
}

#[derive(Message)]
struct BoolValue {
    #[prost(bool, tag = 1)]
    value: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Encoded with Envoy's own definitions, from the Python package xds-protos.
    const ALLOWED: &[u8] = b"\n\x00\x1a \x12\x0f\n\r\n\x06x-user\x12\x03ann*\rauthorization";
    const DENIED: &[u8] =
        b"\n\x02\x08\x07\x12\x1b\n\x03\x08\x91\x03\x12\x10\n\x0e\n\x05x-why\x12\x05token\x1a\x02no";

    fn headers(all: &[(&str, &str)]) -> HeaderMap {
        all.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect()
    }

    #[test]
    fn only_a_complete_approval_allows_a_request() {
        let spec = r#"{ "protocol": "GRPC", "backendRef": { "name": "a.b", "port": 1 } }"#;
        let spec = serde_json::from_str(spec).unwrap();
        let framed =
            |message: &[u8]| [&[0, 0, 0, 0, message.len().try_into().unwrap()], message].concat();
        let ok = headers(&[("grpc-status", "0")]);
        let allowed = framed(ALLOWED);
        let mut request = headers(&[("authorization", "a"), ("x-user", "forged")]);
        read(&spec, &ok, &allowed).ok().unwrap().apply(&mut request);
        assert_eq!(request, headers(&[("x-user", "ann")]));

        let denial = read(&spec, &ok, &framed(DENIED)).err().unwrap();
        assert_eq!(
            (denial.status, denial.body),
            (Some(StatusCode::UNAUTHORIZED), Some("no".into()))
        );
        assert!((0..allowed.len()).all(|end| read(&spec, &ok, &allowed[..end]).is_err()));
        for trailers in [headers(&[]), headers(&[("grpc-status", "14")])] {
            assert!(read(&spec, &trailers, &allowed).is_err());
        }
    }
}
