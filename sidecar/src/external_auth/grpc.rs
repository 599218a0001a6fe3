//! The part of `envoy.service.auth.v3.Authorization` that the mesh uses.

mod messages;

use super::client_headers::{ClientHeaderEdits, HeaderAction};
use super::query_edits::QueryEdits;
use super::{AuthEdits, AuthSubject, denied, is_editable, is_listed, unavailable};
use crate::access_log::grpc_status;
use crate::local_response::LocalResponse;
use bytes::Bytes;
use causeway_http::content_length;
use causeway_model::SpiffeId;
use causeway_model::route::ExternalAuth;
use causeway_runtime::clock::since_epoch;
use http::header::{CONTENT_TYPE, COOKIE, TE};
use http::{HeaderMap, HeaderName, HeaderValue, Request, StatusCode, Version};
use messages::{
    AttributeContext, AuthCheckRequest, AuthCheckResponse, CheckedAddress, CheckedHttp,
    CheckedPeer, CheckedRequest, CheckedSocket, CheckedTime, DeniedHttpResponse, HeaderValueOption,
};
use prost::Message;
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Maximum number of headers that a server may set.
const MAX_HEADERS: usize = 256;

pub(super) fn request(
    spec: &ExternalAuth,
    subject: &AuthSubject<'_>,
    target: String,
    own: &SpiffeId,
) -> http::Result<Request<Bytes>> {
    let mut source = peer(subject.source);
    if subject.caller.unauthenticated_ip().is_none() {
        source.principal = subject.caller.to_string();
    }
    let destination = CheckedPeer {
        service: subject.service.map(ToString::to_string).unwrap_or_default(),
        principal: own.to_string(),
        ..peer(subject.destination)
    };
    let now = since_epoch();
    let time = CheckedTime { seconds: now.as_secs(), nanos: now.subsec_nanos() };
    let request = CheckedRequest { time, http: describe(spec, subject, target) };
    let attributes = AttributeContext { source, destination, request };
    let message = AuthCheckRequest { attributes }.encode_to_vec();
    let length = u32::try_from(message.len()).unwrap_or(u32::MAX).to_be_bytes();
    let server = &spec.backend_ref.name;
    Request::post(format!("http://{server}/envoy.service.auth.v3.Authorization/Check"))
        .version(Version::HTTP_2)
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body([&[0][..], &length, &message].concat().into())
}

fn peer(addr: Option<SocketAddr>) -> CheckedPeer {
    let address = addr.map(|addr| {
        let address = addr.ip().to_canonical().to_string();
        CheckedAddress { socket_address: CheckedSocket { address, port_value: addr.port().into() } }
    });
    CheckedPeer { address, ..Default::default() }
}

fn describe(spec: &ExternalAuth, subject: &AuthSubject<'_>, target: String) -> CheckedHttp {
    let parts = subject.parts;
    let scheme = parts.uri.scheme_str().unwrap_or("http");
    let allowed = spec.grpc.as_ref().map_or(&[][..], |grpc| &grpc.allowed_headers);
    let pseudo = [
        (":method", parts.method.as_str()),
        (":authority", subject.host()),
        (":path", &target),
        (":scheme", scheme),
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
    let length = content_length(&parts.headers).and_then(|length| length.try_into().ok());
    CheckedHttp {
        id: rand::random::<u64>().to_string(),
        size: length.unwrap_or(-1),
        method: parts.method.to_string(),
        headers,
        path: target,
        host: subject.host().to_owned(),
        scheme: scheme.to_owned(),
        protocol: format!("{:?}", parts.version).replace("2.0", "2"),
        body: String::from_utf8_lossy(&subject.body).into_owned(),
        raw_body: subject.body.to_vec(),
    }
}

pub(super) fn read(
    spec: &ExternalAuth,
    headers: &HeaderMap,
    body: &[u8],
) -> Result<AuthEdits, LocalResponse> {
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
    let allowed = &response.ok_response;
    let is_appended = |option: &&HeaderValueOption| option.append.iter().any(|append| append.value);
    let replaced = allowed.headers.iter().filter(|option| !is_appended(option));
    let replaced = replaced.map(|option| &option.header.key);
    let mut for_client = ClientHeaderEdits::default();
    parse(&allowed.response_headers_to_add)?;
    for option in &allowed.response_headers_to_add {
        if let Some((name, value)) = header(option).filter(|(name, _)| is_editable(name)) {
            for_client.push(name, value, response_action(option));
        }
    }
    let set = allowed.query_parameters_to_set.iter();
    let query = QueryEdits {
        set: set.map(|one| (one.key.clone(), one.value.clone())).collect(),
        remove: allowed.query_parameters_to_remove.clone(),
    };
    Ok(AuthEdits {
        remove: replaced.chain(&allowed.headers_to_remove).cloned().collect(),
        add: parse(&allowed.headers)?,
        query,
        for_client,
    })
}

/// The older field `append` takes precedence.
fn response_action(option: &HeaderValueOption) -> HeaderAction {
    match (option.append.as_ref().map(|append| append.value), option.append_action) {
        (Some(false), _) | (None, 2) => HeaderAction::Replace,
        (None, 1) => HeaderAction::AddIfAbsent,
        (None, 3) => HeaderAction::ReplaceIfPresent,
        _ => HeaderAction::Append,
    }
}

fn header(
    HeaderValueOption { header, .. }: &HeaderValueOption,
) -> Option<(HeaderName, HeaderValue)> {
    let value = if header.value.is_empty() { &header.raw_value } else { &header.value };
    header.key.parse().ok().zip(value.as_slice().try_into().ok())
}

fn header_map(all: &[HeaderValueOption]) -> Option<HeaderMap> {
    (all.len() <= MAX_HEADERS).then(|| all.iter().map(header).collect())?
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
