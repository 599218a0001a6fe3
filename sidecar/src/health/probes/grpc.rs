//! The `Check` call of the gRPC health checking protocol.

use crate::access_log::grpc_status;
use bytes::Bytes;
use causeway_http_client::{HttpClient, HttpProtocol, read_response};
use http::Request;
use http::header::{CONTENT_TYPE, TE};
use std::io::{self, Error};
use std::net::SocketAddr;
use tokio::net::TcpStream;

/// The size of the compression flag and the length that precede a message.
const PREFIX: usize = 5;
/// The start of a response whose first field, the status, is `SERVING`.
const SERVING: [u8; 2] = [0x08, 1];

/// Succeeds if the application at `addr` reports that it serves `service`.
pub(super) async fn check(tcp: TcpStream, addr: SocketAddr, service: &str) -> io::Result<()> {
    let request = Request::post(format!("http://{addr}/grpc.health.v1.Health/Check"))
        .header(CONTENT_TYPE, "application/grpc")
        .header(TE, "trailers")
        .body(request_body(service)?)
        .map_err(Error::other)?;
    let client = HttpClient::new(HttpProtocol::Http2);
    let mut connection = client.connect_over(tcp).await.map_err(Error::other)?;
    let response = connection.send(request).await.map_err(Error::other)?;
    let response = read_response(response, super::MAX_BODY).await.map_err(Error::other)?;
    let status = grpc_status(response.headers());
    let is_serving = response.body().get(PREFIX..).is_some_and(|rest| rest.starts_with(&SERVING));
    match status {
        Some(0) if is_serving => Ok(()),
        Some(0) => Err(Error::other("the application's gRPC health status is not SERVING")),
        Some(status) => Err(Error::other(format!("the check failed with gRPC status {status}"))),
        None => Err(Error::other("the application's response has no gRPC status")),
    }
}

/// Encodes a request whose first field is `service`.
fn request_body(service: &str) -> io::Result<Bytes> {
    let mut message = vec![0x0a];
    let mut length = service.len();
    while length >= 0x80 {
        message.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    message.push(length.to_le_bytes()[0]);
    message.extend(service.as_bytes());
    let size = u32::try_from(message.len()).map_err(Error::other)?;
    Ok([&[0][..], &size.to_be_bytes(), &message].concat().into())
}
