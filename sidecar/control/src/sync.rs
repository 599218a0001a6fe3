//! A shorthand for watch channels.

use tokio::sync::watch;

/// Sends `value` if it differs from the current one. Returns whether it did.
pub(crate) fn send_if_changed<T: PartialEq>(sender: &watch::Sender<T>, value: T) -> bool {
    sender.send_if_modified(|current| {
        let changed = *current != value;
        if changed {
            *current = value;
        }
        changed
    })
}
