//! The inbound proxy: serves the streams of peer sidecars, and of the ingress in this process.
//!
//! The steps of a connection are called from this file, in this order:
//!
//! | step                       | called in          | details in           |
//! |----------------------------|--------------------|----------------------|
//! | accept                     | `accept_streams`   | `peers`              |
//! | read the header            | `serve_stream`     |                      |
//! | authorize                  | `serve_connection` | `authorization`      |
//! | connect to the application | `serve_connection` | `application`        |
//! | relay                      | `serve_connection` | `crate::relay`       |
//!
//! After the header, UDP flows continue in `udp`, and HTTP requests in `stream_request`. Callers
//! without a sidecar arrive in `plaintext`. The requests of all callers share the pipeline in
//! `http`. A refused peer gets a code; the details go to the log.

mod application;
mod authorization;
mod call;
mod dry_run;
mod end_user;
mod http;
mod identity_guard;
mod identity_limit;
mod load;
mod member_callers;
mod memory_admission;
mod metrics_guard;
mod peers;
mod plaintext;
mod platform_callers;
mod policy_barrier;
mod refusal;
mod request;
mod session_end;
mod silence_hold;
mod stream_limit;
mod stream_request;
mod udp;
mod unmeshed_caller;

pub(crate) use application::{AppConnector, ClosedPortGuard};
pub(crate) use end_user::EndUserVerifier;
pub(crate) use identity_limit::IdentityCounts;
pub(crate) use load::ApplicationLoad;
pub(crate) use member_callers::CallerVipResolver;
pub(crate) use metrics_guard::MetricsGuard;
pub(crate) use plaintext::PlaintextProxy;
pub(crate) use platform_callers::PlatformCallers;
pub(crate) use silence_hold::SilenceHold;

use crate::access_log::{AccessLogEntry, DryRunDenial};
use crate::config::{InboundConfig, SidecarLimits};
use crate::descriptors::DescriptorBudget;
use crate::metrics::{SidecarMetrics, TrafficDirection};
use crate::outbound::ExternalAuthorizer;
use crate::peer::{
    LocalIngress, MeshMembership, PeerConnection, SpareWindows, StreamLease, StreamPeer,
};
use crate::quic_stream::{RelayEnd, RelayStream, StreamHalves};
use crate::relay::{RelayContext, RelayPrelude, relay, reset_tcp};
use crate::routing::ClientRateLimits;
use crate::udp::FlowLimits;
use crate::wake_filter::poll_when_woken;
use application::ConnectionUsers;
use authorization::{CallPolicies, authorize_opaque, wait_revoked};
use call::{InboundCall, port_of};
use causeway_model::{Defaults, Protocol, ReasonCode, ServiceName};
use causeway_policy::InboundPolicy;
use causeway_runtime::memory::{AdmissionClass, has_room_for};
use causeway_runtime::workers::spawn_boxed_in_place;
use causeway_runtime::{Drain, InSpan, Tasks, Workers, pin_in_place};
use causeway_transport::{
    DataRecvStream, DataSendStream, FrameError, TransportSettings, VarInt, read_frame,
};
use causeway_wire::data::{
    CompressionStart, DataMessage, EarlyDataPolicy, MAX_STREAM_HEADER, StreamAnswer, StreamHeader,
};
use causeway_wire::{CloseCode, Message};
use dry_run::record_dry_run_on_data;
use memory_admission::{admit_stream, backlog_of, defer_stream};
use refusal::{StreamRefusal, record_unsent_reply, refuse_stream, refuse_without_header};
use session_end::end_after_port_report;
use silence_hold::CallPath;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use stream_limit::{StreamLimitStep, next_step};
use stream_request::serve_stream_request;
use tokio::net::TcpStream;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::timeout;
use udp::serve_flow;

/// Yield after this many new streams, so that earlier ones can make progress.
const STREAMS_PER_YIELD: usize = 8;

