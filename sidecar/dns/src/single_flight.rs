//! Coalesces concurrent identical lookups into one.

use parking_lot::Mutex;
use std::collections::HashMap;
use std::hash::Hash;
use std::sync::Arc;
use tokio::sync::watch;

/// The lookups in flight, by key. Bounded by the callers, since each entry has at least one waiter.
#[derive(Debug)]
pub(crate) struct SingleFlight<K: Eq + Hash + Clone, V: Clone> {
    in_flight: Arc<Mutex<HashMap<K, watch::Receiver<Option<V>>>>>,
}

impl<K: Eq + Hash + Clone, V: Clone> Default for SingleFlight<K, V> {
    fn default() -> Self {
        Self { in_flight: Arc::default() }
    }
}

/// Removes the entry, even if the future that does the work is dropped.
struct InFlightGuard<K: Eq + Hash, V> {
    in_flight: Arc<Mutex<HashMap<K, watch::Receiver<Option<V>>>>>,
    key: K,
}

impl<K: Eq + Hash, V> Drop for InFlightGuard<K, V> {
    fn drop(&mut self) {
        self.in_flight.lock().remove(&self.key);
    }
}

impl<K: Eq + Hash + Clone, V: Clone> SingleFlight<K, V> {
    /// Runs `work`, or waits for the result of an identical lookup in flight. Returns `None` if
    /// that lookup is dropped.
    pub(crate) async fn join(&self, key: K, work: impl Future<Output = V>) -> Option<V> {
        let sender = {
            let mut in_flight = self.in_flight.lock();
            match in_flight.get(&key) {
                Some(receiver) => Err(receiver.clone()),
                None => {
                    let (sender, receiver) = watch::channel(None);
                    in_flight.insert(key.clone(), receiver);
                    Ok(sender)
                }
            }
        };
        match sender {
            Ok(sender) => {
                let _guard = InFlightGuard { in_flight: Arc::clone(&self.in_flight), key };
                let value = work.await;
                sender.send_replace(Some(value.clone()));
                Some(value)
            }
            Err(mut receiver) => {
                let value = receiver.wait_for(Option::is_some).await;
                value.ok().and_then(|value| value.clone())
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering};

    #[tokio::test]
    async fn identical_calls_share_one_result() {
        let flights = Arc::new(SingleFlight::<u8, u8>::default());
        let runs = Arc::new(AtomicUsize::new(0));
        let (open, gate) = watch::channel(false);
        let tasks: Vec<_> = (0..10)
            .map(|_| {
                let flights = Arc::clone(&flights);
                let runs = Arc::clone(&runs);
                let mut gate = gate.clone();
                tokio::spawn(async move {
                    let work = async {
                        gate.wait_for(|open| *open).await.unwrap();
                        runs.fetch_add(1, Ordering::Relaxed);
                        7
                    };
                    flights.join(1, work).await
                })
            })
            .collect();
        tokio::task::yield_now().await;
        open.send_replace(true);
        for task in tasks {
            assert_eq!(task.await.unwrap(), Some(7));
        }
        assert_eq!(runs.load(Ordering::Relaxed), 1);
        assert!(flights.in_flight.lock().is_empty());
        assert_eq!(flights.join(1, async { 8 }).await, Some(8));
    }

    #[tokio::test]
    async fn a_dropped_call_releases_its_waiters() {
        let flights = Arc::new(SingleFlight::<u8, u8>::default());
        let first = tokio::spawn({
            let flights = Arc::clone(&flights);
            async move { flights.join(1, std::future::pending()).await }
        });
        while flights.in_flight.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        let second = tokio::spawn({
            let flights = Arc::clone(&flights);
            async move { flights.join(1, async { 9 }).await }
        });
        tokio::task::yield_now().await;
        first.abort();
        assert!(first.await.unwrap_err().is_cancelled());
        let value = second.await.unwrap();
        assert!(value.is_none() || value == Some(9));
        assert!(flights.in_flight.lock().is_empty());
    }
}
