//! Connects to the picked endpoint and opens a stream on it, trying others while that is safe.

use super::abandonment::PendingAttempt;
use super::attempts::{
    AttemptRound, EndpointAttempt, FailedAttempts, ROUND_BACKOFF, is_unreachable,
};
use super::candidates::CandidateSelector;
use super::dial::EarlyUse;
use super::endpoint_selection::{EndpointPicker, PeerAccess};
use super::error::{OpenAttemptError, OutboundError, connection_lost, unresponsive};
use super::last_resort;
use super::opener::StreamOpener;
use super::pool::PeerPool;
use super::silent_endpoints::{SilentEndpoints, WaitPermit, wait_for_backlog};
use super::unresponsive_cluster::ClusterFailover;
use crate::access_log::{AccessLogEntry, AwaitedStep};
use crate::load_balancing::ByteCounting;
use crate::metrics::CompressionMetrics;
use crate::peer::{MeshMembership, PeerConnection, PeerTarget, StreamLease, StreamPeer};
use crate::quic_stream::StreamHalves;
use crate::routing::OutboundRoute;
use causeway_balance::EndpointFault;
use causeway_model::{Locality, ReasonCode, ServiceName, SpiffeId};
use causeway_runtime::pin_in_place;
use causeway_transport::{close_reason, close_reason_text};
use causeway_wire::Message;
use causeway_wire::data::{CompressionStart, DataMessage, REQUEST_ACCEPT_DELAY, StreamHeader};
use causeway_wire::view::{EndpointView, ServiceView};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, sleep_until};

/// Opens streams to services on behalf of the workload.
pub(super) struct StreamConnector {
    picker: Arc<EndpointPicker>,
    failover: ClusterFailover,
    silent: SilentEndpoints,
    pool: PeerPool,
    membership: Arc<MeshMembership>,
    compression: CompressionMetrics,
}

impl StreamConnector {
    pub(super) fn new(
        picker: Arc<EndpointPicker>,
        failover: ClusterFailover,
        silent: SilentEndpoints,
        pool: PeerPool,
        membership: Arc<MeshMembership>,
        compression: CompressionMetrics,
    ) -> Self {
        Self { picker, failover, silent, pool, membership, compression }
    }

    /// The workload's current identity.
    pub(super) fn identity(&self) -> SpiffeId {
        self.membership.svid.current().id().clone()
    }

    /// The service by whose member name `peer` should know this workload. A call to a Kubernetes
    /// address in the same cluster keeps the pod's address instead.
    fn member_of(&self, peer: &StreamPeer, route: &OutboundRoute) -> Option<ServiceName> {
        let peer = peer.sidecar()?;
        let is_local_call = !route.is_virtual && peer.cluster == self.membership.cluster;
        if is_local_call || !peer.readers.flow_control().uses_credit() {
            return None;
        }
        self.membership.discovery.member_of(&route.service)
    }

    pub(super) fn picker(&self) -> &EndpointPicker {
        &self.picker
    }

