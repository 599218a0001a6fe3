//! QUIC endpoints, the overlay socket and path probing. The only crate that uses quinn.
//!
//! A sidecar binds an [`Overlay`], a UDP socket that sends each packet to a responsive gateway, and
//! runs an [`OverlayEndpoint`] over it. Before it has keys, it joins through a
//! [`BootstrapEndpoint`]. A gateway forwards with [`forward`] and serves its own connections with
//! [`gateway`]. Both use [`PathState`] for probing.
//!
//! This crate owns the mesh's UDP sockets and QUIC settings. Certificates belong to
//! `causeway-identity`, wire formats to `causeway-wire`, and the choice of peer to the caller.

// Other systems only run the client commands, and leave the code for gateways unused.
#![cfg_attr(not(target_os = "linux"), allow(dead_code, unused_imports))]

mod close_reason;
pub mod compression;
mod congestion;
mod connection;
pub mod endpoint;
pub mod error;
mod flow_control;
#[cfg(target_os = "linux")]
pub mod forward;
pub mod frames;
#[cfg(target_os = "linux")]
pub mod gateway;
mod happy_eyeballs;
pub mod metrics;
pub mod overlay;
pub mod path_liveness;
mod quinn_config;
mod redundancy;
mod session_watchdog;
pub mod settings;
mod stream;
pub mod tunnel;
mod udp;

pub use close_reason::{
    TlsRefusal, TlsRefusalCause, close_reason, close_reason_text, is_admission_refusal,
    is_refused_handshake, is_revoked_close, tls_refusal,
};
pub use connection::{
    alpn, close, congestion_window, expedite_next_packet, exporter, last_acked, peer_chain,
    peer_identity, unloaded_rtt,
};
pub use endpoint::{BootstrapEndpoint, ConnectionKind, OverlayDestination, OverlayEndpoint};
pub use error::{ConnectError, FrameError, PeerError};
pub use flow_control::{FlowControl, LargePackets, WindowBudget, WireBytes};
pub use frames::{FrameReader, FrameSource, FrameWriter, read_frame};
pub use happy_eyeballs::{
    HandshakeAttemptError, HappyEyeballsError, race_connect, race_targets, resolve,
};
pub use metrics::OverlayMetrics;
pub use overlay::{
    ActivityGuard, GatewayPathStatus, IDLE_PROBE_INTERVAL, MAX_ADDRESSES, MAX_GATEWAYS, Overlay,
    OverlayAttachment, OverlayGateway, PacketSource, virtual_addr,
};
pub use path_liveness::{PathState, PathTransition, ProbeTiming};
pub use session_watchdog::SessionWatchdog;
pub use settings::{
    CONTROL_UNI_STREAMS, CONTROL_WINDOW, EARLY_STREAMS, HELLO_WINDOW, STANDARD_DATAGRAM,
    TransportSettings,
};
pub use stream::{DataRecvStream, DataSendStream, memory_stream};

pub use quinn::{
    AcceptBi, Chunk, ClosedStream, Connecting, Connection, ConnectionError, ConnectionStats,
    Incoming, ReadDatagram, ReadError, ReadExactError, ReadToEndError, RecvStream, ResetError,
    SendDatagramError, SendStream, Side, StoppedError, StreamId, VarInt, WriteError,
    ZeroRttAccepted,
};
pub use udp::{select_source, source_towards};
