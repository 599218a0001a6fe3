//! The active taps, and the records that matched them since the last report.

use crate::record::{TrafficRecord, micros};
use causeway_runtime::clock::since_epoch;
use causeway_wire::telemetry::{
    FailureReason, MAX_TAP_EVENTS, MAX_TAPS, TAP_LEASE, TapEvent, TapFilter, bounded_text,
};
use std::mem;
use std::time::Instant;

#[derive(Debug, Default)]
pub(crate) struct TapBuffer {
    /// Each filter with the end of its lease, the earliest first.
    leases: Vec<(TapFilter, Instant)>,
    events: Vec<TapEvent>,
    skipped: u32,
}

impl TapBuffer {
    /// Starts or renews a tap. Beyond [`MAX_TAPS`], the one that was renewed least recently ends.
    pub(crate) fn lease(&mut self, filter: TapFilter, now: Instant) {
        self.leases.retain(|(known, _)| *known != filter);
        if self.leases.len() >= MAX_TAPS {
            self.leases.remove(0);
        }
        self.leases.push((filter, now + TAP_LEASE));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.leases.is_empty()
    }

    /// Keeps `record` for the next report if it matches a tap.
    pub(crate) fn record(
        &mut self,
        record: &TrafficRecord<'_>,
        failure: Option<FailureReason>,
        now: Instant,
    ) {
        self.leases.retain(|(_, until)| now < *until);
        let filters = || self.leases.iter().map(|(filter, _)| filter);
        // taps reach every sidecar, so rule out most records before allocating
        let may_match = |filter: &TapFilter| {
            filter.service.as_ref().is_none_or(|service| Some(service) == record.parties.service)
                && (!filter.only_failed || failure.is_some())
                && micros(record.duration) >= filter.min_duration_us
        };
        if !filters().any(may_match) {
            return;
        }
        let event = event_of(record, failure);
        if !filters().any(|filter| filter.matches(&event)) {
            return;
        }
        if self.events.len() < MAX_TAP_EVENTS {
            self.events.push(event);
        } else {
            self.skipped = self.skipped.saturating_add(1);
        }
    }

    /// Returns and resets the events, and the number of further ones.
    pub(crate) fn take(&mut self) -> (Vec<TapEvent>, u32) {
        (mem::take(&mut self.events), mem::take(&mut self.skipped))
    }
}

fn event_of(record: &TrafficRecord<'_>, failure: Option<FailureReason>) -> TapEvent {
    let parties = &record.parties;
    TapEvent {
        unix_ms: micros(since_epoch().saturating_sub(record.duration)) / 1000,
        side: parties.side,
        caller: parties.caller.cloned(),
        service: parties.reported_service().cloned(),
        port: record.port,
        peer: parties.peer,
        protocol: parties.protocol.to_string(),
        method: record.method.map(bounded_text),
        path: record.path.map(bounded_text),
        status: record.status,
        grpc_status: record.grpc_status,
        duration_us: micros(record.duration),
        bytes_to_server: record.bytes_to_server,
        bytes_to_client: record.bytes_to_client,
        failure: failure.map(|failure| failure.to_string()),
        trace_id: record.trace_id,
    }
}
