//! The memory that a process may add to the windows of all its connections.

use crate::settings::TransportSettings;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;

/// Each of the three parts of the budget is at most the memory limit divided by this.
const LIMIT_DIVISOR: u64 = 6;

/// The budget for the credit of streams, and for sending and receiving stripes. Clones share it.
#[derive(Clone, Debug)]
pub struct WindowBudget {
    credit: Arc<WindowPool>,
    send: Arc<WindowPool>,
    receive: Arc<WindowPool>,
}

#[derive(Debug)]
struct WindowPool {
    total: u64,
    used: Gauge<u64, AtomicU64>,
}

/// A part of a budget, which is returned on drop.
#[derive(Debug)]
pub(super) struct WindowReservation {
    pool: Arc<WindowPool>,
    bytes: u64,
}

impl WindowBudget {
    /// Allows what `settings` do, or less if the process has a `memory_limit` in bytes.
    pub fn new(settings: &TransportSettings, memory_limit: Option<u64>) -> Self {
        let most = memory_limit.unwrap_or(u64::MAX) / LIMIT_DIVISOR;
        let pool = |bytes: u32| {
            Arc::new(WindowPool { total: most.min(bytes.into()), used: Gauge::default() })
        };
        Self {
            credit: pool(settings.stalled_receive_window.max(settings.connection_receive_window)),
            send: pool(settings.bulk_window),
            receive: pool(settings.bulk_window),
        }
    }

    /// Adds the use of the budget to `registry`.
    pub fn register(&self, registry: &mut Registry) {
        let help = "Bytes of stream windows in use to receive";
        registry.register("overlay_stream_window_bytes", help, self.credit.used.clone());
        for (direction, pool) in [("send", &self.send), ("receive", &self.receive)] {
            let help = format!("Bytes of the bulk window in use to {direction}");
            registry.register(
                format!("overlay_bulk_{direction}_window_bytes"),
                help,
                pool.used.clone(),
            );
        }
    }

    /// The bytes reserved for sending.
    pub fn sending(&self) -> u64 {
        self.send.used.get()
    }

    /// The bytes reserved for receiving.
    pub fn receiving(&self) -> u64 {
        self.receive.used.get()
    }

    /// The bytes reserved for credit.
    pub fn credited(&self) -> u64 {
        self.credit.used.get()
    }

    pub(super) fn for_credit(&self) -> WindowReservation {
        WindowReservation { pool: Arc::clone(&self.credit), bytes: 0 }
    }

    pub(super) fn for_sending(&self) -> WindowReservation {
        WindowReservation { pool: Arc::clone(&self.send), bytes: 0 }
    }

    pub(super) fn for_receiving(&self) -> WindowReservation {
        WindowReservation { pool: Arc::clone(&self.receive), bytes: 0 }
    }
}

impl WindowReservation {
    pub(super) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// The most that this reservation may have: half of what the others leave. Repeated use gives
    /// all reservations equal shares, and leaves one share free.
    pub(super) fn fair_share(&self) -> u64 {
        self.pool.total.saturating_sub(self.others()) / 2
    }

    /// Like [`fair_share`](Self::fair_share), but of the first half of the budget.
    pub(super) fn restricted_share(&self) -> u64 {
        (self.pool.total / 2).saturating_sub(self.others()) / 2
    }

    fn others(&self) -> u64 {
        self.pool.used.get().saturating_sub(self.bytes)
    }

    /// Reserves up to `wanted` bytes.
    pub(super) fn resize(&mut self, wanted: u64) {
        self.set(wanted.min(self.fair_share()));
    }

    /// Reserves `bytes`, even beyond the share: they are already in use.
    pub(super) fn set(&mut self, bytes: u64) {
        self.pool.used.inc_by(bytes.wrapping_sub(self.bytes));
        self.bytes = bytes;
    }
}

impl Drop for WindowReservation {
    fn drop(&mut self) {
        self.set(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reservations_converge_to_equal_shares_within_the_budget() {
        let budget = WindowBudget::new(&TransportSettings::default(), Some(6000));
        let mut all = [(); 4].map(|()| budget.for_receiving());
        for _ in 0..10 {
            for reservation in &mut all {
                reservation.resize(u64::MAX);
                assert!(budget.receiving() < 1000);
            }
        }
        assert!(all.iter().all(|one| one.bytes().abs_diff(200) <= 1), "{all:?}");
        assert_eq!((budget.for_receiving().restricted_share(), budget.sending()), (0, 0));
        drop(all);
        assert_eq!(budget.receiving(), 0);
    }
}