/// State shared by all inbound connections.
pub(crate) struct InboundProxy {
    pub(crate) membership: Arc<MeshMembership>,
    pub(crate) policy: watch::Receiver<Arc<InboundPolicy>>,
    pub(crate) silence_hold: Arc<SilenceHold>,
    /// The cluster's choice of default behavior.
    pub(crate) defaults: watch::Receiver<Defaults>,
    /// Verifies end-user tokens.
    pub(crate) end_users: EndUserVerifier,
    /// Asks the authorization servers of access policies.
    pub(crate) authorizer: Arc<ExternalAuthorizer>,
    /// Per-client rate limits.
    pub(crate) clients: ClientRateLimits,
    /// The platform's network policies, if the registry resolves addresses.
    pub(crate) callers: Option<PlatformCallers>,
    pub(crate) members: CallerVipResolver,
    pub(crate) app: AppConnector,
    pub(crate) load: ApplicationLoad,
    pub(crate) config: InboundConfig,
    pub(crate) limits: SidecarLimits,
    /// A peer's limits after its hello. Its stream limit grows from there with use.
    pub(crate) transport: TransportSettings,
    /// Which streams are served from 0-RTT data.
    pub(crate) early_data: EarlyDataPolicy,
    /// The services whose small packets are sent twice.
    pub(crate) redundancy: Vec<ServiceName>,
    /// Extra receive windows for stalled readers.
    pub(crate) spare_windows: SpareWindows,
    pub(crate) metrics: SidecarMetrics,
    pub(crate) drain: Drain,
    pub(crate) tasks: Tasks,
    pub(crate) workers: Arc<Workers>,
    /// One permit for each peer that may be connected.
    pub(crate) peers: Arc<Semaphore>,
    /// Connection counts by identity.
    pub(crate) identity_counts: IdentityCounts,
    /// Limits on UDP flows.
    pub(crate) flows: FlowLimits,
    /// One permit for each stream that may be open.
    pub(crate) streams: Arc<Semaphore>,
    /// Each connection takes one descriptor from this budget.
    pub(crate) descriptors: DescriptorBudget,
}

impl InboundProxy {
    /// Unlike a borrow, the result does not block policy updates.
    fn current_policy(&self) -> Arc<InboundPolicy> {
        Arc::clone(&self.policy.borrow())
    }

    /// The way by which an ingress in this process opens streams to this proxy.
    pub(crate) fn local_ingress(self: &Arc<Self>) -> LocalIngress {
        // weak, because this proxy holds the outbound one for its authorization servers
        let this = Arc::downgrade(self);
        LocalIngress::new(&self.membership, move |ingress, halves| {
            if let Some(this) = this.upgrade() {
                this.spawn_stream(StreamLease::in_process(ingress), halves);
            }
        })
    }

    fn path_from(&self, peer: &PeerConnection) -> CallPath {
        if peer.cluster == self.membership.cluster {
            CallPath::OwnCluster
        } else {
            CallPath::OtherCluster
        }
    }

    fn spawn_stream(self: Arc<Self>, lease: StreamLease, halves: StreamHalves) {
        self.workers.count_stream();
        spawn_boxed_in_place(pin_in_place(|| async move {
            let call = pin!(serve_stream(&self, lease.peer(), halves));
            let path = match lease.peer().sidecar() {
                Some(peer) => self.path_from(peer),
                None => CallPath::OutsideOverlay,
            };
            self.silence_hold.apply(path, call).await;
        }));
    }

    /// Serves each stream of `peer` in a task of its own, until the connection closes.
    async fn accept_streams(
        self: &Arc<Self>,
        peer: &Arc<PeerConnection>,
    ) -> causeway_transport::ConnectionError {
        let mut allowed = self.transport.max_streams;
        let mut batch = 0;
        loop {
            batch = (batch + 1) % STREAMS_PER_YIELD;
            if batch == 0 {
                tokio::task::yield_now().await;
            }
            let step =
                next_step(peer.streams(), allowed, self.limits.max_streams_per_peer, has_room_for);
            if let StreamLimitStep::Raise(raised) = step {
                allowed = raised;
                peer.connection.set_max_concurrent_bi_streams(VarInt::from_u32(allowed));
            }
            peer.readers.flow_control().set_lacks_streams(step == StreamLimitStep::Wait);
            let accepted = tokio::select! {
                biased;
                accepted = peer.connection.accept_bi() => accepted,
                () = peer.readers.flow_control().withhold_streams(),
                if step == StreamLimitStep::Wait => continue,
            };
            let halves = match accepted {
                Ok(halves) => peer.readers.flow_control().wrap(halves),
                Err(error) => return error,
            };
            let lease = peer.lease();
            Arc::clone(self).spawn_stream(lease, halves);
        }
    }
}

