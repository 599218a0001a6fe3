//! Serves captured connections from callers without a sidecar.
//!
//! The caller is unauthenticated, and must pass the policies of every service that leads to the
//! port it dialed. Bytes are relayed unchanged, unless they are HTTP and a policy or limit applies,
//! or the caller could forge the identity header.

mod http;
mod responder;
mod session;

use super::authorization::{CallPolicies, PortAccess, wait_policy_refusal};
use super::call::{InboundCall, InboundCaller};
use super::http::client_limits;
use super::identity_guard::{FIRST_REQUEST_TIMEOUT, is_declared_http, is_tls, raw_bytes_refusal};
use super::refusal::StreamRefusal;
use super::silence_hold::CallPath;
use super::unmeshed_caller::{DialedApplication, UnmeshedCaller};
use super::{AppConnector, InboundProxy};
use crate::access_log::AccessLogEntry;
use crate::config::{PlaintextMode, SidecarConfig};
use crate::first_bytes::{DetectedProtocol, Patience, PeekError, peek, sniff, sniff_without_limit};
use crate::metrics::TrafficDirection;
use crate::outbound::{LONG_DETECTION_TIMEOUT, OutboundAdmission, accept_loop};
use crate::quic_stream::RelayEnd;
use crate::relay::{RelaySide, relay_plain, reset_tcp, reset_unless_complete, wait_plain_idle};
use crate::wake_filter::poll_when_woken;
use causeway_capture::original_destination;
use causeway_model::{AccessMode, Defaults, PortKey, ReasonCode};
use causeway_policy::{Caller, Operation, PortScope};
use causeway_runtime::workers::allow_moves;
use causeway_runtime::{Drain, InSpan};
use causeway_wire::CloseCode;
use socket2::{SockRef, TcpKeepalive};
use std::future::poll_fn;
use std::io;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::task::ready;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce};
use tokio::time::timeout;

/// Connection tracking forgets a half-closed connection after a minute of silence, and with it the
/// redirect.
const KEEP_ALIVE: Duration = Duration::from_secs(30);

/// State shared by all plaintext connections. It exists before the sidecar has joined.
pub(crate) struct PlaintextProxy {
    mode: PlaintextMode,
    app: AppConnector,
    /// The process's limits and metrics. Its drain begins last, so that callers outside the mesh,
    /// which cannot be told of a drain, are served for as long as possible.
    admission: OutboundAdmission,
    /// The drain for inbound traffic.
    drain: Drain,
    /// One permit for each connection. Callers in the mesh have their own.
    permits: Arc<Semaphore>,
    /// Has the policies, once the sidecar has joined.
    mesh: SetOnce<Arc<InboundProxy>>,
}

impl PlaintextProxy {
    /// Creates a proxy that knows no policies yet.
    pub(crate) fn new(config: &SidecarConfig, admission: OutboundAdmission, drain: Drain) -> Self {
        Self {
            mode: config.inbound.plaintext,
            app: AppConnector::new(config),
            admission,
            drain,
            permits: Arc::new(Semaphore::new(config.limits.max_connections as usize)),
            mesh: SetOnce::new(),
        }
    }

    /// Applies the policies of `inbound` from now on. Later calls have no effect.
    pub(crate) fn attach(&self, inbound: &Arc<InboundProxy>) {
        let _ = self.mesh.set(Arc::clone(inbound));
    }

    /// Whether the policies for ports without a Service deny `from` the sidecar's own `port`.
    pub(crate) fn denies(&self, from: IpAddr, port: PortKey) -> bool {
        let Some(inbound) = self.mesh.get() else { return false };
        let policy = inbound.current_policy();
        let caller = Caller::unauthenticated(from);
        let operation = Operation::Opaque { port };
        matches!(self.mode, PlaintextMode::Enforce | PlaintextMode::Refuse)
            && *inbound.defaults.borrow() >= Defaults::V0_3
            && policy.has_no_service(port)
            && policy
                .bindings(PortScope::Application(port))
                .any(|one| !policy.authorize_binding(&caller, &one, &operation).is_allowed())
    }

