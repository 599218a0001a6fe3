//! The hello exchange on a peer connection. quinn reports a connection before the other side has
//! accepted it.
//!
//! The server also sends an early hello with its handshake flight, so that a client need not wait a
//! round trip for the reply before it opens streams. The client is not authenticated by then, so
//! only the reply describes the workload.

use super::direct_paths::MAX_DIRECT_ADDRS;
use super::membership::MeshMembership;
use crate::config::sanitize_description;
use causeway_model::{ClusterId, Locality, ReasonCode, TrustDomain};
use causeway_transport::{
    Connection, ConnectionError, FrameError, RecvStream, SendStream, TransportSettings, close,
    close_reason, close_reason_text, read_frame,
};
use causeway_wire::data::{
    BackgroundServices, ClientLocality, CompressedServices, DataHello, DataMessage, EarlyHello,
    MAX_STREAM_HEADER, WorkloadDescription,
};
use causeway_wire::view::MAX_SILENT_WAIT;
use causeway_wire::{CloseCode, Message};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::timeout;

/// Minimum time a client waits for the server's hello.
const MIN_CLIENT_TIMEOUT: Duration = Duration::from_millis(500);
/// Minimum time a server waits for the client's hello, which arrives with the last handshake
/// flight.
const MIN_SERVER_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum length of a peer's release string, in bytes.
const MAX_RELEASE_LEN: usize = 64;

/// What follows a peer's hello on its stream. Older releases send less.
#[derive(Clone, Debug, Default)]
pub(crate) struct HelloDetails {
    pub(crate) locality: Option<Arc<Locality>>,
    pub(crate) description: Option<Arc<WorkloadDescription>>,
    pub(crate) compressed: Option<CompressedServices>,
    pub(crate) background: Option<BackgroundServices>,
}

/// Why the hello exchange failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DataHelloError {
    /// The hello did not arrive in time.
    #[error("no hello from the peer within {0:?}")]
    Timeout(Duration),
    /// The peer violated the protocol.
    #[error("invalid hello from the peer: {0}")]
    Malformed(String),
    /// The connection ended first.
    #[error("{}", close_reason_text(.0))]
    Connection(#[from] ConnectionError),
}

impl DataHelloError {
    /// The stable reason for logs and metrics.
    pub(crate) fn reason(&self) -> ReasonCode {
        match self {
            Self::Timeout(_) => ReasonCode::HelloTimeout,
            Self::Malformed(_) => ReasonCode::ProtocolViolation,
            Self::Connection(error) => close_reason(error),
        }
    }

    fn code(&self) -> Option<CloseCode> {
        match self {
            Self::Timeout(_) => Some(CloseCode::HelloTimeout),
            Self::Malformed(_) => Some(CloseCode::ProtocolViolation),
            Self::Connection(_) => None,
        }
    }
}

impl From<FrameError> for DataHelloError {
    fn from(error: FrameError) -> Self {
        match error {
            FrameError::Connection(error) => Self::Connection(error),
            other => Self::Malformed(other.to_string()),
        }
    }
}

/// Client side: sends the hello for a server in `cluster` and its details on the connection's
/// first stream, and returns that stream for [`receive_reply`].
pub(crate) async fn initiate(
    connection: &Connection,
    own: &MeshMembership,
    cluster: ClusterId,
) -> Result<RecvStream, DataHelloError> {
    let exchange = async {
        let (mut send, recv) = connection.open_bi().await?;
        let locality = ClientLocality { locality: own.locality.clone() };
        let messages = [own.hello(cluster).into(), locality.into(), own.description.clone().into()];
        send_all(&mut send, &messages).await?;
        Ok(recv)
    };
    with_timeout(connection, MIN_CLIENT_TIMEOUT, exchange).await
}

/// The server's hello, while it is awaited.
pub(crate) type PendingReply =
    BoxFuture<'static, Result<(DataHello, HelloDetails), DataHelloError>>;

/// Client side: waits for the server's hello, also through an outage. Closes the connection on
/// error.
pub(crate) fn receive_reply(connection: Connection, mut recv: RecvStream) -> PendingReply {
    let reply = async move {
        let hello = receive_hello(&mut recv).await?;
        // the registry says where a server runs
        Ok((hello, HelloDetails { locality: None, ..receive_details(&mut recv).await }))
    };
    Box::pin(async move { with_timeout(&connection, MAX_SILENT_WAIT, reply).await })
}

/// Client side: closes the connection when a server should have sent some hello.
pub(crate) async fn overdue(connection: &Connection) -> DataHelloError {
    let never = std::future::pending::<Result<!, _>>();
    let Err(error) = with_timeout(connection, MIN_CLIENT_TIMEOUT, never).await;
    error
}

/// Client side: waits for the server's early hello. Older releases send none.
pub(crate) async fn receive_early(connection: &Connection) -> Option<(EarlyHello, HelloDetails)> {
    let mut recv = connection.accept_uni().await.ok()?;
    let message = read_frame(&mut recv, MAX_STREAM_HEADER).await.inspect_err(|error| {
        tracing::debug!(%error, "no early hello: waiting for the reply");
    });
    match message.ok()? {
        DataMessage::EarlyHello(early) => {
            let HelloDetails { compressed, background, .. } = receive_details(&mut recv).await;
            Some((early, HelloDetails { compressed, background, ..HelloDetails::default() }))
        }
        _ => None,
    }
}

