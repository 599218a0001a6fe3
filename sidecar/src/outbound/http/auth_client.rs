//! Calls authorization servers through the mesh. Their own routes do not apply.

use super::exchange::{RequestOpener, RequestSender};
use super::interim::InterimForwarder;
use super::{CallerKind, relay_response, request_log_entry};
use crate::access_log::HttpLogFields;
use crate::external_auth::{AuthEdits, AuthSubject, unavailable};
use crate::local_response::LocalResponse;
use crate::names::SubscribedService;
use crate::outbound::OutboundAdmission;
use crate::outbound::open_stream::StreamConnector;
use crate::routing::{OutboundRoute, OutboundRouting};
use bytes::Bytes;
use causeway_http::{AUTH_DEPTH, AppBody, RequestHead, is_grpc};
use causeway_model::route::{AuthBackend, ExternalAuth};
use causeway_model::{Defaults, PathReadings, PortKey, RequestPath, RequestPathError, ServiceName};
use http::header::CONTENT_ENCODING;
use http::{Request, Response};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::error::Error;
use std::sync::Arc;
use tokio::time::timeout;

/// Maximum size of a server's response body, such as a login page.
const MAX_RESPONSE_BYTES: usize = 64 << 10;
/// Maximum number of servers of access policies that stay subscribed.
const MAX_SERVERS: usize = 64;
/// Maximum nesting of checks. Policies can protect their servers with each other, in a cycle.
const MAX_DEPTH: u64 = 3;

/// Asks whether requests may pass.
pub(crate) struct ExternalAuthorizer {
    pub(super) admission: OutboundAdmission,
    pub(super) streams: Arc<StreamConnector>,
    pub(super) sender: RequestSender,
    pub(super) routing: Arc<OutboundRouting>,
    pub(super) servers: Mutex<BTreeMap<ServiceName, SubscribedService>>,
}

impl ExternalAuthorizer {
    /// Subscribes to the server of an access policy.
    pub(crate) fn route_to(&self, AuthBackend { name, port }: &AuthBackend) -> OutboundRoute {
        let mut servers = self.servers.lock();
        if servers.len() > MAX_SERVERS {
            servers.clear();
        }
        let server = servers.entry(name.clone()).or_insert_with(|| self.routing.subscribe(name));
        OutboundRoute::new(name.clone(), PortKey::tcp(port.get()), server.view.clone())
    }

    /// Asks `server` about `subject`.
    ///
    /// # Errors
    /// The response for the client, unless the server consents.
    pub(crate) async fn check(
        &self,
        spec: &ExternalAuth,
        server: OutboundRoute,
        subject: AuthSubject<'_>,
    ) -> Result<AuthEdits, LocalResponse> {
        let defaults = self.routing.defaults();
        let path = checked_path(subject.parts.uri.path(), defaults)?;
        if subject.depth >= MAX_DEPTH {
            let text = "checks are nested too deeply: exempt the authorization servers from each \
                other's access policies";
            return Err(unavailable(spec, &text));
        }
        let depth = subject.depth + 1;
        let request = subject.into_request(spec, &path, &self.streams.identity(), defaults);
        let request = request.map_err(|error| unavailable(spec, &error))?;
        match timeout(spec.timeout.get(), Box::pin(self.call(request, server, depth))).await {
            Ok(Ok(response)) => AuthEdits::read(spec, response),
            Ok(Err(error)) => Err(unavailable(spec, &error)),
            Err(_) => Err(unavailable(spec, &format!("no response within {}", spec.timeout))),
        }
    }

    async fn call(
        &self,
        request: Request<Bytes>,
        mut server: OutboundRoute,
        depth: u64,
    ) -> Result<Response<Bytes>, Box<dyn Error + Send + Sync>> {
        let mut request = request.map(whole_body);
        let mut access = request_log_entry(&self.admission, self.streams.identity(), &server);
        access.record_request(HttpLogFields::from_request(&request), request.headers());
        tracing::debug!(check_trace_id = %access.trace.id, "asking the authorization server");
        let mut head = RequestHead::of(&mut request)?;
        // not `add_mesh_header`, which a client could defeat by sending many headers
        head.headers.insert(AUTH_DEPTH, depth.into());
        let opener =
            RequestOpener::new(&head, request.into_body(), InterimForwarder::default(), None)?;
        let received = self.sender.exchange(opener, &mut server, &mut access).await;
        let received =
            received.inspect_err(|error| access.record_failure(error.reason(), error))?;
        let (mut parts, body) =
            relay_response(received, head.version, CallerKind::Application, None, access)
                .into_parts();
        let body = match Limited::new(body, MAX_RESPONSE_BYTES).collect().await {
            Ok(body) => body,
            Err(error) if !error.is::<LengthLimitError>() => return Err(error),
            Err(_) if is_grpc(&head.headers) => {
                return Err(format!("its response exceeds {MAX_RESPONSE_BYTES} bytes").into());
            }
            Err(_) => {
                tracing::debug!("dropping the authorization server's body, which is too large");
                parts.headers.remove(CONTENT_ENCODING);
                return Ok(Response::from_parts(parts, Bytes::new()));
            }
        };
        parts.headers.extend(body.trailers().cloned().unwrap_or_default());
        Ok(Response::from_parts(parts, body.to_bytes()))
    }
}

/// The normal form of `path`, unless the application could read it as one in another directory.
fn checked_path(path: &str, defaults: Defaults) -> Result<RequestPath, RequestPathError> {
    if defaults < Defaults::V0_3 {
        return RequestPath::parse(path);
    }
    let readings = PathReadings::of(path)?;
    if readings.has_traversal() {
        return Err(RequestPathError::Ambiguous);
    }
    Ok(readings.normal().clone())
}

fn whole_body(bytes: Bytes) -> AppBody {
    Full::new(bytes).map_err(|never| match never {}).boxed()
}
