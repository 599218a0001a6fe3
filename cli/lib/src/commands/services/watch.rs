//! `causeway services --watch`: prints a snapshot and then changes, reconnecting and failing over
//! as needed.

mod printer;
mod tracker;

use crate::api::{AdminClient, AdminRequest, WatchStream, watch_ended};
use crate::error::{CliError, is_temporary};
use crate::output::{self, ListFormat};
use anyhow::{Error, Result};
use causeway_api::ServiceEvent;
use causeway_model::Backoff;
use printer::WatchPrinter;
use std::time::{Duration, Instant};
use tracker::WatchTracker;

/// The delays between attempts to reconnect.
const RECONNECT_BACKOFF: Backoff = Backoff::new(Duration::from_millis(100), Duration::from_secs(2));

/// Prints events until standard output closes, or until reconnecting fails and no event has arrived
/// for `timeout`.
pub(super) fn run(
    api: &AdminClient,
    request: &AdminRequest,
    format: ListFormat,
    timeout: Duration,
) -> Result<()> {
    let mut tracker = WatchTracker::new(printer::fingerprint_for(format));
    let mut printer = WatchPrinter::new(format);
    // The first connection is not retried.
    let mut watch = api.watch(request)?;
    let mut backoff = WatchBackoff::new(timeout);
    loop {
        let cause = show(&mut watch, &mut tracker, &mut printer, &mut backoff)?;
        watch = reconnect(api, request, &tracker, &mut backoff, cause)?;
    }
}

/// Prints the events from one connection and returns why it ended.
fn show(
    watch: &mut WatchStream,
    tracker: &mut WatchTracker,
    printer: &mut WatchPrinter,
    backoff: &mut WatchBackoff,
) -> Result<Error> {
    loop {
        let event = match watch.next::<ServiceEvent>() {
            Ok(Some(event)) => event,
            Ok(None) => {
                return Ok(watch_ended(
                    "the gateway closed the connection; it may be shutting down",
                )
                .into());
            }
            Err(error) => return Ok(error),
        };
        backoff.reset();
        let ends_batch = matches!(event, ServiceEvent::Synced { .. } | ServiceEvent::Cursor { .. });
        for update in tracker.apply(event) {
            printer.show(update)?;
        }
        if ends_batch {
            printer.flush()?;
        }
    }
}

/// Reconnects to any gateway of the context and resumes from the tracker's cursor.
fn reconnect(
    api: &AdminClient,
    request: &AdminRequest,
    tracker: &WatchTracker,
    backoff: &mut WatchBackoff,
    cause: Error,
) -> Result<WatchStream> {
    let mut last = cause;
    output::note(&format!("# the watch was interrupted ({}); reconnecting", reason(&last)));
    loop {
        let Some(delay) = backoff.delay() else { return Err(last) };
        std::thread::sleep(delay);
        api.use_next_gateway();
        match api.watch(&resume_request(request, tracker)) {
            Ok(watch) => {
                output::note(&format!("# the watch resumed at {}", api.address()));
                return Ok(watch);
            }
            Err(error) if !is_temporary(&error) => return Err(error),
            Err(error) => last = error,
        }
    }
}

fn resume_request(request: &AdminRequest, tracker: &WatchTracker) -> AdminRequest {
    let anew = (tracker.cursor().is_some() && !tracker.is_complete()).then_some("true");
    request.clone().query("resume", tracker.cursor()).query("anew", anew)
}

fn reason(error: &Error) -> String {
    match error.downcast_ref::<CliError>() {
        Some(failure) => failure.causes.first().unwrap_or(&failure.message).clone(),
        None => error.to_string(),
    }
}

/// Reconnect backoff, reset by each received event.
struct WatchBackoff {
    timeout: Duration,
    reset: Instant,
    backoff: Backoff,
}

impl WatchBackoff {
    fn new(timeout: Duration) -> Self {
        Self { timeout, reset: Instant::now(), backoff: RECONNECT_BACKOFF }
    }

    fn reset(&mut self) {
        *self = Self::new(self.timeout);
    }

    /// The delay before the next attempt, or `None` once the timeout has elapsed.
    fn delay(&mut self) -> Option<Duration> {
        let delay = self.backoff.next_exact_delay();
        (self.reset.elapsed() < self.timeout).then_some(delay)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retries_back_off_and_end() {
        let mut backoff = WatchBackoff::new(Duration::from_secs(3600));
        let pauses: Vec<u128> =
            std::iter::from_fn(|| backoff.delay()).take(7).map(|delay| delay.as_millis()).collect();
        assert_eq!(pauses, [100, 200, 400, 800, 1600, 2000, 2000]);
        backoff.reset();
        assert_eq!(backoff.delay(), Some(Duration::from_millis(100)));
        assert_eq!(WatchBackoff::new(Duration::ZERO).delay(), None);
    }

    #[test]
    fn a_permanent_refusal_ends_the_watch() {
        assert!(!is_temporary(&CliError::new("unauthorized", "no").into()));
        assert!(
            is_temporary(&CliError::new("behind", "wait").into())
                && is_temporary(&watch_ended("cut").into())
        );
    }
}
