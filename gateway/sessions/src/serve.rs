//! Accepts a sidecar's connection and decides whether it may join, attach or start a session.

use crate::attached_sidecar::AttachedSidecar;
use crate::issuance;
use crate::session::SidecarSession;
use crate::stream::{
    FRAME_TIMEOUT, MeteredReader, SidecarSessionError, SidecarWriter, read_message,
};
use causeway_gateway_state::{ConnectionLimitError, GatewayState, refusal};
use causeway_model::{ReasonCode, SpiffeId};
use causeway_runtime::{InSpan, log_span};
use causeway_transport::{Connection, FrameReader, FrameWriter, close, peer_chain};
use causeway_wire::CloseCode;
use causeway_wire::control::{Hello, INCARNATIONS, ToGateway, Welcome};

/// Serves one connection until it ends. `identity` is the one in its certificate, if any.
pub async fn serve(state: GatewayState, connection: Connection, identity: Option<SpiffeId>) {
    let name = identity
        .as_ref()
        .map_or_else(|| "a sidecar without a certificate".to_owned(), ToString::to_string);
    // Anonymous connections were already counted, across all protocols.
    let _open =
        match identity.clone().map(|identity| state.connections.open_session(identity)).transpose()
        {
            Ok(open) => open,
            Err(limit) => return refuse(&connection, &name, &limit),
        };
    // Anonymous clients keep the lower rate limit: a handshake without a certificate proves
    // nothing.
    let _admitted =
        identity.is_some().then(|| state.forwarder.admit_control(connection.remote_address()));
    // Boxed, so that its memory is freed when the session starts.
    let opened = Box::pin(handle_connection(&state, &connection, identity)).await;
    let ended = match opened {
        Ok(Some(mut session)) => {
            let workload = session.workload();
            tokio::select! {
                ended = session.run().in_span(move || log_span!("session", %workload)) => ended,
                () = crate::silence::wait(&state, &connection, workload) => Ok(()),
            }
        }
        Ok(None) => Ok(()),
        Err(error) => Err(error),
    };
    match ended {
        Ok(()) => close(&connection, CloseCode::Done, ""),
        Err(SidecarSessionError::Protocol(message)) => {
            tracing::warn!(
                sidecar = name,
                reason = "protocol-violation",
                "control connection closed: {message}"
            );
            close(&connection, CloseCode::ProtocolViolation, &message);
        }
        Err(SidecarSessionError::ConnectionLimit(limit)) => refuse(&connection, &name, &limit),
        Err(error) => {
            tracing::debug!(sidecar = name, cause = %error, "control connection ended");
            close(&connection, CloseCode::Done, "");
        }
    }
}

/// Closes a connection that exceeds a connection limit.
fn refuse(connection: &Connection, sidecar: &str, limit: &ConnectionLimitError) {
    let code = CloseCode::Overloaded;
    tracing::warn!(sidecar, reason = code.reason().as_str(), "control connection refused: {limit}");
    close(connection, code, &limit.to_string());
}

/// Exchanges the hello. Returns the session, unless the sidecar only joined or attached.
async fn handle_connection<'a>(
    state: &'a GatewayState,
    connection: &Connection,
    identity: Option<SpiffeId>,
) -> Result<Option<Box<SidecarSession<'a>>>, SidecarSessionError> {
    let opened = tokio::time::timeout(FRAME_TIMEOUT, connection.accept_bi()).await;
    let (send, receive) = match opened {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) => {
            tracing::debug!(%error, "the sidecar left before its hello");
            return Ok(None);
        }
        Err(_elapsed) => {
            tracing::debug!("the sidecar sent no hello in time");
            return Ok(None);
        }
    };
    let mut out = SidecarWriter(FrameWriter::new(send));
    let mut input = FrameReader::new(receive);
    let first = read_message(&mut input).await?;
    let Some(ToGateway::Hello(hello)) = first else {
        return Err(SidecarSessionError::Protocol("the first frame is not a hello".into()));
    };
    // An older sidecar would skip a welcome with a lineage.
    let reads_lineage = hello.version.protocol >= INCARNATIONS;
    let lineage = if reads_lineage { state.replica.catalog().lineage() } else { None };
    out.send(Welcome {
        version: causeway_wire::control::own_version(),
        cluster: state.replica.cluster(),
        node: state.replica.node.id(),
        unix_time: causeway_runtime::clock::unix_now(),
        lineage,
    })
    .await?;
    let reader = MeteredReader { input, meter: state.metrics.meter("ctl") };
    dispatch(state, connection, identity, hello, out, reader).await
}

/// Handles the sidecar's requests after the hello exchange.
async fn dispatch<'a>(
    state: &'a GatewayState,
    connection: &Connection,
    identity: Option<SpiffeId>,
    hello: Hello,
    mut out: SidecarWriter,
    mut reader: MeteredReader,
) -> Result<Option<Box<SidecarSession<'a>>>, SidecarSessionError> {
    match (identity, hello.workload) {
        (None, _) => {
            issuance::join(
                &state.replica,
                &state.attestors,
                connection,
                &mut out,
                &mut reader.input,
            )
            .in_span(|| log_span!("join"))
            .await?;
            out.finish(connection).await;
            Ok(None)
        }
        (Some(identity), None) => {
            issuance::attach(
                &state.replica,
                &state.addresses,
                connection,
                &identity,
                &mut out,
                &mut reader,
            )
            .await?;
            out.finish(connection).await;
            Ok(None)
        }
        (Some(identity), Some(workload))
            if !state.replica.owns_workload_id(&identity, workload) =>
        {
            let message = format!(
                "workload id {workload} was not issued to {identity}: attach to get a new one"
            );
            out.send(refusal(0, ReasonCode::WorkloadIdForeign, message)).await?;
            out.finish(connection).await;
            Ok(None)
        }
        (Some(identity), Some(workload)) => {
            let release: String = hello.version.release.chars().take(64).collect();
            let peer_trust = peer_chain(connection).and_then(|chain| {
                state
                    .replica
                    .node
                    .bundles()
                    .peer_trust(&chain)
                    .inspect_err(|error| {
                        tracing::debug!(%error, "the certificate is no longer trusted");
                    })
                    .ok()
            });
            let svid_keys = peer_trust.iter().map(|peer_trust| *peer_trust.key()).collect();
            let protocol = hello.version.protocol;
            tracing::debug!(%workload, release, protocol, "starting a session");
            let sidecar = AttachedSidecar { identity, workload, release, protocol, svid_keys };
            let session = SidecarSession::new(state, connection, sidecar, peer_trust, out, reader)?;
            Ok(Some(Box::new(session)))
        }
    }
}