    /// Accepts redirected connections on `listener` until the last drain begins.
    ///
    /// # Errors
    /// The listener cannot be used on this runtime.
    pub(crate) async fn listen(self: Arc<Self>, listener: TcpListener) -> io::Result<()> {
        SockRef::from(&listener).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEP_ALIVE))?;
        accept_loop(listener, &self.admission, None, |tcp, from, worker| {
            match original_destination(&tcp) {
                Ok(to) => worker.spawn(self.serve(tcp, from, to)),
                // it dialed this listener, so proxying it would loop
                Err(error) => {
                    tracing::debug!(client = %from, %error, "the connection was not captured");
                    reset_tcp(&tcp);
                }
            }
            ControlFlow::Continue(())
        })
        .await
    }

    /// Serves a connection whose original destination is `to`. It counts as open at once.
    pub(crate) fn serve(
        self: &Arc<Self>,
        tcp: TcpStream,
        from: SocketAddr,
        to: SocketAddr,
    ) -> impl Future<Output = ()> + use<> {
        let OutboundAdmission { metrics, drain, force_close, .. } = &self.admission;
        metrics.proxy.plaintext_connections.inc();
        let mut access =
            AccessLogEntry::for_connection(TrafficDirection::Inbound, metrics, self.drain.guard());
        let call = PlaintextCall { proxy: Arc::clone(self), unmeshed: self.caller(from, to) };
        call.describe(&mut access);
        let guard = drain.guard();
        let force_close = force_close.clone();
        let span = access.log_span();
        let served = async move {
            tracing::debug!(client = %from, addr = %to, "accepted a connection without a sidecar");
            allow_moves();
            let _guard = guard;
            let tcp = Arc::new(tcp);
            let ended = {
                let proxy = Arc::clone(&call.proxy);
                let mut serving = pin!(call.serve(&tcp, &mut access));
                let unless_held = poll_fn(|cx| {
                    if let Some(inbound) = proxy.mesh.get() {
                        ready!(inbound.silence_hold.poll_released(CallPath::OutsideOverlay, cx));
                    }
                    serving.as_mut().poll(cx)
                });
                force_close.run_until_cancelled(unless_held).await
            };
            match ended {
                Some(Ok(())) => {}
                Some(Err(refused)) => {
                    access.record_failure(reason(&refused), &refused.detail);
                    reset_tcp(&tcp);
                }
                None => reset_unless_complete(&tcp),
            }
        };
        served.in_span(span)
    }

    fn caller(&self, from: SocketAddr, to: SocketAddr) -> UnmeshedCaller {
        let mode = match self.mode {
            PlaintextMode::Ignore | PlaintextMode::DryRun => AccessMode::DryRun,
            PlaintextMode::Enforce | PlaintextMode::Refuse => AccessMode::Enforce,
        };
        UnmeshedCaller {
            caller: Caller::unauthenticated(from.ip()),
            from,
            to,
            mode,
            app: self.app.clone(),
            descriptors: self.admission.descriptors.clone(),
            connect_timeout: self.admission.limits.upstream_connect_timeout.get(),
            dialed: Default::default(),
            pool: Default::default(),
        }
    }
}

/// The reason for a caller outside the mesh, which is never refused because of a drain.
fn reason(refused: &StreamRefusal) -> ReasonCode {
    match refused.code {
        CloseCode::Draining => ReasonCode::PolicyUnknown,
        code => code.reason(),
    }
}

/// What the policies require for a new connection.
enum PlaintextHandling {
    /// Relay it unchanged.
    Relay,
    /// Authorize each request if it is HTTP, and relay it otherwise.
    Detect,
    /// Authorize each request if it is HTTP, and refuse it otherwise.
    RequestsOnly(StreamRefusal),
    /// Relay it if it is TLS, and parse and authorize each request otherwise.
    RequestsOrTls,
    /// Refuse it, with a response if it is HTTP.
    Refuse(StreamRefusal),
}

/// One captured connection.
struct PlaintextCall {
    proxy: Arc<PlaintextProxy>,
    unmeshed: UnmeshedCaller,
}

