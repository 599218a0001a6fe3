//! UDP flows: what both directions share. A flow is the traffic between one application address and
//! one service port. `outbound::udp` starts flows, `inbound::udp` accepts them.
//!
//! Each flow has a stream that is opened, authorized and logged like a TCP connection's, and
//! carries payloads as capsules. Once the peer has accepted it, payloads that fit travel as QUIC
//! DATAGRAM frames, and the receiver restores the order between both. A flow ends with its stream:
//! on idle timeout, refusal, failure or connection loss. Later datagrams start a new flow.
//!
//! Payloads are dropped instead of blocking, and counted by reason. The encoding is in
//! `causeway-wire`.

mod eviction;
mod handover;
mod limits;
mod ordering;
mod outbox;
mod sink;
mod socket;
mod source;
mod table;
mod uplink;

pub(crate) use handover::{FlowHandover, RetainedFlowReceiver};
pub(crate) use limits::FlowLimits;
pub(crate) use outbox::{FlowOutbox, OutboxBudget, SentPayloads};
pub(crate) use sink::{FlowSink, FlowSocket};
pub(crate) use socket::{DATAGRAMS_PER_YIELD, bind, connect, with_scratch};
pub(crate) use source::{FlowKey, FlowSource};
pub(crate) use table::{FlowSlot, FlowTable, discard_datagrams};
pub(crate) use uplink::{FlowUplink, queue_capsule};
