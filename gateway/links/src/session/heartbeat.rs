//! Heartbeats and pair reports of one connection.
//!
//! Heartbeats are sent as datagrams if both ends support them, so that loss is measurable and
//! nothing blocks them. Otherwise they are sent on the stream.

use super::rate_limits::LinkRateLimits;
use causeway_gateway_state::link_health::HealthFeed;
use causeway_transport::{Connection, SendDatagramError};
use causeway_wire::link::{Heartbeat, LinkMessage, MAX_HEARTBEAT_FRAME};
use causeway_wire::{FrameDecoder, Message};
use std::time::Instant;
use tokio::sync::watch;

/// Sends the heartbeats and pair reports of one connection.
pub(super) struct HeartbeatSender<'c> {
    connection: &'c Connection,
    feed: HealthFeed,
    /// A heartbeat waiting to be sent on the stream.
    pending: Option<Heartbeat>,
}

impl<'c> HeartbeatSender<'c> {
    pub(super) fn new(connection: &'c Connection, feed: HealthFeed) -> Self {
        Self { connection, feed, pending: None }
    }

    /// Waits until there is something to send. Reports need room in the stream's queue.
    pub(super) async fn changed(&mut self, is_queue_full: bool) {
        tokio::select! {
            () = changed(&mut self.feed.heartbeats) => {}
            () = changed(&mut self.feed.reports), if !is_queue_full => {}
        }
    }

    /// Sends a new heartbeat as a datagram if possible. It supersedes one still waiting for the
    /// stream. Returns the new heartbeat.
    pub(super) fn flush(&mut self) -> Option<Heartbeat> {
        if !self.feed.heartbeats.has_changed().unwrap_or(false) {
            return None;
        }
        let heartbeat = (*self.feed.heartbeats.borrow_and_update())?;
        self.pending = if self.try_send_datagram(heartbeat) { None } else { Some(heartbeat) };
        Some(heartbeat)
    }

    /// Returns `false` if `heartbeat` must be sent on the stream instead.
    fn try_send_datagram(&self, heartbeat: Heartbeat) -> bool {
        let Ok(frame) = LinkMessage::from(heartbeat).to_frame() else { return true };
        match self.connection.send_datagram(frame) {
            Ok(()) | Err(SendDatagramError::ConnectionLost(_)) => true,
            Err(
                SendDatagramError::UnsupportedByPeer
                | SendDatagramError::Disabled
                | SendDatagramError::TooLarge,
            ) => false,
        }
    }

    /// The next message for the stream.
    pub(super) fn next(&mut self) -> Option<LinkMessage> {
        if let Some(heartbeat) = self.pending.take() {
            return Some(heartbeat.into());
        }
        if !self.feed.reports.has_changed().unwrap_or(false) {
            return None;
        }
        let reports = self.feed.reports.borrow_and_update().clone();
        (!reports.reports.is_empty()).then(|| (*reports).clone().into())
    }
}

/// Waits for a new value without marking it as seen.
async fn changed<T>(receiver: &mut watch::Receiver<T>) {
    match receiver.changed().await {
        Ok(()) => receiver.mark_changed(),
        Err(_) => std::future::pending().await,
    }
}

/// Receives the next heartbeat datagram, or waits forever if the connection has none. Other
/// datagrams are ignored but still charged.
pub(super) async fn recv_heartbeat(
    connection: &Connection,
    limits: &mut LinkRateLimits,
) -> Heartbeat {
    loop {
        let Ok(datagram) = connection.read_datagram().await else {
            return std::future::pending().await;
        };
        if let Some(heartbeat) = decode(&datagram) {
            return heartbeat;
        }
        limits.charge_invalid_datagram(Instant::now());
    }
}

fn decode(datagram: &[u8]) -> Option<Heartbeat> {
    if datagram.len() > MAX_HEARTBEAT_FRAME {
        return None;
    }
    let mut decoder = FrameDecoder::new();
    decoder.push(datagram);
    let frame = decoder.next_frame().ok()??;
    match LinkMessage::from_frame(&frame) {
        Ok(Some(LinkMessage::Heartbeat(heartbeat))) if decoder.is_empty() => Some(heartbeat),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::link::Unlink;
    use proptest::prelude::*;

    fn heartbeat(seq: u64) -> Heartbeat {
        Heartbeat {
            seq,
            unix_ms: seq,
            last_received_seq: seq,
            received: seq,
            received_ago_ms: u32::MAX,
            status: 255,
        }
    }

    #[test]
    fn a_datagram_must_contain_exactly_one_heartbeat() {
        let frame = LinkMessage::from(heartbeat(u64::MAX)).to_frame().unwrap();
        assert!(frame.len() <= MAX_HEARTBEAT_FRAME, "{}", frame.len());
        assert_eq!(decode(&frame), Some(heartbeat(u64::MAX)));
        assert_eq!(decode(&[&frame[..], &frame[..1]].concat()), None);
        assert_eq!(decode(&frame[..frame.len() - 1]), None);
        let short = LinkMessage::from(heartbeat(1)).to_frame().unwrap();
        assert_eq!(decode(&[&short[..], &short[..]].concat()), None);
        assert_eq!(decode(&LinkMessage::from(Unlink {}).to_frame().unwrap()), None);
    }

    #[tokio::test]
    async fn waiting_for_a_change_does_not_consume_it() {
        let (sender, mut receiver) = watch::channel(1);
        sender.send(2).unwrap();
        changed(&mut receiver).await;
        assert!(receiver.has_changed().unwrap());
        assert_eq!(*receiver.borrow_and_update(), 2);
        assert!(!receiver.has_changed().unwrap());
    }

    proptest! {
        #[test]
        fn no_datagram_causes_a_panic(bytes in proptest::collection::vec(any::<u8>(), 0..2000)) {
            let _ = decode(&bytes);
        }
    }
}
