//! Decides when the application's data is acknowledged at once.
//!
//! If an application writes a message in parts, Nagle's algorithm holds each part until the
//! previous one is acknowledged, and the kernel delays that ACK by 40 ms. An immediate ACK avoids
//! the delay, but costs a system call and a packet. It is therefore left out on a connection whose
//! application has always sent whole messages. Such a connection can be delayed only once.

use super::SMALL_MESSAGE_BYTES;
use std::sync::atomic::{AtomicBool, AtomicU8, Ordering::Relaxed};
use tokio::net::TcpStream;

/// The number of whole messages after which no more immediate ACKs are sent.
const WHOLE_MESSAGES: u8 = 16;
/// The count of a connection that has had a message in parts.
const IN_PARTS: u8 = u8::MAX;

/// How the application writes, shared by both directions of a relay.
#[derive(Debug, Default)]
pub(super) struct QuickAckPolicy {
    /// Nothing was written to the application since the last read.
    is_mid_message: AtomicBool,
    whole_messages: AtomicU8,
}

impl QuickAckPolicy {
    /// Records a write to the application, which ends its message.
    pub(super) fn record_write(&self) {
        self.is_mid_message.store(false, Relaxed);
    }

    /// Records a read, and returns whether it should be acknowledged at once.
    pub(super) fn record_read(&self) -> bool {
        let count = match self.whole_messages.load(Relaxed) {
            _ if self.is_mid_message.load(Relaxed) => IN_PARTS,
            count @ ..WHOLE_MESSAGES => count + 1,
            count => count,
        };
        self.is_mid_message.store(true, Relaxed);
        self.whole_messages.store(count, Relaxed);
        count != WHOLE_MESSAGES
    }
}

/// Acknowledges a read of `count` bytes now. The kernel does that by itself for a large one.
pub(super) fn acknowledge(tcp: &TcpStream, count: usize) {
    if (1..=SMALL_MESSAGE_BYTES).contains(&count) {
        // the next read sees any error
        let _ = tcp.set_quickack(true);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which of `count` whole messages are acknowledged at once.
    fn exchange(acks: &QuickAckPolicy, count: u8) -> Vec<bool> {
        let message = |_| {
            acks.record_write();
            acks.record_read()
        };
        (0..count).map(message).collect()
    }

    #[test]
    fn acks_stop_after_whole_messages_and_resume_for_good_after_one_in_parts() {
        let acks = QuickAckPolicy::default();
        assert!(!exchange(&acks, WHOLE_MESSAGES - 1).contains(&false));
        assert!(!exchange(&acks, u8::MAX).contains(&true));
        assert!(acks.record_read());
        assert!(!exchange(&acks, u8::MAX).contains(&false));
    }
}