impl PlaintextCall {
    /// Serves the connection: admit, authorize, detect the protocol, relay.
    async fn serve(
        self,
        tcp: &Arc<TcpStream>,
        access: &mut AccessLogEntry,
    ) -> Result<(), StreamRefusal> {
        let _permit = self.admit(access).await?;
        let lifetime = match self.handling() {
            PlaintextHandling::Relay => {
                return self.relay(tcp, self.unmeshed.dial().await?, access).await;
            }
            PlaintextHandling::Detect => {
                let dialed = self.unmeshed.dial().await?;
                if !self.starts_with_request(tcp, &dialed.0, access).await? {
                    return self.relay(tcp, dialed, access).await;
                }
                *self.unmeshed.dialed.lock() = Some(dialed);
                None
            }
            PlaintextHandling::RequestsOnly(refused) => {
                expect_request(tcp, FIRST_REQUEST_TIMEOUT, refused).await?;
                None
            }
            PlaintextHandling::RequestsOrTls => {
                if starts_with_tls(tcp).await? {
                    return self.relay(tcp, self.unmeshed.dial().await?, access).await;
                }
                None
            }
            PlaintextHandling::Refuse(refused) => {
                expect_request(tcp, LONG_DETECTION_TIMEOUT, refused).await?;
                Some(LONG_DETECTION_TIMEOUT)
            }
        };
        tracing::debug!("deciding on each request");
        Box::pin(http::serve_requests(self, tcp, lifetime, access)).await;
        Ok(())
    }

    /// Applies the mode and the limits, and waits for the policies if they are enforced.
    async fn admit(
        &self,
        access: &mut AccessLogEntry,
    ) -> Result<OwnedSemaphorePermit, StreamRefusal> {
        if self.proxy.mode == PlaintextMode::Refuse {
            let detail = "the caller has no sidecar, and inbound.plaintext is refuse";
            return Err(StreamRefusal::new(CloseCode::Denied, &detail));
        }
        let permit = Arc::clone(&self.proxy.permits).try_acquire_owned().map_err(|_| {
            let detail = "too many plaintext connections are open: raise limits.max-connections";
            StreamRefusal::new(CloseCode::Overloaded, &detail)
        })?;
        access.descriptor = Some(self.unmeshed.descriptor()?);
        if self.unmeshed.mode == AccessMode::Enforce {
            let known = async {
                let call = self.to(self.proxy.mesh.wait().await);
                CallPolicies::of(&call).wait_until_known().await
            };
            // after a timeout, `handling` refuses
            let _ = timeout(CallPolicies::WAIT, known).await;
            self.describe(access);
        }
        Ok(permit)
    }

    fn to<'a>(&'a self, inbound: &'a InboundProxy) -> InboundCall<'a> {
        InboundCall { inbound, caller: InboundCaller::Unmeshed(&self.unmeshed) }
    }

    /// Records the addresses, and the first service on the port.
    fn describe(&self, access: &mut AccessLogEntry) {
        access.src_addr = Some(self.unmeshed.from);
        access.dst_addr = Some(self.unmeshed.to);
        let Some(inbound) = self.proxy.mesh.get() else { return };
        let call = self.to(inbound);
        let policy = inbound.current_policy();
        let first = policy
            .bindings(CallPolicies::of(&call).scope)
            .find(|binding| !binding.service.is_workload_ports());
        access.service = first.map(|binding| (binding.service.clone(), binding.port.port));
        access.is_served = access.service.is_some();
        access.dst_identity = Some(inbound.membership.svid.current().id().clone());
    }

    fn handling(&self) -> PlaintextHandling {
        let enforces = self.unmeshed.mode == AccessMode::Enforce;
        let inbound = match self.proxy.mesh.get() {
            Some(inbound) => inbound,
            None if enforces => return PlaintextHandling::Refuse(CallPolicies::unknown()),
            None => return PlaintextHandling::Relay,
        };
        let call = self.to(inbound);
        let policies = CallPolicies::of(&call);
        let policy = inbound.current_policy();
        let protects_identity = enforces && *inbound.defaults.borrow() >= Defaults::V0_3;
        let restricts_http = policy.bindings(policies.scope).any(|one| {
            one.port.protocol.may_carry_http()
                && (protects_identity || policy.is_restricted(&one.service))
        });
        match [PortAccess::Opaque, PortAccess::Opening].map(|one| policies.admit(&policy, one)) {
            [Err(refused), Err(_)] => PlaintextHandling::Refuse(refused),
            [Err(refused), Ok(_)] => PlaintextHandling::RequestsOnly(refused),
            _ if protects_identity && is_declared_http(&policy, policies.scope) => {
                PlaintextHandling::RequestsOrTls
            }
            // a dry run parses requests only if its result depends on them
            [Ok(Some(_)), Ok(None)] => PlaintextHandling::Detect,
            _ if enforces && restricts_http => PlaintextHandling::Detect,
            _ if !client_limits(&call, &policy).is_empty() => PlaintextHandling::Detect,
            _ => PlaintextHandling::Relay,
        }
    }

