//! `/probe/N` on the telemetry port: performs a configured probe for the platform.
//!
//! The requester chooses neither the method nor the path, and gets only the status. So probes need
//! no exemption from access policies, and work before the sidecar has joined.

mod grpc;
mod tls;

use crate::config::{PlaintextMode, ProbeAction, ProbeSource, ProbeSpec, SidecarConfig};
use crate::inbound::AppConnector;
use axum::Router;
use axum::extract::{ConnectInfo, Path, State};
use axum::routing::get;
use bytes::Bytes;
use causeway_capture::{HostInfo, LocalHost};
use causeway_http::sanitize_from_peer;
use causeway_http_client::{HttpClient, HttpProtocol, read_response};
use http::header::{CONNECTION, CONTENT_LENGTH, EXPECT, HOST, LOCATION, TRANSFER_ENCODING};
use http::uri::{Authority, Scheme};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Uri};
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::net::TcpStream;

/// The kubelet's limit on the requests of one probe that is redirected.
const MAX_REQUESTS: usize = 10;
/// How much of a response body the kubelet reads, in bytes.
const MAX_BODY: usize = 10 << 10;

struct PlatformProbes {
    probes: Vec<ProbeSpec>,
    /// Who may request them; `None` if everyone can reach the application anyway.
    sources: Option<Vec<ProbeSource>>,
    gateways: Vec<IpAddr>,
    telemetry_port: Option<u16>,
    app: AppConnector,
    connect_timeout: Duration,
    warned: Once,
}

/// The route for the probes in `config`. A probe ends when its requester disconnects.
pub(crate) fn probe_routes(config: &SidecarConfig) -> Router {
    let is_restricted =
        matches!(config.inbound.plaintext, PlaintextMode::Enforce | PlaintextMode::Refuse);
    let probes = PlatformProbes {
        probes: config.inbound.probes.clone(),
        sources: is_restricted.then(|| config.probe_from.clone()),
        gateways: if is_restricted { LocalHost.gateways() } else { Vec::new() },
        telemetry_port: config.telemetry.map(|addr| addr.port()),
        app: AppConnector::new(config),
        connect_timeout: config.limits.upstream_connect_timeout.get(),
        warned: Once::new(),
    };
    Router::new().route("/probe/{number}", get(respond).with_state(Arc::new(probes)))
}

async fn respond(
    State(all): State<Arc<PlatformProbes>>,
    ConnectInfo(from): ConnectInfo<SocketAddr>,
    Path(number): Path<usize>,
    headers: HeaderMap,
) -> (StatusCode, String) {
    let from = from.ip().to_canonical();
    let includes = |source: &ProbeSource| source.includes(from, &all.gateways);
    if all.sources.as_ref().is_some_and(|sources| !sources.iter().any(includes)) {
        let text =
            format!("refused a probe from {from}: if that is the node, add it to probe-from");
        all.warned.call_once(|| tracing::warn!("{text}"));
        return (StatusCode::FORBIDDEN, text);
    }
    let Some(probe) = all.probes.get(number) else {
        return (StatusCode::NOT_FOUND, format!("inbound.probes has no probe {number}"));
    };
    match all.perform(probe, from, headers).await {
        Ok(status) if status.is_success() || status.is_redirection() => {
            (StatusCode::OK, String::new())
        }
        Ok(status) if status.is_informational() => (StatusCode::BAD_GATEWAY, String::new()),
        Ok(status) => (status, String::new()),
        Err(error) => {
            // the kubelet's event shows only the status
            tracing::info!(port = probe.port, %error, "a probe of the application failed");
            (StatusCode::SERVICE_UNAVAILABLE, error.to_string())
        }
    }
}

impl PlatformProbes {
    async fn perform(
        &self,
        probe: &ProbeSpec,
        from: IpAddr,
        headers: HeaderMap,
    ) -> io::Result<StatusCode> {
        let to = SocketAddr::new(own_ip_towards(from)?, probe.port);
        let (scheme, path) = match &probe.action {
            ProbeAction::Tcp => return self.connect(to, from).await.map(|_| StatusCode::OK),
            ProbeAction::Grpc(service) => {
                grpc::check(self.connect(to, from).await?, to, service).await?;
                return Ok(StatusCode::OK);
            }
            ProbeAction::Http(path) => (Scheme::HTTP, path),
            ProbeAction::Https(path) => (Scheme::HTTPS, path),
        };
        let mut url: Uri = format!("{scheme}://{to}{path}").parse().map_err(io::Error::other)?;
        let headers = self.forwarded_headers(headers, to)?;
        for _ in 0..MAX_REQUESTS {
            let response = self.get(&url, to.ip(), from, headers.clone()).await?;
            match local_redirect(&url, &response) {
                Some(next) => url = next,
                None => return Ok(response.status()),
            }
        }
        Err(io::Error::other(format!("still redirected after {MAX_REQUESTS} requests")))
    }

