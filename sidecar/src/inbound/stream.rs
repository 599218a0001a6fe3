//! One inbound stream: header, authorization, connection to the application, and the relay, which
//! ends if authorization is revoked.

use super::InboundProxy;
use crate::access_log::{AccessLogEntry, TrafficDirection};
use crate::peer::PeerConnection;
use crate::relay::{
    FirstSender, RelayEnd, RelayPrelude, RelayStream, read_frame, relay, reset_tcp,
    wait_first_sender,
};
use crate::wake_filter::poll_when_woken;
use causeway_model::{PortKey, Protocol, ServiceName};
use causeway_policy::{AccessOutcome, InboundPolicy, Operation, RefuseReason};
use causeway_transport::{RecvStream, SendStream};
use causeway_wire::data::{DataMessage, MAX_STREAM_HEADER, StreamAnswer, StreamHeader};
use causeway_wire::{CloseCode, Message};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::net::TcpStream;
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;

/// How long a peer may take to send the header of a new stream.
pub(crate) const HEADER_TIMEOUT: Duration = Duration::from_secs(5);

/// A refused stream: the code for the peer and the details for the operator.
pub(crate) struct StreamRefusal {
    pub(crate) code: CloseCode,
    pub(crate) detail: String,
    /// The access policy decision, if that is the cause.
    pub(crate) ruling: Option<Box<AccessOutcome>>,
}

impl StreamRefusal {
    /// A refusal with `code`. `detail` goes to the log.
    pub(crate) fn new(code: CloseCode, detail: &impl ToString) -> Self {
        Self { code, detail: detail.to_string(), ruling: None }
    }
}

impl From<CloseCode> for StreamRefusal {
    fn from(code: CloseCode) -> Self {
        Self::new(code, &"")
    }
}

impl From<RefuseReason> for StreamRefusal {
    fn from(reason: RefuseReason) -> Self {
        let code = match &reason {
            // the policy will arrive shortly; until then, let the client try another endpoint
            RefuseReason::PolicyUnknown { .. } => CloseCode::Draining,
            reason => CloseCode::from_reason(reason.reason()).unwrap_or(CloseCode::Denied),
        };
        let detail = reason.to_string();
        let ruling = match reason {
            RefuseReason::Denied { ruling, .. } => Some(Box::new(ruling)),
            _ => None,
        };
        Self { code, detail, ruling }
    }
}

/// Serves a stream until it ends.
pub(crate) async fn serve(
    inbound: &InboundProxy,
    peer: &Arc<PeerConnection>,
    (send, mut recv): (SendStream, RecvStream),
) {
    let header = timeout(HEADER_TIMEOUT, read_frame(&mut recv, MAX_STREAM_HEADER)).await;
    if let Ok(Ok(DataMessage::HalfClosed(half))) = &header {
        return peer.half_closed.insert(half.stream);
    }
    let mut access = AccessLogEntry::for_connection(
        TrafficDirection::Inbound,
        &inbound.metrics,
        inbound.drain.guard(),
    );
    access.src = Some(peer.identity.clone());
    access.src_instance = Some((peer.cluster, peer.instance));
    access.dst_identity = Some(inbound.membership.svid.current().id().clone());
    if let Ok(Ok(DataMessage::Header(header))) = &header
        && matches!(header.protocol, Protocol::Http | Protocol::Grpc)
    {
        access.service = Some((header.service.clone(), header.port));
        access.is_served = inbound.policy.borrow().serves(&header.service);
        access.protocol = header.protocol;
        // boxed to keep the future of long-lived TCP streams small
        return Box::pin(crate::http_proxy::inbound_request::serve(
            inbound,
            peer,
            (send, recv),
            header,
            &mut access,
        ))
        .await;
    }
    let mut stream = RelayStream::new((send, recv));
    match header {
        Ok(Ok(DataMessage::Header(header))) => {
            serve_opaque(inbound, peer, stream, header, &mut access).await
        }
        Ok(Ok(_)) => {
            access.record_failure(
                CloseCode::ProtocolViolation.reason(),
                &"the stream did not begin with its header",
            );
            stream.abort(CloseCode::ProtocolViolation);
        }
        Ok(Err(error)) => match peer.local_close() {
            Some(ending) => access.record_failure(ending.code.reason(), &ending.text),
            None => access.record_failure(error.reason(), &error),
        },
        Err(_) => {
            access.record_failure(
                "header-timeout",
                &format!("no stream header within {HEADER_TIMEOUT:?}"),
            );
            stream.abort(CloseCode::ProtocolViolation);
        }
    }
}