    /// Waits until either side sends, and returns whether that is a request from the caller.
    async fn starts_with_request(
        &self,
        tcp: &TcpStream,
        application: &TcpStream,
        access: &AccessLogEntry,
    ) -> Result<bool, StreamRefusal> {
        let mut first = [0];
        let is_request = tokio::select! {
            biased;
            protocol = sniff(tcp) => protocol.map(|protocol| protocol == DetectedProtocol::Http),
            peeked = application.peek(&mut first) => peeked.map(|_| false),
            () = wait_plain_idle(application, tcp, &access.meter, self.idle_timeout()) => {
                Err(io::ErrorKind::TimedOut.into())
            }
        };
        is_request.map_err(|error| StreamRefusal::new(CloseCode::TcpReset, &error))
    }

    fn idle_timeout(&self) -> Duration {
        self.proxy.admission.limits.idle_timeout.get()
    }

    /// Relays bytes until the connection ends or is no longer allowed.
    async fn relay(
        &self,
        tcp: &TcpStream,
        (application, _descriptor): DialedApplication,
        access: &mut AccessLogEntry,
    ) -> Result<(), StreamRefusal> {
        tracing::debug!("relaying the connection unchanged");
        access.mark_connected();
        let count = |side, bytes| match side {
            RelaySide::One => access.meter.add_from_mesh(bytes),
            RelaySide::Other => access.meter.add_to_mesh(bytes),
        };
        let done = ReasonCode::Done;
        let ended = {
            let revoked = pin!(self.wait_revoked(access));
            tokio::select! {
                biased;
                refused = poll_when_woken(revoked) => Err(refused),
                relayed = relay_plain(tcp, &application, count) => {
                    Ok(if relayed.is_ok() { done } else { ReasonCode::TcpReset })
                }
                () = wait_plain_idle(&application, tcp, &access.meter, self.idle_timeout()) => {
                    Ok(RelayEnd::Idle.reason())
                }
            }
        };
        let sockets = [tcp, &application].into_iter();
        match ended {
            Ok(reason) if reason == done => {}
            Ok(_) => sockets.for_each(reset_unless_complete),
            Err(_) => sockets.for_each(reset_tcp),
        }
        ended.map(|reason| access.set_reason(reason))
    }

    /// Resolves when the policies deny the relayed connection. Records the first dry-run denial.
    async fn wait_revoked(&self, access: &AccessLogEntry) -> StreamRefusal {
        let call = self.to(self.proxy.mesh.wait().await);
        let recorded = Once::new();
        wait_policy_refusal(&call, |policy| {
            let evaluated = CallPolicies::of(&call).evaluate(policy, PortAccess::Opaque);
            if let Ok(Some(denial)) = &evaluated {
                recorded.call_once(|| access.record_dry_run_refusal(denial));
            }
            evaluated.err()
        })
        .await
    }
}

/// Fails if the caller stays silent.
async fn starts_with_tls(tcp: &TcpStream) -> Result<bool, StreamRefusal> {
    match timeout(FIRST_REQUEST_TIMEOUT, peek(tcp, Patience::Unlimited, is_tls)).await {
        Ok(Err(PeekError::Io(error))) => Err(StreamRefusal::new(CloseCode::TcpReset, &error)),
        Ok(peeked) => Ok(peeked.unwrap_or(false)),
        Err(_elapsed) => Err(raw_bytes_refusal()),
    }
}

/// Fails with `refused` unless the caller starts a request within `limit`.
async fn expect_request(
    tcp: &TcpStream,
    limit: Duration,
    refused: StreamRefusal,
) -> Result<(), StreamRefusal> {
    match timeout(limit, sniff_without_limit(tcp)).await {
        Ok(Ok(DetectedProtocol::Http)) => Ok(()),
        detected => {
            tracing::debug!(?detected, "the caller has sent no request");
            Err(refused)
        }
    }
}