    /// Opens a stream for a connection, request or flow, trying other endpoints while that is safe.
    pub(super) async fn open_with_retries<O: StreamOpener>(
        &self,
        opener: &mut O,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<O::Opened, OutboundError> {
        let mut permit = None;
        let mut deadline = match has_healthy(route) {
            true => self.picker.connect_deadline(),
            false => match Box::pin(self.wait_or_open(opener, route, access, &mut permit)).await? {
                ControlFlow::Break(opened) => return Ok(opened),
                ControlFlow::Continue(deadline) => deadline,
            },
        };
        let mut round = 0;
        loop {
            let FailedAttempts { failure, retryable, all_absent } =
                match Box::pin(self.try_endpoints(opener, route, access, deadline, &[])).await {
                    Ok(opened) => return Ok(opened),
                    Err(failed) => failed,
                };
            let is_backlog = matches!(failure, OutboundError::Backlog { .. });
            if (O::UDP && !is_backlog) || !retryable {
                return Err(failure);
            }
            if all_absent {
                access.await_step(AwaitedStep::Local(failure.reason()));
                let pause = ROUND_BACKOFF.delay_after(round);
                if self.picker.wait_for_next_round(route, pause, deadline).await {
                    round += 1;
                    continue;
                }
            }
            if !Box::pin(self.silent.wait_for_next_round(&failure, route, &mut permit)).await {
                return Err(failure);
            }
            deadline = self.wait_for_endpoints::<O>(route, access, &mut permit).await?;
        }
    }

    /// Like [`Self::wait_for_endpoints`], but first opens the stream on a silent endpoint that
    /// responds.
    async fn wait_or_open<'a, O: StreamOpener>(
        &'a self,
        opener: &mut O,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
        permit: &mut WaitPermit<'a>,
    ) -> Result<ControlFlow<O::Opened, Instant>, OutboundError> {
        let mut view = route.view.clone();
        // first by itself, because the wait may settle for unhealthy endpoints at once
        let mut silent = last_resort::responding(&self.pool, &mut view).await;
        if silent.is_empty() {
            silent = tokio::select! {
                biased;
                found = self.wait_for_endpoints::<O>(route, access, permit) => {
                    return found.map(ControlFlow::Continue);
                }
                silent = last_resort::wait_responding(&self.pool, view) => silent,
            };
        }
        tracing::debug!(count = silent.len(), "using endpoints without a lease");
        let deadline = self.picker.connect_deadline();
        match Box::pin(self.try_endpoints(opener, route, access, deadline, &silent)).await {
            Ok(opened) => Ok(ControlFlow::Break(opened)),
            Err(failed) if !failed.retryable || is_final_refusal(&failed.failure) => {
                Err(failed.failure)
            }
            Err(_) => {
                self.wait_for_endpoints::<O>(route, access, permit).await.map(ControlFlow::Continue)
            }
        }
    }

