//! Admits the requests of one client connection.

use super::client_certificate::ClientCertificate;
use super::forwarded;
use super::hosts::{AssignedRoutes, HostTable, HostTarget};
use super::limits::{ClientPermit, IngressLimits};
use super::tls::SharedTls;
use super::upload_timeout::UploadTimeout;
use crate::config::{IngressProtocol, IngressSettings};
use crate::routing::OutboundRoute;
use arc_swap::ArcSwap;
use causeway_http::{AppBody, HttpRefusal, is_grpc, sanitize_from_outside};
use causeway_identity::ClientAuthorities;
use causeway_model::{Defaults, ReasonCode};
use http::header::HOST;
use http::uri::{Authority, Scheme};
use http::{HeaderValue, Method, Request, Uri, Version};
use hyper::body::Body;
use std::borrow::Borrow;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, OnceLock};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;

/// One address of an ingress.
pub(crate) struct IngressPort {
    pub(crate) settings: Arc<IngressSettings>,
    pub(crate) limits: IngressLimits,
    pub(crate) hosts: ArcSwap<HostTable<HostTarget>>,
    /// For the hosts that a controller has given no certificate. `None` for plain HTTP and TCP.
    pub(crate) tls: Option<SharedTls>,
}

impl IngressPort {
    pub(crate) fn is_trusted_proxy(&self, ip: IpAddr) -> bool {
        self.settings.trusted_proxy.iter().any(|network| network.contains(ip))
    }

    /// The target for `host`, on a connection that was made for `server_name`.
    pub(crate) fn target(
        &self,
        host: &str,
        server_name: Option<&str>,
    ) -> Result<HostTarget, HttpRefusal> {
        let hosts = self.hosts.load();
        let target = hosts.find(host).ok_or_else(|| no_route(host))?;
        let is_same = |name| hosts.find(name).is_some_and(|other| std::ptr::eq(other, target));
        if target.assigned.is_some() && !server_name.is_none_or(is_same) {
            let text = "this host has another listener, so it needs its own connection".to_owned();
            return Err(HttpRefusal { reason: ReasonCode::Misdirected, text });
        }
        Ok(target.clone())
    }

    /// The CAs of the clients of `target`, if it asks for certificates.
    fn client_authorities(&self, target: &HostTarget) -> Option<Arc<ClientAuthorities>> {
        match &target.assigned {
            Some(assigned) => assigned.clients.clone(),
            None => self.tls.as_ref()?.load().clients.clone(),
        }
    }
}

impl HostTarget {
    /// Whether the ingress passes its connections on as they are.
    pub(crate) fn is_relayed(&self) -> bool {
        matches!(self.protocol, IngressProtocol::Passthrough | IngressProtocol::Tcp)
    }

    /// The destination of such a connection, which is for the server `name`.
    pub(crate) fn relay_route(mut self, name: &str) -> Result<OutboundRoute, HttpRefusal> {
        if let Some(AssignedRoutes { table, .. }) = self.assigned.as_deref() {
            let routed =
                table.as_ref().and_then(|table| table.route_server_name(name, &mut self.route));
            routed.ok_or_else(|| no_route(name))?;
        }
        Ok(self.route)
    }
}

fn no_route(host: &str) -> HttpRefusal {
    let text = format!("the ingress has no entry for the host \"{host:.100}\"");
    HttpRefusal { reason: ReasonCode::NoRoute, text }
}

/// A connection that carries HTTP.
pub(crate) struct IngressClient {
    pub(crate) port: Arc<IngressPort>,
    pub(crate) tcp: Arc<TcpStream>,
    /// The other end of the connection, or the address from its PROXY protocol header.
    pub(crate) peer: SocketAddr,
    /// The name in its ClientHello, if that has selected the listener.
    pub(crate) server_name: Option<String>,
    pub(crate) certificate: ClientCertificate,
    /// That of the request which has upgraded the connection.
    pub(crate) upgrade_permit: OnceLock<ClientPermit>,
    pub(crate) _client_permit: Option<ClientPermit>,
    /// For the connection and its descriptor.
    pub(crate) _permits: [Option<OwnedSemaphorePermit>; 2],
}

impl Borrow<TcpStream> for IngressClient {
    fn borrow(&self) -> &TcpStream {
        &self.tcp
    }
}

/// A request that may enter the mesh.
pub(crate) struct IngressRequest {
    pub(crate) target: HostTarget,
    /// The client. Behind a trusted proxy, its port is 0.
    pub(crate) from: SocketAddr,
    pub(crate) permit: ClientPermit,
}