/// Serves a stream: reads its header, which tells whether it carries a connection, a request or a
/// flow.
pub(crate) async fn serve_stream(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    (mut send, mut recv): StreamHalves,
) {
    // an outage can begin within a header
    let limit = inbound.transport.idle_timeout;
    let first = timeout(limit, read_first_message(inbound, peer, &mut send, &mut recv)).await;
    match &first {
        Ok(Ok(DataMessage::HalfClosed(half))) => return peer.half_closed().insert(half.stream),
        Ok(Ok(DataMessage::Unpin(pin))) => {
            let users = ConnectionUsers::Pinned(pin.id);
            let app = &inbound.app;
            let target = app.request_target((&pin.service, pin.port), users, Some(pin.id), None);
            return target.iter().for_each(|target| app.pool().close(&target.key));
        }
        _ => {}
    }
    let mut access = AccessLogEntry::for_connection(
        TrafficDirection::Inbound,
        &inbound.metrics,
        inbound.drain.guard(),
    );
    access.src = Some(peer.identity().clone());
    access.src_instance = Some((peer.cluster(), peer.instance()));
    access.peer_locality = peer.locality();
    access.peer_description = peer.description();
    access.dst_identity = Some(inbound.membership.svid.current().id().clone());
    let Ok(Ok(DataMessage::Header(header))) = &first else {
        return refuse_without_header(RelayStream::new((send, recv)), first, peer, &mut access);
    };
    access.service = Some((header.service.clone(), header.port));
    access.is_served = inbound.policy.borrow().serves(&header.service);
    access.protocol = header.protocol;
    access.trace.read_stream_header(header);
    let _call = (header.protocol != Protocol::Udp).then(|| inbound.drain.call_guard());
    let span = access.log_span();
    prepare_call(inbound, peer, header, &access).in_span(span).await;
    // requests and flows are boxed to keep the future of long-lived TCP streams small
    if matches!(header.protocol, Protocol::Http | Protocol::Grpc) {
        let serve = || serve_stream_request(inbound, peer, (send, recv), header, &mut access);
        return pin_in_place(serve).in_span(span).await;
    }
    let mut stream = RelayStream::new((send, recv));
    if inbound.early_data != EarlyDataPolicy::All && !peer.wait_handshake().await {
        return record_unsent_reply(peer, &mut access);
    }
    let _slot = match backlog_of(peer) {
        Some(backlog) => {
            let class = AdmissionClass::for_call((&header.service, header.port, peer.identity()));
            let Ok(slot) = admit_stream(backlog, class, &mut access).await else {
                return Box::pin(defer_stream(stream, peer)).await;
            };
            slot
        }
        None => None,
    };
    if header.protocol == Protocol::Udp {
        return Box::pin(serve_flow(inbound, peer, stream, header, &mut access))
            .in_span(span)
            .await;
    }
    serve_connection(inbound, peer, &mut stream, header, &mut access).in_span(span).await;
}

/// Waits for what the decision on a stream needs: the policies, and the platform's view of `peer`.
async fn prepare_call(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    header: &StreamHeader,
    access: &AccessLogEntry,
) {
    tracing::debug!(
        identity = %peer.identity(), service = %header.service, port = header.port,
        protocol = %header.protocol, in_process = peer.sidecar().is_none(),
        "accepted a stream"
    );
    CallPolicies::of(&InboundCall::on_stream(inbound, peer, header)).wait_until_known().await;
    let Some(peer) = peer.sidecar() else { return };
    if inbound.redundancy.contains(&header.service) {
        peer.readers.flow_control().request_redundancy();
    }
    if let Some(service) = &header.member_of
        && peer.member_ips.get().is_none()
        && *inbound.defaults.borrow() >= Defaults::V0_3
    {
        Box::pin(inbound.members.prepare(peer, service)).await;
    }
    if let Some(callers) = &inbound.callers {
        let port = inbound.policy.borrow().application_port(&header.service, port_of(header));
        callers.prepare(peer, port, access).await;
    }
}

/// Reads a stream's first message, and starts compression if both sides want it.
async fn read_first_message(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    send: &mut DataSendStream,
    recv: &mut DataRecvStream,
) -> Result<DataMessage, FrameError> {
    let compressed = &inbound.membership.compressed;
    let is_offered = !compressed.is_empty() && peer.cluster() != inbound.membership.cluster;
    match read_frame(recv, MAX_STREAM_HEADER).await? {
        DataMessage::CompressionStart(_) if is_offered => recv.decompress(),
        first => return Ok(first),
    }
    match read_frame(recv, MAX_STREAM_HEADER).await? {
        DataMessage::Header(header)
            if compressed.contains(&header.service) && header.protocol != Protocol::Udp =>
        {
            send.compress(None, inbound.metrics.compression.counters(&header.service));
            Ok(header.into())
        }
        // refused like any stream without a header
        _ => Ok(CompressionStart.into()),
    }
}