    /// Waits until there is an endpoint to try, and returns the deadline for that.
    async fn wait_for_endpoints<'a, O: StreamOpener>(
        &'a self,
        route: &mut OutboundRoute,
        access: &mut AccessLogEntry,
        permit: &mut WaitPermit<'a>,
    ) -> Result<Instant, OutboundError> {
        if has_healthy(route) {
            return Ok(self.picker.connect_deadline());
        }
        access.await_step(AwaitedStep::Local(ReasonCode::NoEndpoint));
        loop {
            let deadline = self.picker.connect_deadline();
            let found = Box::pin(self.picker.wait_for_endpoints(route, deadline)).await;
            if found.is_ok() || O::UDP || !Box::pin(self.silent.wait_for_lease(route, permit)).await
            {
                return found.map(|()| deadline);
            }
        }
    }

    /// Makes one round of attempts: pick an endpoint, connect, open a stream.
    async fn try_endpoints<O: StreamOpener>(
        &self,
        opener: &mut O,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
        deadline: Instant,
        last_resort: &[EndpointView],
    ) -> Result<O::Opened, FailedAttempts> {
        let balancer = self.picker.balancer(route);
        let mut round = AttemptRound::new(balancer, opener.avoided(), deadline);
        round.pinned = opener.pinned();
        round.last_resort = last_resort.to_vec();
        let counting = if O::UDP { ByteCounting::Batched } else { ByteCounting::Live };
        while let Some((peer_access, mut attempt)) =
            self.picker.pick_endpoint(&mut round, opener.session(), counting, route, access)
        {
            // boxed, so that the state for opening is freed afterwards
            let opened = pin_in_place(|| async {
                let tried = &mut round.tried;
                let has_waited = matches!(peer_access, PeerAccess::Dial(..))
                    || round.failure.as_ref().is_some_and(is_unreachable);
                let peer = self
                    .connect(peer_access, opener.early_use(), &attempt, tried, route, access)
                    .await?;
                if has_waited {
                    self.silent.extend_deadline(&mut attempt);
                }
                let opened = self.open_stream(opener, &peer, &attempt, tried, route, access).await;
                if opened.is_err() && peer.sidecar().is_some_and(|peer| peer.was_silent()) {
                    self.silent.extend_deadline(&mut attempt);
                    round.deadline = attempt.deadline;
                }
                if opened.is_err() && peer.sidecar().is_some_and(has_backlog) {
                    round.deadline = self.picker.connect_deadline();
                }
                opened
            });
            match opened.await {
                Ok(opened) => return Ok(opened),
                Err(error) => round.record_failure(attempt.target, error)?,
            }
        }
        Err(self.picker.end_round(round, route))
    }

    /// Returns the connection to the picked endpoint, dialing if needed. Adds targets that should
    /// not be retried to `tried`.
    async fn connect(
        &self,
        peer_access: PeerAccess,
        early: EarlyUse,
        attempt: &EndpointAttempt,
        tried: &mut Vec<PeerTarget>,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<StreamPeer, OpenAttemptError> {
        let target = attempt.target;
        access.await_step(AwaitedStep::Local(ReasonCode::ConnectTimeout));
        // a gateway may pick another endpoint next time, and a suspect connection may recover or be
        // replaced before the deadline
        let gateway_picks =
            matches!((&peer_access, target), (PeerAccess::Dial(..), PeerTarget::Service(..)));
        if !gateway_picks && !self.pool.is_suspect(target) {
            tried.push(target);
        }
        let peer = match peer_access {
            PeerAccess::Connected(peer) => Ok(StreamPeer::Sidecar(peer)),
            PeerAccess::InProcess(ingress) => Ok(StreamPeer::Ingress(ingress)),
            PeerAccess::Dial(dial, class) => self
                .failover
                .dial(dial, class, early, attempt, route)
                .await
                .map(StreamPeer::Sidecar),
        };
        let peer = peer.and_then(|peer| self.check_identity(&peer, route).map(|()| peer));
        let peer = peer.map_err(|failure| {
            if attempt.is_only_choice && matches!(failure, OutboundError::Timeout { .. }) {
                // the dial is still in progress and there is no alternative
                tried.retain(|tried| *tried != target);
            }
            if let (OutboundError::WrongIdentity { .. }, Some(pick)) = (&failure, access.pick()) {
                pick.record_failure(EndpointFault::Refused);
            }
            OpenAttemptError { failure, retryable: true }
        })?;
        access.dst = Some((peer.cluster(), peer.instance()));
        access.dst_identity = Some(peer.identity().clone());
        access.peer_locality = peer_locality(&peer, route);
        access.peer_description = peer.description();
        // now that it is connected, the service target would lead to the same peer
        tried.extend([target, PeerTarget::Endpoint(peer.cluster(), peer.instance())]);
        Ok(peer)
    }

    /// Opens a stream on `peer`, and reports the result to the balancer.
    async fn open_stream<O: StreamOpener>(
        &self,
        opener: &mut O,
        peer: &StreamPeer,
        attempt: &EndpointAttempt,
        tried: &mut Vec<PeerTarget>,
        route: &OutboundRoute,
        access: &mut AccessLogEntry,
    ) -> Result<O::Opened, OpenAttemptError> {
        tracing::debug!(
            endpoint = %peer.instance(), cluster = %peer.cluster(), identity = %peer.identity(),
            "opening a stream"
        );
        let began = Instant::now();
        let sidecar = peer.sidecar();
        let received = sidecar.map_or(0, |peer| peer.received());
        access.mark_sent(began.into_std());
        access.await_step(match sidecar {
            Some(peer) => AwaitedStep::Acceptance(Arc::downgrade(peer), received),
            None => AwaitedStep::Local(ReasonCode::UpstreamTimeout),
        });
        let may_abandon = attempt.may_abandon && opener.is_retryable();
        let result = {
            let opened = pin!(send_header(opener, peer, attempt, began, route, access, self));
            match sidecar {
                Some(peer) => {
                    self.failover
                        .unless_unresponsive(opened, peer, received, access, may_abandon, route)
                        .await
                }
                None => opened.await,
            }
        };
        let result = result.map_err(|error| self.with_names(error, peer, route));
        if matches!(
            &result, Err(error) if matches!(error.failure, OutboundError::Unresponsive { .. })
        ) {
            // the next attempt replaces the connection
            tried.retain(|tried| *tried != attempt.target && Some(*tried) != access.endpoint());
        }
        if let Err(error) = &result
            && error.failure.reason() == ReasonCode::Draining
            && let Some(peer) = sidecar
        {
            // the calls behind this one will be refused in time too, and can then be repeated
            peer.readers.flow_control().on_acceptance(began.elapsed());
        }
        if result.is_ok() {
            record_acceptance(access, peer, began);
        }
        let Some(pick) = access.pick() else { return result };
        match &result {
            Ok(_) => {
                // a request has always sent its head
                let has_sent = access.http.is_some() || access.meter.bytes().0 > 0;
                pick.record_accepted(began.into_std(), has_sent);
            }
            Err(OpenAttemptError { failure, .. }) => {
                // if unread data fills the receive window, no reply can arrive
                let alive = sidecar.is_none_or(|peer| {
                    peer.received() != received && !peer.readers.lacks_windows()
                });
                if let Some(fault) = attempt.fault(failure, began, alive) {
                    pick.record_failure(fault);
                }
            }
        }
        result
    }

    /// Checks that the peer may serve the service *now*. The connection may have been dialed for
    /// another service, or before the allowed identities changed.
    fn check_identity(
        &self,
        peer: &StreamPeer,
        route: &OutboundRoute,
    ) -> Result<(), OutboundError> {
        let view = route.view.borrow();
        let mut offers = view.iter().flat_map(|view| &view.offers);
        if offers.any(|offer| {
            offer.cluster.id == peer.cluster() && offer.identities.contains(peer.identity())
        }) {
            return Ok(());
        }
        Err(OutboundError::WrongIdentity {
            endpoint: peer.to_string(),
            identity: peer.identity().clone(),
            service: route.service.clone(),
        })
    }

    /// Adds the service, cluster and client names to a refusal.
    fn with_names(
        &self,
        attempt: OpenAttemptError,
        peer: &StreamPeer,
        route: &OutboundRoute,
    ) -> OpenAttemptError {
        let OutboundError::Refused { code, .. } = attempt.failure else { return attempt };
        let view = route.view.borrow();
        let mut offers = view.iter().flat_map(|view| &view.offers);
        let cluster = offers.find(|offer| offer.cluster.id == peer.cluster());
        let cluster = cluster
            .map_or_else(|| peer.cluster().to_string(), |offer| offer.cluster.name.to_string());
        let caller = self.identity();
        let instance = peer.instance();
        let endpoint =
            format!("{route} of cluster {cluster} (endpoint {instance}), called by {caller},");
        OpenAttemptError { failure: OutboundError::Refused { endpoint, code }, ..attempt }
    }
}

