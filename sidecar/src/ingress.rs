//! What an ingress does before a client's traffic enters the outbound proxy: it finds out who the
//! client is, applies limits, terminates TLS and maps the host to a service.
//!
//! The pipelines are `outbound::ingress_listener` for a connection, and
//! `outbound::http::ingress_requests` for its requests.

mod assigned;
mod certificates;
mod client;
mod client_ca_file;
mod client_certificate;
mod forwarded;
mod handshakes;
mod hosts;
mod limits;
mod proxy_protocol;
mod socket;
mod tls;
mod upload_timeout;

pub(crate) use assigned::AssignedConfiguration;
pub use certificates::CertificateFileError;
pub(crate) use certificates::CertificateFiles;
pub(crate) use client::{IngressClient, IngressPort, IngressRequest};
pub(crate) use handshakes::HandshakeFailures;
pub(crate) use hosts::{AssignedRoutes, HostTable, HostTarget};
pub(crate) use limits::{ClientPermit, IngressLimits};
pub(crate) use proxy_protocol::{optional_proxy_header, read_proxy_header};
pub(crate) use socket::limit_socket;
pub(crate) use tls::{ListenerTls, SharedTls};