async fn serve_opaque(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    mut stream: RelayStream,
    header: StreamHeader,
    access: &mut AccessLogEntry,
) {
    let (service, port) = (header.service.clone(), header.port);
    access.service = Some((service.clone(), port));
    access.is_served = inbound.policy.borrow().serves(&service);
    access.protocol = header.protocol;
    if header.protocol == Protocol::Udp {
        // boxed to keep the future of the far more common TCP streams small
        return Box::pin(crate::udp::serve(inbound, peer, stream, &header, access)).await;
    }
    match admit(inbound, peer, &header).await {
        Ok(AdmittedConnection { tcp, would_refuse, descriptor, permit: _permit }) => {
            access.descriptor = Some(descriptor);
            access.mark_connected();
            let Some(prelude) = accept(&mut stream, would_refuse.is_some()).await else {
                match peer.local_close() {
                    Some(ending) => access.record_failure(ending.code.reason(), &ending.text),
                    None if stream.is_abandoned().await => {
                        return access.set_reason(CloseCode::Done.reason());
                    }
                    None => access.record_failure(
                        "stream-closed",
                        &"the peer closed the stream before the reply",
                    ),
                }
                return reset_tcp(&tcp);
            };
            let operation = Operation::Opaque { port: PortKey::tcp(port) };
            let idle = inbound.limits.idle_timeout.get();
            let ended = {
                let revoked = pin!(wait_revoked(inbound, peer, &service, &operation));
                tokio::select! {
                    biased;
                    refused = poll_when_woken(revoked) => Err(refused),
                    end = relay_connection(
                        (&tcp, &mut stream), (prelude, would_refuse), (&mut *access, peer), idle
                    ) => Ok(end),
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
                Err(refused) => {
                    access.record_failure(refused.code.reason(), &refused.detail);
                    stream.abort(refused.code);
                    reset_tcp(&tcp);
                }
            }
        }
        Err(refused) => {
            access.record_failure(refused.code.reason(), &refused.detail);
            send_reply(&mut stream, StreamAnswer::Refused(refused.code.code())).await;
            stream.stop_and_finish(refused.code);
        }
    }
}

/// Accepts the stream and returns any data already received; `None` if the reply could not be sent.
/// Unless `at_once`, the acceptance after a short request waits to share a packet with the
/// application's response.
async fn accept(stream: &mut RelayStream, at_once: bool) -> Option<Option<Box<RelayPrelude>>> {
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
    (tcp, stream): (&TcpStream, &mut RelayStream),
    (mut prelude, would_refuse): (Option<Box<RelayPrelude>>, Option<Box<AccessOutcome>>),
    (access, peer): (&mut AccessLogEntry, &PeerConnection),
    idle: Duration,
) -> RelayEnd {
    if let Some(ruling) = would_refuse {
        match Box::pin(record_dry_run_on_data((tcp, stream), &ruling, access, idle)).await {
            Ok(data) => prelude = data,
            Err(end) => return end,
        }
    }
    relay(tcp, stream, prelude, (&access.meter, &peer.readers), idle).await
}

/// Records the dry-run `ruling` once either side sends data. Before that, the client may abandon
/// the stream and send HTTP requests, which are evaluated individually.
async fn record_dry_run_on_data(
    (tcp, stream): (&TcpStream, &mut RelayStream),
    ruling: &AccessOutcome,
    access: &mut AccessLogEntry,
    idle: Duration,
) -> Result<Option<Box<RelayPrelude>>, RelayEnd> {
    let mut byte = [0];
    let first = wait_first_sender(tcp.peek(&mut byte), stream, &access.meter, idle).await;
    let data = match &first {
        FirstSender::Tcp(count) => *count > 0,
        FirstSender::Stream(Ok(None)) => !stream.is_abandoned().await,
        FirstSender::Stream(received) => received.is_ok(),
        FirstSender::Neither(_) => false,
    };
    if data {
        access.record_dry_run_refusal(ruling);
    }
    match first {
        FirstSender::Tcp(_) => Ok(None),
        FirstSender::Stream(received) => {
            Ok(Some(Box::new(RelayPrelude { received: Some(received), ..RelayPrelude::default() })))
        }
        FirstSender::Neither(end) => {
            stream.abort(CloseCode::TcpReset);
            reset_tcp(tcp);
            Err(end)
        }
    }
}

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
    if let Some(ruling) = evaluate(inbound, peer, service, operation)?.filter(|_| should_record) {
        access.record_dry_run_refusal(&ruling);
    }
    Ok(())
}

