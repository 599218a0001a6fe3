//! Tells the peer that the end of a stream stands for a TCP reset.
//!
//! Stopping the other direction says so too, but not reliably: that frame may arrive after the end,
//! and quinn forgets it once the peer's own end is acknowledged.

use super::FlowControl;
use causeway_wire::data::TcpResetNotice;
use quinn::{StreamId, VarInt};
use std::collections::VecDeque;
use tokio::sync::oneshot;

/// The most notices that are kept for each direction. Beyond them, only the stop tells of a reset.
const MAX_NOTICES: usize = 1024;

/// The notices of one connection, the oldest first.
#[derive(Debug, Default)]
pub(super) struct TcpResetNotices {
    is_enabled: bool,
    /// Dropping an entry ends the wait for it.
    unconfirmed: VecDeque<oneshot::Sender<()>>,
    received: VecDeque<u64>,
}

impl TcpResetNotices {
    pub(super) fn on_notice(&mut self, stream: u64) {
        if self.received.len() == MAX_NOTICES {
            self.received.pop_front();
        }
        self.received.push_back(stream);
    }

    pub(super) fn on_confirmation(&mut self) {
        self.unconfirmed.pop_front();
    }

    pub(super) fn close(&mut self) {
        self.is_enabled = false;
        self.unconfirmed.clear();
    }
}

impl FlowControl {
    /// Records that the peer supports reset notices.
    pub fn enable_reset_notices(&self) {
        self.lock().resets.is_enabled = true;
    }

    /// Announces that the end of `stream` will stand for a reset. Resolves when the peer knows
    /// that, or cannot be told.
    pub async fn announce_reset(&self, stream: StreamId) {
        if let Some(confirmed) = self.send_reset_notice(stream) {
            // the sender is only ever dropped
            let _ = confirmed.await;
        }
    }

    fn send_reset_notice(&self, stream: StreamId) -> Option<oneshot::Receiver<()>> {
        let state = &mut *self.lock();
        if !state.resets.is_enabled || state.resets.unconfirmed.len() == MAX_NOTICES {
            return None;
        }
        let (sender, confirmed) = oneshot::channel();
        state.resets.unconfirmed.push_back(sender);
        self.send(state, TcpResetNotice { stream: VarInt::from(stream).into_inner() });
        Some(confirmed)
    }

    /// Whether the peer has announced that the end of `stream` stands for a reset.
    pub fn is_reset_announced(&self, stream: StreamId) -> bool {
        self.lock().resets.received.contains(&VarInt::from(stream).into_inner())
    }
}
