//! Control sessions with sidecars (`causeway-ctl/1`).
//!
//! Decides what a sidecar may request and what is sent to it. Its identity comes from its
//! certificate, and the data from the gateway state.

mod assignments;
mod attestation;
mod endpoint_lookup;
mod issuance;
mod rate_limits;
mod registration;
mod sidecar_session;
mod updates;
mod vips;

pub(crate) use attestation::{AttestorCache, FailingAttestor};
pub(crate) use issuance::{PresentedToken, redeem_token, verify_token_proof};

use crate::state::{ConnectionLimitError, GatewayState, SessionMeter};
use causeway_model::SpiffeId;
use causeway_transport::{Connection, FrameError, FrameReader, FrameWriter, close, peer_chain};
use causeway_wire::CloseCode;
use causeway_wire::control::{Hello, ToGateway, ToSidecar, Welcome};
use causeway_wire::view::Refusal;
use std::time::Duration;

const LOG_TARGET: &str = "causeway_gateway::control";

/// Timeout for a sidecar's first frame, and for writing a frame to it.
const FRAME_TIMEOUT: Duration = Duration::from_secs(10);

/// Why a session ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SidecarSessionError {
    #[error("{0}")]
    Frame(#[from] FrameError),
    #[error("the sidecar did not send or read a message within 10 s")]
    Timeout,
    #[error("protocol violation: {0}")]
    Protocol(String),
    #[error("{0}")]
    ConnectionLimit(#[from] ConnectionLimitError),
}

/// Builds a refusal, truncating the message to 2048 bytes.
pub(crate) fn refusal(request: u32, reason: &str, message: impl Into<String>) -> Refusal {
    let mut message: String = message.into();
    if message.len() > 2048 {
        let cut = message.floor_char_boundary(2048);
        message.truncate(cut);
    }
    Refusal { request, reason: reason.to_owned(), message }
}

/// Writes frames to a sidecar, with a timeout.
pub(crate) struct SidecarWriter(FrameWriter);

impl SidecarWriter {
    pub(crate) async fn send(
        &mut self,
        message: impl Into<ToSidecar>,
    ) -> Result<(), SidecarSessionError> {
        let message = message.into();
        tokio::time::timeout(FRAME_TIMEOUT, self.0.send(&message))
            .await
            .map_err(|_| SidecarSessionError::Timeout)?
            .map_err(Into::into)
    }

    /// Finishes the stream and waits briefly for the data to arrive.
    async fn finish(mut self, connection: &Connection) {
        let _ = self.0.finish();
        let _ = tokio::time::timeout(Duration::from_secs(1), connection.closed()).await;
    }
}

/// Serves one connection until it ends.
pub(crate) async fn serve(state: GatewayState, connection: Connection, identity: Option<SpiffeId>) {
    let name = identity
        .as_ref()
        .map_or_else(|| "a sidecar without a certificate".to_owned(), ToString::to_string);
    // Anonymous connections were already counted, across all protocols.
    let _open = match identity.clone().map(|identity| state.open_session(identity)).transpose() {
        Ok(open) => open,
        Err(limit) => return refuse(&connection, &name, &limit),
    };
    // Anonymous clients keep the lower rate limit: a handshake without a certificate proves
    // nothing.
    let _admitted =
        identity.is_some().then(|| state.forwarder.admit_control(connection.remote_address()));
    match handle_connection(&state, &connection, identity).await {
        Ok(()) => close(&connection, CloseCode::Done, ""),
        Err(SidecarSessionError::Protocol(message)) => {
            tracing::warn!(
                target: LOG_TARGET,
                sidecar = name,
                reason = "protocol-violation",
                "control connection closed: {message}"
            );
            close(&connection, CloseCode::ProtocolViolation, &message);
        }
        Err(SidecarSessionError::ConnectionLimit(limit)) => refuse(&connection, &name, &limit),
        Err(error) => {
            tracing::debug!(
                target: LOG_TARGET, sidecar = name, cause = %error,
                "control connection ended"
            );
            close(&connection, CloseCode::Done, "");
        }
    }
}

/// Closes a connection that exceeds a connection limit.
fn refuse(connection: &Connection, sidecar: &str, limit: &ConnectionLimitError) {
    let code = CloseCode::Overloaded;
    tracing::warn!(
        target: LOG_TARGET, sidecar, reason = code.reason(),
        "control connection refused: {limit}"
    );
    close(connection, code, &limit.to_string());
}

async fn handle_connection(
    state: &GatewayState,
    connection: &Connection,
    identity: Option<SpiffeId>,
) -> Result<(), SidecarSessionError> {
    let opened = tokio::time::timeout(FRAME_TIMEOUT, connection.accept_bi()).await;
    let Ok(Ok((send, receive))) = opened else { return Ok(()) };
    let (mut out, mut input) = (SidecarWriter(FrameWriter::new(send)), FrameReader::new(receive));
    let first = tokio::time::timeout(FRAME_TIMEOUT, input.next::<ToGateway>())
        .await
        .map_err(|_| SidecarSessionError::Timeout)??;
    let Some(ToGateway::Hello(hello)) = first else {
        return Err(SidecarSessionError::Protocol("the first frame is not a hello".into()));
    };
    out.send(Welcome {
        version: causeway_wire::control::own_version(),
        cluster: state.cluster(),
        node: state.node.id(),
        unix_time: causeway_runtime::clock::unix_now(),
    })
    .await?;
    let mut reader = MeteredReader { input, meter: state.metrics.meter("ctl") };
    let ended = dispatch(state, connection, identity, hello, out, &mut reader).await;
    reader.record_skipped();
    ended
}

/// A session's frame reader and its metrics.
struct MeteredReader {
    input: FrameReader,
    meter: SessionMeter,
}

impl MeteredReader {
    /// Updates the count of skipped frames.
    fn record_skipped(&mut self) {
        self.meter.skipped(self.input.skipped());
    }
}

/// Handles the sidecar's requests after the hello exchange.
async fn dispatch(
    state: &GatewayState,
    connection: &Connection,
    identity: Option<SpiffeId>,
    hello: Hello,
    mut out: SidecarWriter,
    reader: &mut MeteredReader,
) -> Result<(), SidecarSessionError> {
    match (identity, hello.workload) {
        (None, _) => {
            issuance::join(state, connection, &mut out, &mut reader.input).await?;
            out.finish(connection).await;
            Ok(())
        }
        (Some(identity), None) => {
            issuance::attach(state, connection, &identity, &mut out, reader).await?;
            out.finish(connection).await;
            Ok(())
        }
        (Some(identity), Some(workload)) if !state.owns_workload_id(&identity, workload) => {
            let message = format!(
                "workload id {workload} was not issued to {identity}: attach to get a new one"
            );
            out.send(refusal(0, "workload-id-foreign", message)).await?;
            out.finish(connection).await;
            Ok(())
        }
        (Some(identity), Some(workload)) => {
            let release: String = hello.version.release.chars().take(64).collect();
            let standing = peer_chain(connection)
                .and_then(|chain| state.node.bundles().peer_trust(&chain).ok());
            let svid_keys = standing.iter().map(|standing| *standing.key()).collect();
            let protocol = hello.version.protocol;
            let sidecar = sidecar_session::AttachedSidecar {
                identity,
                workload,
                release,
                protocol,
                svid_keys,
            };
            sidecar_session::run(state, connection, (sidecar, standing), out, reader).await
        }
    }
}

#[cfg(test)]
mod tests;