/// Evaluates `operation` on `service` for the peer. On success, returns the dry-run refusal, if
/// any.
fn evaluate(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    service: &ServiceName,
    operation: &Operation<'_>,
) -> Result<Option<AccessOutcome>, StreamRefusal> {
    // keep serving clients that may not have learned of the drain yet
    if inbound.drain.is_closed() {
        return Err(CloseCode::Draining.into());
    }
    if peer.is_expired() {
        let detail = "the certificate that the peer connected with has expired";
        return Err(StreamRefusal::new(CloseCode::Draining, &detail));
    }
    let judgement = inbound.policy.borrow().authorize(&peer.caller, service, operation);
    let would_refuse = judgement.dry_run_denial().cloned();
    judgement.refused.map_or(Ok(would_refuse), |reason| Err(reason.into()))
}

/// An authorized connection to the application.
struct AdmittedConnection {
    tcp: TcpStream,
    /// The dry-run refusal, if any.
    would_refuse: Option<Box<AccessOutcome>>,
    descriptor: OwnedSemaphorePermit,
    permit: OwnedSemaphorePermit,
}

/// Authorizes the stream and connects to the application.
async fn admit(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    header: &StreamHeader,
) -> Result<AdmittedConnection, StreamRefusal> {
    let began = Instant::now();
    let operation = Operation::Opaque { port: PortKey::tcp(header.port) };
    let would_refuse = evaluate(inbound, peer, &header.service, &operation)?.map(Box::new);
    let permit =
        Arc::clone(&inbound.streams).try_acquire_owned().map_err(|_| CloseCode::Overloaded)?;
    let descriptor = inbound
        .descriptors
        .try_acquire()
        .map_err(|error| StreamRefusal::new(CloseCode::Overloaded, &error))?;
    let tcp = dial(inbound, header).await?;
    inbound.metrics.upstream_seconds.observe(began.elapsed().as_secs_f64());
    Ok(AdmittedConnection { tcp, would_refuse, descriptor, permit })
}

/// Connects to the application within the client's deadline.
pub(crate) async fn dial(
    inbound: &InboundProxy,
    header: &StreamHeader,
) -> Result<TcpStream, StreamRefusal> {
    let own = inbound.limits.upstream_connect_timeout.get();
    let theirs = match header.deadline_ms {
        0 => own,
        ms => Duration::from_millis(ms.into()),
    };
    let dialed = inbound.delivery.dial(&header.service, header.port, own.min(theirs)).await;
    dialed.map_err(|error| {
        let late = error.code == CloseCode::UpstreamTimeout && theirs < own;
        let code = if late { CloseCode::DeadlineExceeded } else { error.code };
        StreamRefusal::new(code, &error)
    })
}

/// Resolves when a previously allowed `operation` is denied.
pub(crate) async fn wait_revoked(
    inbound: &InboundProxy,
    peer: &PeerConnection,
    service: &ServiceName,
    operation: &Operation<'_>,
) -> StreamRefusal {
    wait_policy_refusal(inbound, |policy| {
        policy.authorize(&peer.caller, service, operation).refused.map(StreamRefusal::from)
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

/// Sends `reply` to the peer. Returns whether that succeeded.
pub(crate) async fn send_reply(stream: &mut RelayStream, reply: StreamAnswer) -> bool {
    match DataMessage::from(reply).to_frame() {
        Ok(frame) => stream.halves().0.write_chunk(frame).await.is_ok(),
        Err(_) => false,
    }
}
