//! The latest records that sidecars sent for taps.

use causeway_model::{SpiffeId, WorkloadId};
use causeway_wire::telemetry::{TapEvent, bounded_text};
use std::collections::VecDeque;

/// Maximum number of events that are kept.
const MAX_EVENTS: usize = 4096;
/// How long an event is kept, in microseconds.
const MAX_AGE: u64 = 30_000_000;

/// An event and its origin.
#[derive(Clone, Debug)]
pub struct LoggedEvent {
    /// Its position: the time of its arrival in microseconds, made unique. So a client can continue
    /// at another gateway.
    pub position: u64,
    /// The reporting workload.
    pub workload: WorkloadId,
    /// Its identity.
    pub identity: SpiffeId,
    /// The event.
    pub event: TapEvent,
    /// Events that the sidecar left out before it.
    pub skipped: u32,
}

/// A bounded log of events, which any number of clients can follow.
#[derive(Debug, Default)]
pub struct TapLog {
    events: VecDeque<LoggedEvent>,
    newest: u64,
    /// The positions of the latest events that were dropped for lack of room.
    evicted: VecDeque<u64>,
}

impl TapLog {
    /// Appends `logged`, whose position is the current time.
    pub fn push(&mut self, mut logged: LoggedEvent) {
        self.newest = logged.position.max(self.newest + 1);
        logged.position = self.newest;
        let event = &mut logged.event;
        let optional = [&mut event.method, &mut event.path, &mut event.failure];
        for text in optional.into_iter().flatten().chain([&mut event.protocol]) {
            *text = bounded_text(text);
        }
        if self.events.len() == MAX_EVENTS {
            self.evicted.drain(..usize::from(self.evicted.len() == MAX_EVENTS * 4));
            self.evicted.extend(self.events.pop_front().map(|oldest| oldest.position));
        }
        self.events.push_back(logged);
    }

    /// Drops old events.
    pub fn expire(&mut self, now_micros: u64) {
        while self.events.pop_front_if(|first| first.position + MAX_AGE < now_micros).is_some() {}
        if self.events.is_empty() {
            (self.events, self.evicted) = Default::default();
        }
    }

    /// A position that all later events exceed.
    pub fn position(&mut self, now_micros: u64) -> u64 {
        self.newest = self.newest.max(now_micros);
        self.newest
    }

    /// The events after `position`, and a lower bound of the number that are missing.
    pub fn after(&self, position: u64) -> (impl Iterator<Item = &LoggedEvent>, u64) {
        let events = self.events.range(self.events.partition_point(|e| e.position <= position)..);
        let evicted = self.evicted.len() - self.evicted.partition_point(|at| *at <= position);
        let skipped: u64 = events.clone().map(|logged| u64::from(logged.skipped)).sum();
        (events, skipped + evicted as u64)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::telemetry::ObservedBy;

    fn logged(position: u64) -> LoggedEvent {
        let event = TapEvent {
            unix_ms: 0,
            side: ObservedBy::Client,
            caller: None,
            service: None,
            port: 80,
            peer: None,
            protocol: "http".into(),
            method: None,
            path: Some("/".repeat(9000)),
            status: None,
            grpc_status: None,
            duration_us: 0,
            bytes_to_server: 0,
            bytes_to_client: 0,
            failure: None,
            trace_id: None,
        };
        let identity = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
        LoggedEvent { position, workload: WorkloadId(1), identity, event, skipped: 0 }
    }

    #[test]
    fn a_reader_gets_each_event_once_and_learns_what_it_missed() {
        let mut log = TapLog::default();
        log.push(logged(100));
        let first = log.position(100);
        (0..3).for_each(|_| log.push(logged(100)));
        assert_eq!((log.after(first).0.count(), log.after(first).1), (3, 0));
        let second = log.position(100);
        (0..MAX_EVENTS + 7).for_each(|_| log.push(logged(200)));
        assert_eq!((log.after(second).0.count(), log.after(second).1), (MAX_EVENTS, 7));
        assert_eq!(log.events[0].event.path.as_ref().unwrap().len(), 256);
        log.expire(2 * MAX_AGE);
        assert_eq!(log.events.capacity(), 0);
    }
}
