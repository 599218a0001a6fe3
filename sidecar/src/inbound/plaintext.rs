//! Serves captured connections from callers without a sidecar.
//!
//! The caller is unauthenticated, and must pass the policies of every service that leads to the
//! port it dialed. Bytes are relayed unchanged, unless a policy applies and they are HTTP (`http`).

mod exchange;
mod http;

use super::authorization::{PortAccess, PortPolicies, wait_policy_refusal};
use super::refusal::StreamRefusal;
use super::{AppConnector, InboundProxy};
use crate::access_log::AccessLogEntry;
use crate::config::{PlaintextMode, SidecarConfig};
use crate::metrics::TrafficDirection;
use crate::outbound::{
    DetectedProtocol, LONG_DETECTION_TIMEOUT, OutboundAdmission, accept_loop, sniff,
};
use crate::quic_stream::RelayEnd;
use crate::relay::{RelaySide, relay_plain, reset_tcp};
use crate::wake_filter::poll_when_woken;
use causeway_capture::original_destination;
use causeway_model::{AccessMode, PortKey};
use causeway_policy::{Caller, PortScope};
use causeway_runtime::Drain;
use causeway_runtime::workers::allow_moves;
use causeway_wire::CloseCode;
use socket2::{SockRef, TcpKeepalive};
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SetOnce};
use tokio::time::timeout;

/// Connection tracking forgets a half-closed connection after a minute of silence, and with it the
/// redirect.
const KEEP_ALIVE: Duration = Duration::from_secs(30);
/// How long a caller that may only send requests can be silent. Load balancers connect in advance.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(60);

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
                Err(_) => reset_tcp(&tcp),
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
        let caller = Caller::unauthenticated(from.ip());
        let call = PlaintextCall { proxy: Arc::clone(self), caller, from, to };
        call.describe(&mut access);
        let guard = drain.guard();
        let force_close = force_close.clone();
        async move {
            allow_moves();
            let _guard = guard;
            let tcp = Arc::new(tcp);
            match force_close.run_until_cancelled(call.serve(&tcp, &mut access)).await {
                Some(Ok(())) => return,
                Some(Err(refused)) => access.record_failure(reason(&refused), &refused.detail),
                None => {}
            }
            reset_tcp(&tcp);
        }
    }

    fn descriptor(&self) -> Result<OwnedSemaphorePermit, StreamRefusal> {
        let descriptor = self.admission.descriptors.try_acquire();
        descriptor.map_err(|error| StreamRefusal::new(CloseCode::Overloaded, &error))
    }
}

/// The reason for a caller outside the mesh, which is never refused because of a drain.
fn reason(refused: &StreamRefusal) -> &'static str {
    match refused.code {
        CloseCode::Draining => "policy-unknown",
        code => code.reason(),
    }
}

/// A connection to the application, and its permit from the descriptor budget.
type DialedApplication = (TcpStream, OwnedSemaphorePermit);

/// What the policies require for a new connection.
enum PlaintextHandling {
    /// Relay it unchanged.
    Relay,
    /// Authorize each request if it is HTTP, and relay it otherwise.
    Detect,
    /// Authorize each request if it is HTTP, and refuse it otherwise.
    RequestsOnly(StreamRefusal),
    /// Refuse it, with a response if it is HTTP.
    Refuse(StreamRefusal),
}

/// The two ends of one captured connection.
struct PlaintextCall {
    proxy: Arc<PlaintextProxy>,
    caller: Caller,
    from: SocketAddr,
    to: SocketAddr,
}

impl PlaintextCall {
    /// Serves the connection: admit, authorize, detect the protocol, relay.
    async fn serve(
        self,
        tcp: &Arc<TcpStream>,
        access: &mut AccessLogEntry,
    ) -> Result<(), StreamRefusal> {
        let _permit = self.admit(access).await?;
        let (dialed, lifetime) = match self.handling() {
            PlaintextHandling::Relay => return self.relay(tcp, self.dial().await?, access).await,
            PlaintextHandling::Detect => {
                let dialed = self.dial().await?;
                if !self.starts_with_request(tcp, &dialed.0, access).await? {
                    return self.relay(tcp, dialed, access).await;
                }
                (Some(dialed), None)
            }
            PlaintextHandling::RequestsOnly(refused) => {
                expect_request(tcp, FIRST_REQUEST_TIMEOUT, refused).await?;
                (None, None)
            }
            PlaintextHandling::Refuse(refused) => {
                expect_request(tcp, LONG_DETECTION_TIMEOUT, refused).await?;
                (None, Some(LONG_DETECTION_TIMEOUT))
            }
        };
        Box::pin(http::serve_requests(self, tcp, dialed, lifetime, access)).await;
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
        access.descriptor = Some(self.proxy.descriptor()?);
        if self.mode() == AccessMode::Enforce {
            let known =
                async { self.policies(self.proxy.mesh.wait().await).wait_until_known().await };
            // after a timeout, `handling` refuses
            let _ = timeout(PortPolicies::WAIT, known).await;
            self.describe(access);
        }
        Ok(permit)
    }

