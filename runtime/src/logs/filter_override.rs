//! Replaces the log filter of the running process for a limited time.

use super::{LogError, parse_filter};
use crate::suggest::{closest_name, did_you_mean};
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tracing_subscriber::{EnvFilter, Registry, reload};

/// The source of an override, for error messages.
const SOURCE: &str = "the request";
const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

/// `None` until logging is initialized.
static STATE: Mutex<Option<FilterState>> = Mutex::new(None);

struct FilterState {
    handle: reload::Handle<EnvFilter, Registry>,
    configured: String,
    current: String,
    /// Counts the changes, so that a timer only reverts its own.
    generation: u64,
    /// Dropping it ends the timer thread.
    timer: Option<SyncSender<()>>,
}

impl FilterState {
    fn apply(&mut self, text: String) -> Result<(), LogError> {
        let filter = parse_filter(SOURCE, &text)?;
        self.handle.reload(filter).map_err(|error| LogError::Override(error.to_string()))?;
        self.current = text;
        self.generation += 1;
        self.timer = None;
        Ok(())
    }
}

fn state() -> MutexGuard<'static, Option<FilterState>> {
    STATE.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn install(handle: reload::Handle<EnvFilter, Registry>, configured: String) {
    let current = configured.clone();
    *state() = Some(FilterState { handle, configured, current, generation: 0, timer: None });
}

/// Validates a filter for [`override_filter`]. A word without `=` must be a level: a misspelled one
/// would count as a target, and turn off all other lines.
///
/// # Errors
/// The filter is invalid.
pub fn check_filter(filter: &str) -> Result<(), LogError> {
    let is_valid = |part: &&str| {
        part.is_empty() || part.contains('=') || LEVELS.contains(&&*part.to_lowercase())
    };
    let Some(wrong) = filter.split(',').map(str::trim).find(|part| !is_valid(part)) else {
        return parse_filter(SOURCE, filter).map(drop);
    };
    let problem = format!("{wrong:?} is not a level{}", did_you_mean(closest_name(wrong, LEVELS)));
    Err(LogError::Filter { from: SOURCE, filter: filter.to_owned(), problem })
}

/// Uses `filter` for `duration`, then the configured filter again. An empty `filter` restores the
/// configured one now. Replaces an earlier override and its deadline.
///
/// # Errors
/// The filter is invalid, logging is not initialized, or no thread can be started.
pub fn override_filter(filter: &str, duration: Duration) -> Result<(), LogError> {
    let mut state = state();
    let state =
        state.as_mut().ok_or_else(|| LogError::Override("logging is not initialized".into()))?;
    if filter.trim().is_empty() {
        return state.apply(state.configured.clone());
    }
    let timer = start_timer(state.generation + 1, duration)?;
    state.apply(filter.to_owned())?;
    state.timer = Some(timer);
    Ok(())
}

/// The filter in effect, as it was given. Empty if logging is not initialized.
pub fn current_filter() -> String {
    state().as_ref().map(|state| state.current.clone()).unwrap_or_default()
}

fn start_timer(generation: u64, duration: Duration) -> Result<SyncSender<()>, LogError> {
    let (timer, cancelled) = sync_channel(0);
    let revert = move || {
        if cancelled.recv_timeout(duration) == Err(RecvTimeoutError::Timeout)
            && let Some(state) = state().as_mut().filter(|state| state.generation == generation)
        {
            // the configured filter was valid at the start
            let _ = state.apply(state.configured.clone());
        }
    };
    let thread = std::thread::Builder::new().name("log-filter".to_owned()).spawn(revert);
    thread.map(|_| timer).map_err(|error| LogError::Override(error.to_string()))
}