/// Whether waiting would not help. An endpoint that drains may have a successor.
fn is_final_refusal(failure: &OutboundError) -> bool {
    matches!(failure, OutboundError::Refused { .. }) && failure.reason() != ReasonCode::Draining
}

/// Also marks the view as seen.
fn has_healthy(route: &mut OutboundRoute) -> bool {
    let has_healthy = |view: &Arc<ServiceView>| CandidateSelector::has_healthy(view, route.port);
    route.view.borrow_and_update().as_ref().is_some_and(has_healthy)
}

/// Records that `peer` has accepted a stream that was opened at `began`.
fn record_acceptance(access: &mut AccessLogEntry, peer: &StreamPeer, began: Instant) {
    if access.peer_description.is_none() {
        // the first stream is opened before the peer's hello arrives
        access.peer_description = peer.description();
    }
    access.await_step(match peer.sidecar() {
        Some(peer) => AwaitedStep::PeerResponse(Arc::downgrade(peer)),
        None => AwaitedStep::Response,
    });
    // an earlier acceptance comes together with the response
    if began.elapsed() >= REQUEST_ACCEPT_DELAY {
        access.mark_waiting();
        if let Some(peer) = peer.sidecar() {
            peer.readers.flow_control().on_acceptance(began.elapsed());
        }
    }
}

/// Where `peer` runs, according to the registry. It is looked up once per connection.
fn peer_locality(peer: &StreamPeer, route: &OutboundRoute) -> Option<Arc<Locality>> {
    if let Some(known) = peer.locality() {
        return Some(known);
    }
    let view = route.view.borrow();
    let offer = view.as_ref()?.offers.iter().find(|offer| offer.cluster.id == peer.cluster())?;
    // a gateway may have picked an endpoint that is not in the view
    let locality = match offer.endpoints.iter().find(|known| known.instance == peer.instance()) {
        Some(endpoint) => endpoint.locality.clone(),
        None => Locality { region: offer.cluster.locality.region.clone(), zone: "unknown".into() },
    };
    // the endpoints of another cluster may arrive after the connection is made
    if offer.endpoints.is_empty() {
        return Some(Arc::clone(
            peer.sidecar()?.cluster_locality.get_or_init(|| Arc::new(locality)),
        ));
    }
    Some(Arc::clone(peer.sidecar()?.locality.get_or_init(|| Arc::new(locality))))
}

