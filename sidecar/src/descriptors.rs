//! The file descriptor budget for connections: the process limit minus a reserve.
//!
//! The reserve covers the state directory, gateways, telemetry, checks and DNS. A connection flood
//! is then refused with a clear reason instead of breaking an arbitrary component.

use causeway_runtime::limits;
use std::sync::Arc;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The descriptor budget, shared by both directions.
#[derive(Clone, Debug)]
pub(crate) struct DescriptorBudget {
    free: Arc<Semaphore>,
    limit: u64,
}

/// No descriptor is left for a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "out of file descriptors for connections (the process limit is {limit}, including the \
     reserve): raise the limit (LimitNOFILE, ulimit -n)"
)]
pub(crate) struct DescriptorLimitError {
    limit: u64,
}

impl DescriptorBudget {
    /// The process limit minus `reserved`, but at least one.
    pub(crate) fn for_process(reserved: u32) -> Self {
        Self::new(limits::nofile(), reserved)
    }

    pub(crate) fn new(limit: u64, reserved: u32) -> Self {
        let free = limit.saturating_sub(reserved.into()).max(1);
        let free = usize::try_from(free).unwrap_or(usize::MAX).min(Semaphore::MAX_PERMITS);
        Self { free: Arc::new(Semaphore::new(free)), limit }
    }

    /// Takes one descriptor until the permit is dropped.
    ///
    /// # Errors
    /// None is left.
    pub(crate) fn try_acquire(&self) -> Result<OwnedSemaphorePermit, DescriptorLimitError> {
        self.try_acquire_many(1)
    }

    /// Takes `count` descriptors until the permit is dropped.
    ///
    /// # Errors
    /// Too few are left.
    pub(crate) fn try_acquire_many(
        &self,
        count: u32,
    ) -> Result<OwnedSemaphorePermit, DescriptorLimitError> {
        Arc::clone(&self.free)
            .try_acquire_many_owned(count)
            .map_err(|_| DescriptorLimitError { limit: self.limit })
    }

    /// Whether less than a quarter of the limit is left.
    pub(crate) fn is_short(&self) -> bool {
        (self.free.available_permits() as u64) < self.limit.min(u32::MAX.into()) / 4
    }

    /// Takes all remaining descriptors.
    #[cfg(test)]
    pub(crate) fn take_all(&self) -> OwnedSemaphorePermit {
        let all = u32::try_from(self.left()).unwrap();
        Arc::clone(&self.free).try_acquire_many_owned(all).unwrap()
    }

    /// The number of remaining descriptors.
    #[cfg(test)]
    pub(crate) fn left(&self) -> usize {
        self.free.available_permits()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_kept_and_released_descriptors_are_reused() {
        let descriptors = DescriptorBudget::new(10, 8);
        let first = descriptors.try_acquire().unwrap();
        let _second = descriptors.try_acquire().unwrap();
        let error = descriptors.try_acquire().unwrap_err().to_string();
        assert!(
            error.contains("the process limit is 10,") && error.contains("LimitNOFILE"),
            "{error}"
        );
        drop(first);
        assert_eq!(descriptors.left(), 1);
        assert!(
            descriptors.try_acquire_many(2).is_err() && descriptors.try_acquire_many(1).is_ok()
        );
        assert_eq!(DescriptorBudget::new(u64::MAX, 1).left(), Semaphore::MAX_PERMITS);
        assert_eq!(DescriptorBudget::new(3, 100).left(), 1);
    }
}