/// Serves a TCP connection: authorize, connect to the application, relay.
async fn serve_connection(
    inbound: &InboundProxy,
    peer: &StreamPeer,
    stream: &mut RelayStream,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) {
    let call = InboundCall::on_stream(inbound, peer, header);
    let would_refuse = match authorize_opaque(&call) {
        Ok(would_refuse) => would_refuse.map(Box::new),
        Err(refused) => return refuse_stream(stream, refused, access).await,
    };
    let (tcp, _permit) = match connect_to_application(&call, header, access).await {
        Ok(connected) => connected,
        Err(refused) => return refuse_stream(stream, refused, access).await,
    };
    let Some(prelude) = send_acceptance(stream, would_refuse.is_some()).await else {
        if peer.local_close().is_none() && stream.is_abandoned().await {
            return access.set_reason(ReasonCode::Done);
        }
        record_unsent_reply(peer, access);
        return reset_tcp(&tcp);
    };
    let prelude = match identity_guard::needs_tls(inbound, header) {
        false => prelude,
        true => match Box::pin(identity_guard::expect_tls(stream, prelude)).await {
            Ok(prelude) => Some(prelude),
            Err(refused) => return abort_connection(stream, &tcp, &refused, access),
        },
    };
    let ended = {
        let revoked = pin!(wait_revoked(&call));
        let idle = inbound.limits.idle_timeout.get();
        let relay = || relay_connection(&tcp, stream, prelude, would_refuse, access, peer, idle);
        tokio::select! {
            biased;
            refused = poll_when_woken(revoked) => Err(refused),
            end = end_after_port_report(&inbound.app, header, &tcp, relay) => Ok(end),
        }
    };
    match ended {
        Ok(end) => {
            drop(tcp);
            access.record_relay_end(end, peer);
            if end == RelayEnd::Done {
                stream.done().await;
            }
        }
        Err(refused) => abort_connection(stream, &tcp, &refused, access),
    }
}

/// Resets both sides of an accepted connection.
fn abort_connection(
    stream: &mut RelayStream,
    tcp: &TcpStream,
    refused: &StreamRefusal,
    access: &mut AccessLogEntry,
) {
    access.record_failure(refused.code.reason(), &refused.detail);
    stream.abort(refused.code);
    reset_tcp(tcp);
}

/// Connects to the application, if the limits allow another stream. Returns the stream's permit
/// too.
async fn connect_to_application(
    call: &InboundCall<'_>,
    header: &StreamHeader,
    access: &mut AccessLogEntry,
) -> Result<(TcpStream, OwnedSemaphorePermit), StreamRefusal> {
    let permit =
        Arc::clone(&call.inbound.streams).try_acquire_owned().map_err(|_| CloseCode::Overloaded)?;
    let server = call.inbound.app.pick_server(&header.service, header.port);
    let (tcp, descriptor) = call.dial(server).await?;
    access.descriptor = Some(descriptor);
    access.mark_connected();
    Ok((tcp, permit))
}

/// Accepts the stream and returns any data already received; `None` if the reply could not be sent.
/// Unless `at_once`, the acceptance after a short request waits to share a packet with the
/// application's response.
async fn send_acceptance(
    stream: &mut RelayStream,
    at_once: bool,
) -> Option<Option<Box<RelayPrelude>>> {
    let accepted = DataMessage::from(StreamAnswer::Accepted).to_frame().ok()?;
    let mut prelude = if at_once { None } else { RelayPrelude::from_stream(stream) };
    match &mut prelude {
        Some(prelude) if prelude.may_delay => prelude.rest.push(accepted),
        _ => stream.halves().0.write_chunk(accepted).await.ok()?,
    }
    Some(prelude)
}

/// Relays an accepted connection until it ends, recording any dry-run refusal.
async fn relay_connection(
    tcp: &TcpStream,
    stream: &mut RelayStream,
    mut prelude: Option<Box<RelayPrelude>>,
    would_refuse: Option<Box<DryRunDenial>>,
    access: &mut AccessLogEntry,
    peer: &StreamPeer,
    idle: Duration,
) -> RelayEnd {
    if let Some(decision) = would_refuse {
        match Box::pin(record_dry_run_on_data(tcp, stream, &decision, access, peer, idle)).await {
            Ok(data) => prelude = data,
            Err(end) => return end,
        }
    }
    relay(
        tcp,
        stream,
        prelude,
        RelayContext { meter: &access.meter, readers: peer.readers() },
        idle,
    )
    .await
}
