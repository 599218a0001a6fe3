//! Authorization of inbound connections, flows and requests, when they start and again on every
//! policy change. Requests are also subject to end-user tokens and per-client rate limits. The
//! rules are evaluated by `causeway-policy`.

mod external;
mod port_policies;

pub(super) use port_policies::{PortAccess, PortPolicies};

use super::InboundProxy;
use super::end_user::{EndUser, RejectedToken};
use super::refusal::{HEADER_TIMEOUT, StreamRefusal, violation};
use crate::access_log::{AccessLogEntry, DryRunDenial, HttpLogFields};
use crate::local_response::{ErrorFormat, LocalResponse};
use crate::peer::PeerConnection;
use crate::routing::{ClientLimitError, RateLimitExceeded};
use causeway_http::{
    AUTH_DEPTH, HEDGED, IDENTITY, MessageReader, PINNED_CONNECTION, RequestHead, SESSION,
};
use causeway_model::{PortKey, ServiceName};
use causeway_policy::route::{DEADLINE_HEADER, set_deadline, set_time_left, time_left};
use causeway_policy::{AccessRequest, Claims, InboundPolicy, Operation};
use causeway_runtime::clock::{since_epoch, unix_now};
use causeway_transport::DataRecvStream;
use causeway_wire::CloseCode;
use causeway_wire::data::StreamHeader;
use http::Uri;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Time allowed beyond the client's deadline, so that its more informative cancellation arrives
/// first.
const DEADLINE_SLACK: Duration = Duration::from_millis(100);
/// The claims of a request without an end user.
static NO_CLAIMS: Claims = Claims::new();

/// Authorizes `operation` on `service` for the peer. Records dry-run refusals in `access`.
pub(crate) fn authorize(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    service: &ServiceName,
    operation: &Operation<'_>,
    access: &mut AccessLogEntry,
) -> Result<(), StreamRefusal> {
    // the requests that follow are evaluated individually
    let should_record = !matches!(operation, Operation::Opening { .. });
    if let Some(decision) = evaluate(inbound, peer, service, operation)?
        && should_record
    {
        access.record_dry_run_refusal(&decision);
    }
    Ok(())
}

/// Authorizes an opaque connection. On success, returns the dry-run refusal, if any.
pub(super) fn authorize_connection(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    header: &StreamHeader,
) -> Result<Option<Box<DryRunDenial>>, StreamRefusal> {
    let operation = Operation::Opaque { port: PortKey::tcp(header.port) };
    Ok(evaluate(inbound, peer, &header.service, &operation)?.map(Box::new))
}

/// Evaluates `operation` on `service` for the peer. On success, returns the dry-run refusal, if
/// any.
fn evaluate(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    service: &ServiceName,
    operation: &Operation<'_>,
) -> Result<Option<DryRunDenial>, StreamRefusal> {
    // keep serving clients that may not have learned of the drain yet
    if inbound.drain.is_closed() {
        return Err(CloseCode::Draining.into());
    }
    if peer.is_expired() {
        let detail = "the certificate that the peer connected with has expired";
        return Err(StreamRefusal::new(CloseCode::Draining, &detail));
    }
    let policy = Arc::clone(&inbound.policy.borrow());
    let decision = policy.authorize(&peer.caller, service, operation);
    let own = decision.dry_run_denial().cloned();
    let own = own.map(|outcome| DryRunDenial { service: service.clone(), outcome });
    if let Some(reason) = decision.refused {
        return Err(reason.into());
    }
    if let Some(callers) = inbound.callers_for(peer) {
        let port = policy.application_port(service, operation.port());
        callers.admit(peer, port.unwrap_or(operation.port()))?;
    }
    let wanted = match operation {
        Operation::Opaque { .. } => PortAccess::Opaque,
        Operation::Opening { .. } => PortAccess::Opening,
        // `PortPolicies::admit_request` follows, which verifies the token for each service
        Operation::Request { .. } => return Ok(own),
    };
    let others = PortPolicies::for_peer(inbound, peer, service, operation.port());
    Ok(own.or(others.admit(&policy, wanted)?))
}

/// Resolves when a previously allowed connection or flow to `port` is denied.
pub(crate) async fn wait_revoked(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    service: &ServiceName,
    port: PortKey,
) -> StreamRefusal {
    wait_policy_refusal(inbound, |policy| {
        let others = PortPolicies::for_peer(inbound, peer, service, port);
        let own = policy.authorize(&peer.caller, service, &Operation::Opaque { port }).refused;
        own.map(StreamRefusal::from).or_else(|| others.revokes(policy, PortAccess::Opaque))
    })
    .await
}

