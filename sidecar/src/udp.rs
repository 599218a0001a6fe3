//! UDP proxying. A flow is the traffic between one application address and one service port.
//!
//! Each flow has a stream that is opened, authorized and logged like a TCP connection's, and
//! carries payloads as capsules. Once the peer has accepted it, payloads that fit travel as QUIC
//! DATAGRAM frames. A flow ends with its stream: on idle timeout, refusal, failure or connection
//! loss. Later datagrams start a new flow.
//!
//! Payloads are dropped instead of blocking, and counted by reason. Endpoint selection is in
//! `outbound`, and the encoding in `causeway-wire`.

mod flow;
mod flow_stream;
mod limits;
mod listener;
mod metrics;
mod open;
mod outbox;
mod serve;
mod sink;
mod socket;
mod source;
mod table;
mod uplink;

pub(crate) use limits::FlowLimits;
pub(crate) use listener::{FlowRoutes, UdpListener, VipRouteLookup};
pub(crate) use metrics::UdpMetrics;
pub(crate) use serve::{discard, serve};
pub(crate) use socket::{bind, connect};
pub(crate) use source::FlowSource;
pub(crate) use table::FlowTable;
