//! Deduplicates operator advice from gateways. Every gateway repeats it on each registration, but
//! it is logged once.

use parking_lot::Mutex;
use std::collections::BTreeSet;

/// Maximum number of distinct messages. Further ones are not logged.
const MAX_MESSAGES: usize = 256;

/// The advice that has been logged.
#[derive(Debug, Default)]
pub(super) struct LoggedAdvice(Mutex<BTreeSet<String>>);

impl LoggedAdvice {
    /// Records `message` and returns whether it should be logged.
    pub(super) fn is_new(&self, message: &str) -> bool {
        let mut known = self.0.lock();
        known.len() < MAX_MESSAGES && known.insert(message.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_logged_once_and_bounded() {
        let advised = LoggedAdvice::default();
        assert!(advised.is_new("a") && !advised.is_new("a"));
        assert_eq!((0..1000).filter(|n| advised.is_new(&n.to_string())).count(), MAX_MESSAGES - 1);
    }
}