/// Sends the header on a new stream and awaits the reply. While alternatives remain, the server's
/// sidecar gets only the attempt timeout to connect, and then reports that nothing was delivered.
async fn send_header<O: StreamOpener>(
    opener: &mut O,
    peer: &StreamPeer,
    attempt: &EndpointAttempt,
    began: Instant,
    route: &OutboundRoute,
    access: &AccessLogEntry,
    connector: &StreamConnector,
) -> Result<O::Opened, OpenAttemptError> {
    let until = attempt.until(began);
    let (mut halves, lease) = open_halves(peer, attempt, until).await?;
    let left = match until.saturating_duration_since(Instant::now()) {
        left if left < attempt.timeout / 2 && peer.sidecar().is_some_and(has_backlog) => {
            attempt.timeout
        }
        left => left,
    };
    if !O::UDP
        && let Some(sidecar) = peer.sidecar()
        && sidecar.compressed.get().is_some_and(|services| services.contains(&route.service))
        && let Ok(start) = DataMessage::from(CompressionStart).to_frame()
    {
        halves.0.compress(Some(start), connector.compression.counters(&route.service));
        tracing::debug!("compressing the stream");
        halves.1.decompress();
    }
    let header = StreamHeader {
        service: route.service.clone(),
        port: route.port.port,
        protocol: O::stream_protocol(access.protocol),
        trace: Some(access.trace.for_stream_header()),
        deadline_ms: deadline_millis(left),
        member_of: connector.member_of(peer, route),
        client: if peer.supports(causeway_wire::data::STREAM_CREDIT) { route.client } else { None },
    };
    let silent = (!O::UDP).then_some(&connector.silent);
    let changes_state = access.http.is_some() && !matches!(opener.early_use(), EarlyUse::Safe);
    let pending = PendingAttempt { peer, attempt, route, silent, changes_state };
    let opened = opener.open(halves, lease, &header, &access.meter, &pending);
    let overdue = async {
        if !O::UDP {
            return connector.silent.wait_overdue(peer, attempt, began).await;
        }
        sleep_until(attempt.deadline).await;
        if let Some(sidecar) = peer.sidecar() {
            Box::pin(wait_for_backlog(sidecar)).await;
        }
    };
    tokio::select! {
        biased;
        opened = opened => opened,
        () = overdue => {
            let what = "the service did not respond";
            let failure = OutboundError::Timeout { what, limit: attempt.limit };
            Err(OpenAttemptError { failure, retryable: false })
        }
    }
}

/// Opens a new stream to `peer`. At the stream limit it waits until `until`, or fails fast if there
/// are alternatives and the previous open failed too.
async fn open_halves(
    peer: &StreamPeer,
    attempt: &EndpointAttempt,
    until: Instant,
) -> Result<(StreamHalves, StreamLease), OpenAttemptError> {
    let sidecar = match peer {
        StreamPeer::Sidecar(sidecar) => sidecar,
        StreamPeer::Ingress(ingress) => {
            return Ok((ingress.open(), StreamLease::in_process(Arc::clone(ingress))));
        }
    };
    // a waiting stream counts toward the peer's load
    let lease = sidecar.lease();
    let opened = tokio::select! {
        biased;
        opened = sidecar.connection.open_bi() => opened,
        // an unresponsive peer will not raise the stream limit
        () = sidecar.wait_suspect(), if attempt.may_abandon => return Err(unresponsive(sidecar)),
        () = sidecar.wait_stream_limit(until, attempt.has_alternatives()) => {
            let endpoint = sidecar.to_string();
            let failure = if has_backlog(sidecar) {
                OutboundError::Backlog { endpoint }
            } else {
                OutboundError::StreamLimit { endpoint }
            };
            return Err(OpenAttemptError { failure, retryable: true });
        }
    };
    sidecar.clear_stream_limit();
    let halves = opened.map_err(|error| OpenAttemptError {
        failure: connection_lost(peer, close_reason(&error), close_reason_text(&error)),
        retryable: true,
    })?;
    Ok((sidecar.readers.flow_control().wrap(halves), lease))
}

fn has_backlog(peer: &Arc<PeerConnection>) -> bool {
    peer.readers.flow_control().has_backlog()
}

fn deadline_millis(left: Duration) -> u32 {
    // 0 would mean no deadline
    u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1)
}