/// Resolves when `refuses` returns a refusal. It is called now and on every policy change.
pub(crate) async fn wait_policy_refusal(
    inbound: &InboundProxy,
    refuses: impl Fn(&Arc<InboundPolicy>) -> Option<StreamRefusal>,
) -> StreamRefusal {
    let mut policy = inbound.policy.clone();
    loop {
        let now = Arc::clone(&policy.borrow_and_update());
        if let Some(refused) = refuses(&now) {
            return refused;
        }
        drop(now);
        if policy.changed().await.is_err() {
            // the control plane has stopped, so the policy cannot change
            return std::future::pending().await;
        }
    }
}

/// A request that the current policy allows.
pub(super) struct AdmittedRequest {
    /// The head to send to the application.
    pub(super) head: RequestHead,
    /// The original request target.
    target: Uri,
    /// The authenticated end user.
    user: Option<Arc<EndUser>>,
    /// The same, as verified for the services in [`PortPolicies`].
    port_users: Vec<(ServiceName, Arc<EndUser>)>,
    /// Start time, in Unix seconds.
    began: u64,
    /// When this side ends the request, if the client set a deadline.
    pub(super) deadline: Option<Instant>,
    /// The number of the client's connection, if that is pinned.
    pub(super) pin: Option<u64>,
    /// Its session at an ingress.
    pub(super) session: Option<u64>,
    /// The number of authorization checks that have led to it. It can only cause a refusal.
    auth_depth: u64,
}

/// Why an inbound request is rejected.
pub(super) enum RequestRejection {
    /// The peer is not allowed to make it.
    Refused(StreamRefusal),
    /// The end user's token is invalid.
    BadToken { why: RejectedToken, format: ErrorFormat },
    /// A route or an authorization server generates the response.
    Local { response: LocalResponse, format: ErrorFormat },
}

impl From<StreamRefusal> for RequestRejection {
    fn from(refused: StreamRefusal) -> Self {
        Self::Refused(refused)
    }
}

impl AdmittedRequest {
    /// Starts a request that has yet to be authorized.
    pub(super) fn new(head: RequestHead) -> Result<Self, StreamRefusal> {
        let target = head.target().map_err(|error| violation(&error))?;
        let began = unix_now();
        Ok(Self {
            head,
            target,
            user: None,
            port_users: Vec::new(),
            began,
            deadline: None,
            pin: None,
            session: None,
            auth_depth: 0,
        })
    }

    /// Verifies the request's token against the policies of `service`.
    async fn authenticate(
        &self,
        inbound: &InboundProxy,
        service: &ServiceName,
    ) -> Result<Option<Arc<EndUser>>, RequestRejection> {
        let headers = &self.head.headers;
        let found = inbound.end_users.authenticate(&inbound.policy, service, headers, self.began);
        found.await.map_err(|why| RequestRejection::BadToken {
            why,
            format: ErrorFormat::for_request(headers),
        })
    }

    /// The request as access rules see it.
    fn operation<'a>(&'a self, port: PortKey, user: Option<&'a EndUser>) -> Operation<'a> {
        let request = |claims| {
            AccessRequest::new(&self.head.method, &self.target, &self.head.headers, claims)
        };
        let request = match user {
            Some(user) => request(&user.claims).trusted_by(&user.trusting_policies),
            None => request(&NO_CLAIMS),
        };
        Operation::Request { port, request }
    }

    /// Resolves when a policy change denies the request. A token that was valid at the start stays
    /// valid unless the policy stops trusting it.
    pub(super) async fn revoked(
        &self,
        inbound: &InboundProxy,
        peer: &PeerConnection,
        header: &StreamHeader,
    ) -> StreamRefusal {
        let service = &header.service;
        let port = PortKey::tcp(header.port);
        let refuses = |policy: &Arc<InboundPolicy>| {
            let mut user = None;
            if policy.reads_tokens(service) {
                let headers = &self.head.headers;
                let first = self.user.as_deref();
                match inbound.end_users.reverify(policy, service, headers, first, self.began) {
                    Ok(verified) => user = verified,
                    Err(why) => return Some(StreamRefusal::new(CloseCode::Denied, &why.detail)),
                }
            }
            let operation = self.operation(port, user.as_ref());
            let others = PortPolicies::for_peer(inbound, peer, service, port);
            let own = policy.authorize(&peer.caller, service, &operation).refused;
            own.map(StreamRefusal::from)
                .or_else(|| others.revokes(policy, PortAccess::Request(self)))
        };
        wait_policy_refusal(inbound, refuses).await
    }
}

