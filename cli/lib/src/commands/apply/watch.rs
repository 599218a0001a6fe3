//! Waits for a gateway's verdict on a watched change.

use crate::api::AdminClient;
use crate::error::{CliError, add_cause, is_temporary};
use crate::output;
use anyhow::Result;
use causeway_api::{ChangeWatchInfo, ChangeWatchState};
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the gateway may be unreachable.
const PATIENCE: Duration = Duration::from_secs(30);

/// Fails unless the change was kept.
pub(super) fn wait_for_verdict(api: &AdminClient, id: &str) -> Result<()> {
    output::note("# the gateway watches the calls, also if this command ends");
    let ChangeWatchInfo { state, message } = poll(api, id).map_err(|error| {
        add_cause(
            error,
            "the change was applied, but its verdict is not known: see `causeway history`",
        )
    })?;
    let failure = match state {
        ChangeWatchState::Watching | ChangeWatchState::Kept => {
            output::note(&format!("# the change stays: {message}"));
            return Ok(());
        }
        ChangeWatchState::Unverified => {
            output::warn(&format!("the change stays, but {message}"));
            return Ok(());
        }
        ChangeWatchState::CallsStopped => {
            CliError::new("calls-stopped", "the change stays, but its calls have stopped")
                .fix("check its callers; `causeway history` and `causeway undo` go back")
        }
        ChangeWatchState::Undone => CliError::new("change-undone", "the change was undone")
            .fix("correct the documents; if the effect is intended, apply them without --watch"),
        ChangeWatchState::UndoFailed => {
            CliError::new("undo-failed", "the change makes calls worse, and is not fully undone")
                .fix("find it with `causeway history`, and run `causeway undo REVISION`")
        }
    };
    Err(failure.cause(message).into())
}

fn poll(api: &AdminClient, id: &str) -> Result<ChangeWatchInfo> {
    let mut answered_at = Instant::now();
    loop {
        // A failed request may have moved the client to a gateway that does not know the watch.
        match api.get::<ChangeWatchInfo>(&format!("/v1/watches/{id}")) {
            Ok(info) if info.state != ChangeWatchState::Watching => return Ok(info),
            Ok(_) => answered_at = Instant::now(),
            Err(error) if is_temporary(&error) && answered_at.elapsed() < PATIENCE => {
                api.use_next_gateway();
            }
            Err(error) => return Err(error),
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}
