//! What gateways say to whoever runs this workload. Each of them says it at each registration, and it is logged once.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

/// How many are remembered; what comes after is not logged.
const MAX_MESSAGES: usize = 256;

/// What was said already.
#[derive(Debug, Default)]
pub(super) struct LoggedAdvice(Mutex<BTreeSet<String>>);

impl LoggedAdvice {
    /// Whether `message` is to be logged: nobody has said it before.
    pub(super) fn is_new(&self, message: &str) -> bool {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.len() < MAX_MESSAGES && known.insert(message.to_owned())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_every_gateway_says_is_logged_once_and_not_without_end() {
        let advised = LoggedAdvice::default();
        assert!(advised.is_new("a") && !advised.is_new("a"));
        assert_eq!((0..1000).filter(|n| advised.is_new(&n.to_string())).count(), MAX_MESSAGES - 1);
    }
}
