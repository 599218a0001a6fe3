//! The stream of a control connection: hello and welcome, then requests with one response each.
//!
//! Handles the order and timeouts of these frames. The caller interprets the responses.

use crate::store::{GatewayOrigin, IncarnationError};
use causeway_model::{Revision, WorkloadId};
use causeway_transport::is_revoked_close;
use causeway_transport::{Connection, FrameError, FrameReader, FrameWriter};
use causeway_wire::control::{Hello, MAX_BUNDLES, ToGateway, ToSidecar, Welcome, own_version};
use causeway_wire::view::Refusal;
use std::time::Duration;

/// Timeout for the gateway's welcome.
const WELCOME_TIMEOUT: Duration = Duration::from_secs(3);
/// Timeout for a response. Joining writes to the registry, which may have to elect a leader first.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum number of unrelated frames skipped while waiting for a response.
const MAX_SKIPPED_FRAMES: usize = MAX_BUNDLES + 256;

/// Why a control stream failed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ControlStreamError {
    /// The connection or its stream ended.
    #[error(transparent)]
    Stream(#[from] FrameError),
    /// The gateway refused the request.
    #[error("{} ({})", .0.message, .0.reason)]
    Refused(Refusal),
    /// The gateway did not respond in time.
    #[error("no response to {0} within {1:?}")]
    Timeout(&'static str, Duration),
    /// The gateway closed the stream or sent an unexpected message.
    #[error("protocol violation: {0}")]
    Protocol(&'static str),
    /// The sidecar does not follow the gateway's registry.
    #[error(transparent)]
    Incarnation(#[from] IncarnationError),
}

impl ControlStreamError {
    /// Whether the gateway closed the connection because this sidecar's certificate is revoked.
    pub(crate) fn is_revoked(&self) -> bool {
        matches!(self, Self::Stream(FrameError::Connection(error)) if is_revoked_close(error))
    }
}

/// An open control stream, after the welcome.
pub(crate) struct ControlStream {
    pub(crate) reader: FrameReader,
    pub(crate) writer: FrameWriter,
    pub(crate) welcome: Welcome,
    /// The revision of the trust bundles that preceded a response. Only attached sidecars get them.
    pub(crate) trust_revision: Option<Revision>,
    requests: u32,
}

impl ControlStream {
    /// Opens the stream and exchanges hello and welcome. Pass `workload` if already attached.
    pub(crate) async fn open(
        connection: &Connection,
        workload: Option<WorkloadId>,
    ) -> Result<Self, ControlStreamError> {
        let handshake = async {
            let (send, recv) = connection.open_bi().await.map_err(FrameError::Connection)?;
            let mut writer = FrameWriter::new(send);
            let mut reader = FrameReader::new(recv);
            let hello = Hello { version: own_version(), workload };
            writer.send(&ToGateway::from(hello)).await?;
            match reader.next::<ToSidecar>().await? {
                Some(ToSidecar::Welcome(welcome)) => {
                    Ok(Self { reader, writer, welcome, trust_revision: None, requests: 0 })
                }
                Some(ToSidecar::Refused(refusal)) => Err(ControlStreamError::Refused(refusal)),
                Some(_) => Err(ControlStreamError::Protocol("the first message is not a welcome")),
                None => Err(ControlStreamError::Protocol(
                    "the gateway closed the stream without a welcome",
                )),
            }
        };
        tokio::time::timeout(WELCOME_TIMEOUT, handshake)
            .await
            .unwrap_or(Err(ControlStreamError::Timeout("hello", WELCOME_TIMEOUT)))
    }

    /// The gateway and its incarnation.
    pub(crate) fn origin(&self) -> GatewayOrigin {
        GatewayOrigin { node: self.welcome.node, lineage: self.welcome.lineage.clone() }
    }

    /// Sends the message that `build` creates from a request id, and returns the matching response.
    pub(crate) async fn request(
        &mut self,
        what: &'static str,
        build: impl FnOnce(u32) -> ToGateway,
    ) -> Result<ToSidecar, ControlStreamError> {
        self.requests += 1;
        let request = self.requests;
        let response = async {
            self.writer.send(&build(request)).await?;
            for _ in 0..MAX_SKIPPED_FRAMES {
                let message = self.reader.next::<ToSidecar>().await?;
                let message = message.ok_or(ControlStreamError::Protocol(
                    "the gateway closed the stream without a response",
                ))?;
                match message {
                    ToSidecar::Refused(refusal) if [0, request].contains(&refusal.request) => {
                        return Err(ControlStreamError::Refused(refusal));
                    }
                    other if request_id(&other) == Some(request) => return Ok(other),
                    ToSidecar::Bundles(bundles) => self.trust_revision = Some(bundles.revision),
                    _ => {}
                }
            }
            Err(ControlStreamError::Protocol("the gateway sent other messages but no reply"))
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, response)
            .await
            .unwrap_or(Err(ControlStreamError::Timeout(what, RESPONSE_TIMEOUT)))
    }
}

/// The id of the request that `message` responds to.
fn request_id(message: &ToSidecar) -> Option<u32> {
    match message {
        ToSidecar::Issued(issued) => Some(issued.request),
        ToSidecar::Attached(attached) => Some(attached.request),
        ToSidecar::Registered(registered) => Some(registered.request),
        _ => None,
    }
}