/// Server side: sends the early hello without waiting. Older releases allow no stream for it.
pub(crate) fn send_early(connection: &Connection, own: &MeshMembership, early: EarlyHello) {
    if let Some(Ok(mut send)) = connection.open_uni().now_or_never() {
        let messages: Vec<_> = [early.into()]
            .into_iter()
            .chain(compressed_services(own))
            .chain(background_services(own))
            .collect();
        // a client without the early hello waits for the reply
        let _ = send_all(&mut send, &messages).now_or_never();
    }
}

fn compressed_services(own: &MeshMembership) -> Option<DataMessage> {
    (!own.compressed.is_empty()).then(|| CompressedServices::new(&own.compressed).into())
}

fn background_services(own: &MeshMembership) -> Option<DataMessage> {
    let services = CompressedServices::new(&own.background);
    (!own.background.is_empty())
        .then(|| BackgroundServices { services, dscp: own.background_dscp }.into())
}

/// Server side: receives and validates the client's hello, raises its limits to those of
/// `transport`, and replies. Closes the connection on error.
pub(crate) async fn respond(
    connection: &Connection,
    peer: &TrustDomain,
    own: &MeshMembership,
    transport: &TransportSettings,
) -> Result<(DataHello, HelloDetails), DataHelloError> {
    let exchange = async {
        let (mut send, mut recv) = connection.accept_bi().await?;
        let theirs = receive_hello(&mut recv).await?;
        if !is_plausible(&theirs, peer, own) {
            return Err(DataHelloError::Malformed(format!(
                "cluster {} does not match trust domain {peer}",
                theirs.cluster
            )));
        }
        let details = receive_details(&mut recv).await;
        // raise the limits first so that they share the reply's packet; if a separate packet were
        // lost, the client could open no stream until its retransmission
        transport.admit(connection);
        let mut reply = vec![own.hello(theirs.cluster).into(), own.description.clone().into()];
        if theirs.cluster != own.cluster {
            reply.extend(compressed_services(own));
        }
        reply.extend(background_services(own));
        send_all(&mut send, &reply).await?;
        Ok((theirs, details))
    };
    with_timeout(connection, MIN_SERVER_TIMEOUT, exchange).await
}

async fn with_timeout<T>(
    connection: &Connection,
    limit: Duration,
    exchange: impl Future<Output = Result<T, DataHelloError>>,
) -> Result<T, DataHelloError> {
    let limit = limit.max(connection.rtt() * 4);
    let result = timeout(limit, exchange).await.unwrap_or(Err(DataHelloError::Timeout(limit)));
    if let Err(error) = &result
        && let Some(code) = error.code()
    {
        close(connection, code, &error.to_string());
    }
    result
}

/// Reads the messages after a hello, which may be in a later packet. Every release finishes the
/// stream, so this does not wait for messages that the peer does not have.
async fn receive_details(recv: &mut RecvStream) -> HelloDetails {
    let mut details = HelloDetails::default();
    let mut next = read_frame(recv, MAX_STREAM_HEADER).await;
    if let Ok(DataMessage::Locality(ClientLocality { locality })) = next {
        let fits = locality.region.len().max(locality.zone.len()) <= Locality::MAX_LEN;
        details.locality = fits.then(|| Arc::new(locality));
        next = read_frame(recv, MAX_STREAM_HEADER).await;
    }
    if let Ok(DataMessage::Description(description)) = next {
        details.description = Some(Arc::new(sanitize_description(description)));
        next = read_frame(recv, MAX_STREAM_HEADER).await;
    }
    if let Ok(DataMessage::CompressedServices(services)) = next {
        details.compressed = Some(services);
        next = read_frame(recv, MAX_STREAM_HEADER).await;
    }
    if let Ok(DataMessage::BackgroundServices(services)) = next {
        details.background = Some(services);
    }
    details
}

/// Sends `messages` in one write, and finishes the stream.
async fn send_all(send: &mut SendStream, messages: &[DataMessage]) -> Result<(), DataHelloError> {
    let frames: Result<Vec<_>, _> = messages.iter().map(Message::to_frame).collect();
    let mut frames = frames.map_err(|error| DataHelloError::Malformed(error.to_string()))?;
    send.write_all_chunks(&mut frames).await.map_err(FrameError::from)?;
    // fails only if the peer stopped reading, which shows in the connection or its reply
    let _ = send.finish();
    Ok(())
}

async fn receive_hello(recv: &mut RecvStream) -> Result<DataHello, DataHelloError> {
    match read_frame(recv, MAX_STREAM_HEADER).await? {
        DataMessage::Hello(hello) if hello.direct.len() > MAX_DIRECT_ADDRS => {
            Err(DataHelloError::Malformed(format!(
                "too many direct addresses ({})",
                hello.direct.len()
            )))
        }
        DataMessage::Hello(hello) if hello.version.release.len() > MAX_RELEASE_LEN => {
            Err(DataHelloError::Malformed(format!(
                "release string too long ({} bytes)",
                hello.version.release.len()
            )))
        }
        DataMessage::Hello(hello) => Ok(hello),
        other => Err(DataHelloError::Malformed(format!("unexpected message {}", other.kind()))),
    }
}

/// Whether the peer's cluster id fits its trust domain: the local id must come with the local trust
/// domain, and only with it.
pub(crate) fn is_plausible(hello: &DataHello, peer: &TrustDomain, own: &MeshMembership) -> bool {
    (*peer == own.trust_domain) == (hello.cluster == own.cluster)
}