impl IngressClient {
    /// Finds the service for `request`, and removes what a client may not claim.
    pub(crate) fn admit(
        &self,
        request: &mut Request<AppBody>,
        defaults: Defaults,
    ) -> Result<IngressRequest, HttpRefusal> {
        if request.method() == Method::CONNECT {
            return Err(bad_request("an ingress does not accept CONNECT"));
        }
        sanitize_from_outside(request.headers_mut());
        let scheme = if self.port.tls.is_some() { Scheme::HTTPS } else { Scheme::HTTP };
        let is_trusted = |ip| self.port.is_trusted_proxy(ip);
        let (ip, scheme) =
            forwarded::rewrite(request.headers_mut(), self.peer.ip(), scheme, is_trusted);
        make_absolute(request, scheme).ok_or_else(|| bad_request("invalid host or target"))?;
        let host = request.uri().host().unwrap_or_default();
        let mut target = self.port.target(host, self.server_name.as_deref())?;
        if target.is_relayed() {
            let text = "this host is passed through, so it needs its own connection".to_owned();
            return Err(HttpRefusal { reason: ReasonCode::Misdirected, text });
        }
        if target.assigned.as_ref().is_some_and(|assigned| assigned.table.is_none()) {
            return Err(no_route(host));
        }
        if let Some(authorities) = self.port.client_authorities(&target) {
            self.certificate.admit(&authorities, request.headers_mut())?;
        }
        if defaults >= Defaults::V0_3 {
            let uri = request.uri().clone();
            forwarded::add_host(request.headers_mut(), &uri);
        }
        target.route.client = Some(ip);
        let permit = self.port.limits.requests.acquire(ip)?;
        if !request.body().is_end_stream() && !may_pause(request) {
            let limit = self.port.settings.client_timeout.get();
            *request.body_mut() = UploadTimeout::wrap(std::mem::take(request.body_mut()), limit);
        }
        let from = if ip == self.peer.ip() { self.peer } else { SocketAddr::new(ip, 0) };
        tracing::debug!(client = %from, service = %target.route, "the ingress admits a request");
        Ok(IngressRequest { target, from, permit })
    }
}

/// The client of a gRPC stream may be silent for any time. gRPC requires HTTP/2.
fn may_pause(request: &Request<AppBody>) -> bool {
    request.version() == Version::HTTP_2 && is_grpc(request.headers())
}

/// Puts the scheme and host into the URI, so that all later steps read the same ones.
fn make_absolute(request: &mut Request<AppBody>, scheme: Scheme) -> Option<()> {
    let mut parts = request.uri().clone().into_parts();
    if let (None, Some(host)) = (&parts.authority, request.headers().get(HOST)) {
        parts.authority = Some(Authority::try_from(host.as_bytes()).ok()?);
    }
    let is_repeated = request.headers().get_all(HOST).iter().nth(1).is_some();
    if is_repeated || !parts.authority.as_ref().is_none_or(is_host_and_port) {
        return None;
    }
    // `a.b.` is the same host as `a.b`, and must not escape the routes for that
    if let Some(authority) = parts.authority.take_if(|authority| authority.host().ends_with('.')) {
        let port = authority.port().map(|port| format!(":{port}")).unwrap_or_default();
        parts.authority =
            Some((authority.host().trim_end_matches('.').to_owned() + &port).parse().ok()?);
    }
    // rules and authorization servers can read the header too (RFC 9112 section 3.2.2)
    if let (Some(authority), Some(host)) = (&parts.authority, request.headers_mut().get_mut(HOST))
        && *host != authority.as_str()
    {
        *host = HeaderValue::from_str(authority.as_str()).ok()?;
    }
    parts.scheme = parts.authority.is_some().then_some(scheme);
    *request.uri_mut() = Uri::from_parts(parts).ok()?;
    Some(())
}

/// Whether only a numeric port accompanies the host. Parsers disagree on the host of anything else,
/// so it could select one host's listener and another's routes.
fn is_host_and_port(authority: &Authority) -> bool {
    match authority.as_str().strip_prefix(authority.host()).map(str::as_bytes) {
        Some([]) => true,
        Some([b':', port @ ..]) => port.iter().all(u8::is_ascii_digit),
        _ => false,
    }
}

fn bad_request(text: &str) -> HttpRefusal {
    HttpRefusal { reason: ReasonCode::BadRequest, text: text.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The URI and `Host` that later steps see.
    fn absolute(target: &str, hosts: &[&str]) -> Option<String> {
        let request =
            hosts.iter().fold(Request::get(target), |builder, host| builder.header(HOST, *host));
        let mut request = request.body(AppBody::default()).unwrap();
        make_absolute(&mut request, Scheme::HTTP)?;
        Some(format!("{} {}", request.uri(), request.headers()[HOST].to_str().unwrap()))
    }

    #[test]
    fn a_request_has_one_unambiguous_host() {
        for host in ["a.b", "a.b:", "a.b:80", "[::1]", "[::1]:80"] {
            assert_eq!(absolute("/", &[host]), Some(format!("http://{host}/ {host}")));
        }
        for host in ["a.b:x", "a.b:+80", "a.b.:x", "[::1]x", "x@a.b", "x@a.b.", "a.b:1@a.b"] {
            assert_eq!(absolute("/", &[host]), None, "{host}");
            assert_eq!(absolute(&format!("http://{host}/"), &["a.b"]), None, "{host}");
        }
        assert_eq!(absolute("/", &["a.b", "c.d"]), None);
        assert_eq!(absolute("/", &["a.b.:80"]).unwrap(), "http://a.b:80/ a.b:80");
        assert_eq!(absolute("http://a.b/", &["c.d"]).unwrap(), "http://a.b/ a.b");
    }

    #[test]
    fn only_grpc_over_http2_may_pause() {
        for version in [Version::HTTP_11, Version::HTTP_2] {
            let request = Request::post("/").header("content-type", "application/grpc");
            let request = request.version(version).body(AppBody::default()).unwrap();
            assert_eq!(may_pause(&request), version == Version::HTTP_2);
        }
    }
}
