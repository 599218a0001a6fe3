//! Delays or returns new streams near the memory limit.

use super::refusal::send_reply;
use crate::access_log::AccessLogEntry;
use crate::peer::StreamPeer;
use crate::quic_stream::RelayStream;
use causeway_runtime::memory::{AdmissionClass, MemoryLimitError, MemoryReserveSlot, count_call};
use causeway_transport::FlowControl;
use causeway_wire::CloseCode;
use causeway_wire::data::{BacklogNotice, DataMessage, StreamAnswer};

/// The flow control of `peer`, if its new streams have to wait.
pub(super) fn backlog_of(peer: &StreamPeer) -> Option<&FlowControl> {
    let flow_control: &FlowControl = peer.readers()?.flow_control();
    flow_control.must_queue_streams().then_some(flow_control)
}

/// Waits until there is memory for a stream. Returns its slot, if it uses the reserve.
pub(super) async fn admit_stream(
    backlog: &FlowControl,
    class: AdmissionClass,
    access: &mut AccessLogEntry,
) -> Result<Option<MemoryReserveSlot>, MemoryLimitError> {
    // it does not grow while it waits
    access.memory = None;
    let admitted = Box::pin(backlog.wait_for_room(class)).await;
    match &admitted {
        Ok(_) => access.memory = count_call(),
        Err(full) => access.record_failure(CloseCode::Overloaded.reason(), full),
    }
    admitted
}

/// The reply to a stream that was not admitted. A peer of this release opens it again later.
pub(super) fn deferral(peer: &StreamPeer) -> DataMessage {
    if peer.readers().is_some_and(|readers| readers.flow_control().uses_credit()) {
        BacklogNotice.into()
    } else {
        StreamAnswer::Refused(CloseCode::Overloaded.code()).into()
    }
}

/// Discards a stream to free its data.
pub(super) async fn defer_stream(mut stream: RelayStream, peer: &StreamPeer) {
    stream.stop_reading(CloseCode::Overloaded);
    send_reply(&mut stream, deferral(peer)).await;
    stream.stop_and_finish(CloseCode::Overloaded);
}