    fn mode(&self) -> AccessMode {
        match self.proxy.mode {
            PlaintextMode::Ignore | PlaintextMode::DryRun => AccessMode::DryRun,
            PlaintextMode::Enforce | PlaintextMode::Refuse => AccessMode::Enforce,
        }
    }

    fn policies<'a>(&'a self, inbound: &'a InboundProxy) -> PortPolicies<'a> {
        let scope = PortScope::Application(PortKey::tcp(self.to.port()));
        PortPolicies { inbound, caller: &self.caller, scope, mode: self.mode() }
    }

    /// Records the addresses, and the first service on the port.
    fn describe(&self, access: &mut AccessLogEntry) {
        (access.src_addr, access.dst_addr) = (Some(self.from), Some(self.to));
        let Some(inbound) = self.proxy.mesh.get() else { return };
        let policy = inbound.policy.borrow();
        let first = policy
            .bindings(self.policies(inbound).scope)
            .find(|binding| !binding.service.is_workload_ports());
        access.service = first.map(|binding| (binding.service.clone(), binding.port.port));
        access.is_served = access.service.is_some();
        access.dst_identity = Some(inbound.membership.svid.current().id().clone());
    }

    fn handling(&self) -> PlaintextHandling {
        let enforces = self.mode() == AccessMode::Enforce;
        let inbound = match self.proxy.mesh.get() {
            Some(inbound) => inbound,
            None if enforces => return PlaintextHandling::Refuse(PortPolicies::unknown()),
            None => return PlaintextHandling::Relay,
        };
        let policies = self.policies(inbound);
        let policy = Arc::clone(&inbound.policy.borrow());
        let restricts_http = policy
            .bindings(policies.scope)
            .any(|one| one.port.protocol.may_carry_http() && policy.is_restricted(&one.service));
        match [PortAccess::Opaque, PortAccess::Opening].map(|one| policies.admit(&policy, one)) {
            [Err(refused), Err(_)] => PlaintextHandling::Refuse(refused),
            [Err(refused), Ok(_)] => PlaintextHandling::RequestsOnly(refused),
            // a dry run parses requests only if its result depends on them
            [Ok(Some(_)), Ok(None)] => PlaintextHandling::Detect,
            _ if enforces && restricts_http => PlaintextHandling::Detect,
            _ => PlaintextHandling::Relay,
        }
    }

    /// Connects to the address that the caller dialed, from the caller's address.
    async fn dial(&self) -> Result<DialedApplication, StreamRefusal> {
        let descriptor = self.proxy.descriptor()?;
        let limit = self.proxy.admission.limits.upstream_connect_timeout.get();
        match self.proxy.app.dial_own(self.to, &[self.from.ip().to_canonical()], limit).await {
            Ok(tcp) => Ok((tcp, descriptor)),
            Err(error) => Err(StreamRefusal::new(error.code(), &error)),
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
            () = access.meter.idle(self.idle_timeout()) => Err(io::ErrorKind::TimedOut.into()),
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
        access.mark_connected();
        let count = |side, bytes| match side {
            RelaySide::One => access.meter.add_from_mesh(bytes),
            RelaySide::Other => access.meter.add_to_mesh(bytes),
        };
        let done = CloseCode::Done.reason();
        let ended = {
            let revoked = pin!(self.wait_revoked(access));
            tokio::select! {
                biased;
                refused = poll_when_woken(revoked) => Err(refused),
                relayed = relay_plain(tcp, &application, count) => {
                    Ok(if relayed.is_ok() { done } else { CloseCode::TcpReset.reason() })
                }
                () = access.meter.idle(self.idle_timeout()) => Ok(RelayEnd::Idle.reason()),
            }
        };
        if !matches!(ended, Ok(reason) if reason == done) {
            [tcp, &application].into_iter().for_each(reset_tcp);
        }
        ended.map(|reason| access.set_reason(reason))
    }

    /// Resolves when the policies deny the relayed connection. Records the first dry-run denial.
    async fn wait_revoked(&self, access: &AccessLogEntry) -> StreamRefusal {
        let inbound = self.proxy.mesh.wait().await;
        let recorded = Once::new();
        wait_policy_refusal(inbound, |policy| {
            let evaluated = self.policies(inbound).evaluate(policy, PortAccess::Opaque);
            if let Ok(Some(denial)) = &evaluated {
                recorded.call_once(|| access.record_dry_run_refusal(denial));
            }
            evaluated.err()
        })
        .await
    }
}

/// Fails with `refused` unless the caller starts a request within `limit`.
async fn expect_request(
    tcp: &TcpStream,
    limit: Duration,
    refused: StreamRefusal,
) -> Result<(), StreamRefusal> {
    match timeout(limit, sniff(tcp)).await {
        Ok(Ok(DetectedProtocol::Http)) => Ok(()),
        _ => Err(refused),
    }
}