/// Reads the request head from `reader` and authorizes it. Reads nothing from a peer that may make
/// no requests at all.
pub(super) async fn authorize_request(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    header: &StreamHeader,
    reader: &mut MessageReader<DataRecvStream>,
    access: &mut AccessLogEntry,
) -> Result<AdmittedRequest, RequestRejection> {
    let service = &header.service;
    let port = PortKey::tcp(header.port);
    authorize(inbound, peer, service, &Operation::Opening { port }, access)?;
    let head = timeout(HEADER_TIMEOUT, reader.head::<RequestHead>()).await;
    let head =
        head.map_err(|_| violation(&format!("no request head within {HEADER_TIMEOUT:?}")))?;
    let mut head = head.map_err(|error| violation(&error))?;
    access.record_request(HttpLogFields::from_head(&head), &head.headers);
    let now = since_epoch();
    // an absolute deadline refers to another host's clock
    head.headers.remove(DEADLINE_HEADER);
    let caller_timeout = time_left(&head.headers, now);
    let number = |name| head.headers.get(name)?.to_str().ok()?.parse().ok();
    let pin = number(PINNED_CONNECTION);
    let session = number(SESSION);
    let auth_depth = number(AUTH_DEPTH).unwrap_or(0);
    if let Some(wait) = access.wait() {
        (wait.timeout, wait.is_hedged) = (caller_timeout, head.headers.contains_key(HEDGED));
    }
    // do not rely on the peer's header filtering; strip before any rule is evaluated
    causeway_http::sanitize_from_peer(&mut head.headers);
    let identity = peer.identity_header.get(inbound.membership.svid.current().id(), &peer.identity);
    if let Some(identity) = identity {
        head.headers.insert(IDENTITY, identity);
    }
    let deadline = caller_timeout.and_then(|left| propagate_deadline(&mut head, left, now));
    let mut admitted =
        AdmittedRequest { deadline, pin, session, auth_depth, ..AdmittedRequest::new(head)? };
    if inbound.policy.borrow().reads_tokens(service) {
        admitted.user = admitted.authenticate(inbound, service).await?;
    }
    let operation = admitted.operation(port, admitted.user.as_deref());
    let path = authorize_path(inbound, peer, service, &operation, access)?;
    if let Some(path) = path {
        admitted.head.set_path(&path).map_err(|error| violation(&error))?;
    }
    PortPolicies::for_peer(inbound, peer, service, port)
        .admit_request(&mut admitted, access)
        .await?;
    apply_client_limit(inbound, peer, header, &mut admitted.head, access)?;
    let checks = PortPolicies::for_peer(inbound, peer, service, port)
        .external_checks(Some((service, port)), &admitted);
    if !checks.is_empty() {
        Box::pin(admitted.ask_servers(inbound, &peer.caller, checks)).await?;
    }
    Ok(admitted)
}

/// Sets the deadline headers from the time `left` at `now`. Returns when this side ends the request
/// if the client has not.
fn propagate_deadline(head: &mut RequestHead, left: Duration, now: Duration) -> Option<Instant> {
    set_time_left(&mut head.headers, left);
    set_deadline(&mut head.headers, left, now);
    Instant::now().checked_add(left.saturating_add(DEADLINE_SLACK))
}

/// Applies the route's per-client rate limit. As in outbound routing, a path that was matched is
/// forwarded in normalized form.
fn apply_client_limit(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    header: &StreamHeader,
    head: &mut RequestHead,
    access: &mut AccessLogEntry,
) -> Result<(), RequestRejection> {
    let Some(limits) = inbound.clients.for_port(&header.service, header.port) else {
        return Ok(());
    };
    let format = ErrorFormat::for_request(&head.headers);
    let (mut parts, ()) = head.request(()).map_err(|error| violation(&error))?.into_parts();
    let original_uri = parts.uri.clone();
    limits.admit(&mut parts, &peer.identity).map_err(|error| {
        let response = match error {
            ClientLimitError::Path(bad) => bad.into(),
            ClientLimitError::RateLimited(RateLimitExceeded { rule, left }) => {
                access.rule = Some(rule.to_string());
                LocalResponse::rate_limited(left)
            }
        };
        RequestRejection::Local { response, format }
    })?;
    if parts.uri != original_uri {
        head.set_path(parts.uri.path()).map_err(|error| violation(&error))?;
    }
    Ok(())
}

/// Authorizes `operation`. If rules match on paths, returns the normalized path, which the
/// application must receive.
fn authorize_path(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    service: &ServiceName,
    operation: &Operation<'_>,
    access: &mut AccessLogEntry,
) -> Result<Option<String>, StreamRefusal> {
    authorize(inbound, peer, service, operation, access).map_err(|refused| {
        let path_error = operation.request().and_then(AccessRequest::path_error);
        match path_error {
            Some(why) if refused.code == CloseCode::Denied => {
                StreamRefusal { detail: format!("{}; {why}", refused.detail), ..refused }
            }
            _ => refused,
        }
    })?;
    if !inbound.policy.borrow().reads_paths(service) {
        return Ok(None);
    }
    Ok(operation.request().and_then(AccessRequest::path).map(ToString::to_string))
}
