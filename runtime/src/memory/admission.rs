//! Delays new work near the memory limit, in the order of its arrival.

use super::pressure::{
    READING_LIFETIME, expects_exhaustion, is_at_hard_limit, is_critical, is_full, warn_waiting,
};
use super::reserve::{AdmissionClass, MemoryReserveSlot, task_has_slot};
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::sleep;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

static CALL_QUEUE: Mutex<()> = Mutex::const_new(());

/// Whether a new connection or stream must [wait](admit_call): memory is full, or others wait.
pub fn must_queue() -> bool {
    is_critical() && (is_full() || CALL_QUEUE.try_lock().is_err())
}

/// Waits until there is memory for a connection or stream, or until it gets its `slot`. The caller
/// must [count](super::count_call) it at once.
pub async fn admit_call<T>(slot: impl Future<Output = T>) -> Option<T> {
    let in_turn = async {
        let _turn = CALL_QUEUE.lock().await;
        wait_while_full().await;
    };
    turn_or_slot(in_turn, slot).await
}

async fn turn_or_slot<T>(
    turn: impl Future<Output = ()>,
    slot: impl Future<Output = T>,
) -> Option<T> {
    tokio::select! {
        biased;
        () = turn => None,
        slot = slot => Some(slot),
    }
}

/// Admits a connection that cannot wait for its turn, because the process will exit.
pub async fn admit_during_drain() -> MemoryReserveSlot {
    // the previous connection allocates first
    sleep(READING_LIFETIME).await;
    while is_at_hard_limit() {
        sleep(CHECK_INTERVAL).await;
    }
    MemoryReserveSlot::extra()
}

/// Whether a connection that was admitted must [wait](admit_handshake) again before its handshake.
pub fn must_delay_handshake() -> bool {
    is_full() && !task_has_slot()
}

/// Waits until there is memory for a handshake that allocates much at once, or for its `slot`.
pub async fn admit_handshake(
    slot: impl Future<Output = MemoryReserveSlot>,
) -> Option<MemoryReserveSlot> {
    turn_or_slot(wait_for_allocation_turn(), slot).await
}

async fn wait_for_allocation_turn() {
    static QUEUE: Mutex<()> = Mutex::const_new(());
    let _turn = QUEUE.lock().await;
    // the previous waiter allocates first
    sleep(READING_LIFETIME).await;
    wait_while_full().await;
}

async fn wait_while_full() {
    while is_full() {
        warn_waiting();
        sleep(CHECK_INTERVAL).await;
    }
}

/// Waits until a request on an open connection has its turn, or a slot of its `class`.
pub async fn admit_request(class: AdmissionClass) -> Option<MemoryReserveSlot> {
    turn_or_slot(wait_for_request_room(), class.reserve()).await
}

/// Waits for the turn of such a request. Idle connections may keep the memory full, so it has a
/// higher threshold, above which a few requests still start.
pub async fn wait_for_request_room() {
    static QUEUE: Mutex<()> = Mutex::const_new(());
    let _turn = QUEUE.lock().await;
    while expects_exhaustion() {
        warn_waiting();
        sleep(CHECK_INTERVAL).await;
        if !is_at_hard_limit() {
            break;
        }
    }
}