    async fn connect(&self, to: SocketAddr, from: IpAddr) -> io::Result<TcpStream> {
        self.app.dial_own(to, &[from], self.connect_timeout).await.map_err(io::Error::other)
    }

    /// The requester's headers, without those that announce more than a plain request.
    fn forwarded_headers(&self, mut headers: HeaderMap, to: SocketAddr) -> io::Result<HeaderMap> {
        let port = |host: &HeaderValue| Authority::try_from(host.as_bytes()).ok()?.port_u16();
        let declared = headers.remove(HOST).filter(|host| port(host) != self.telemetry_port);
        let host = declared.map_or_else(|| to.to_string().parse(), Ok).map_err(io::Error::other)?;
        sanitize_from_peer(&mut headers);
        for name in [CONTENT_LENGTH, TRANSFER_ENCODING, EXPECT] {
            headers.remove(name);
        }
        headers.extend([(HOST, host), (CONNECTION, HeaderValue::from_static("close"))]);
        Ok(headers)
    }

    /// Requests `url` from the application at `own`.
    async fn get(
        &self,
        url: &Uri,
        own: IpAddr,
        from: IpAddr,
        headers: HeaderMap,
    ) -> io::Result<Response<()>> {
        let is_tls = url.scheme() == Some(&Scheme::HTTPS);
        let port = url.port_u16().unwrap_or(if is_tls { 443 } else { 80 });
        let mut request = Request::new(Bytes::new());
        *request.uri_mut() = url.path_and_query().cloned().map(Uri::from).unwrap_or_default();
        *request.headers_mut() = headers;
        let mut client = HttpClient::new(HttpProtocol::Http1);
        if is_tls {
            client = client.with_tls(tls::client_config()?, &own.to_string());
        }
        let tcp = self.connect(SocketAddr::new(own, port), from).await?;
        let mut connection = client.connect_over(tcp).await.map_err(io::Error::other)?;
        let (head, body) = connection.send(request).await.map_err(io::Error::other)?.into_parts();
        // closing early would make the application log a failed write
        if let Err(error) = read_response(Response::new(body), MAX_BODY).await {
            tracing::trace!(port, %error, "ignoring the rest of the response to a probe");
        }
        Ok(Response::from_parts(head, ()))
    }
}

/// The address at which `peer` reaches this host. No packet is sent.
fn own_ip_towards(peer: IpAddr) -> io::Result<IpAddr> {
    if peer.is_loopback() {
        return Ok(peer);
    }
    let any: IpAddr =
        if peer.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
    let socket = UdpSocket::bind((any, 0))?;
    socket.connect((peer, 1))?;
    Ok(socket.local_addr()?.ip())
}

/// Where `response` redirects to, if that is on the host of `url`. The kubelet follows only those.
fn local_redirect(url: &Uri, response: &Response<()>) -> Option<Uri> {
    if !response.status().is_redirection() {
        return None;
    }
    let location = response.headers().get(LOCATION)?;
    let location = location.to_str().ok()?;
    let scheme = url.scheme()?;
    let host = url.authority()?;
    let next = match location {
        _ if location.starts_with("http://") || location.starts_with("https://") => {
            location.to_owned()
        }
        _ if location.starts_with("//") => format!("{scheme}:{location}"),
        _ if location.starts_with('/') => format!("{scheme}://{host}{location}"),
        _ if location.starts_with('?') => format!("{scheme}://{host}{}{location}", url.path()),
        _ => format!("{scheme}://{host}{}", resolve_relative(url.path(), location)),
    };
    next.parse().ok().filter(|next: &Uri| next.host() == url.host())
}

/// Resolves a `relative` path against `base` (RFC 3986 section 5.2.3).
fn resolve_relative<'a>(base: &'a str, relative: &str) -> String {
    let parent = |path: &'a str| path.rsplit_once('/').map_or("", |(parent, _)| parent);
    let mut directory = parent(base);
    let mut rest = relative.trim_start_matches("./");
    while let Some(above) = rest.strip_prefix("../") {
        directory = parent(directory);
        rest = above;
    }
    format!("{directory}/{rest}")
}

#[cfg(test)]
mod tests;
