//! The revisions that a client reads never decrease, on any replica.

use super::{Invariant, Verdict, Violation};
use causeway_model::Revision;

/// Checks the step of a client from revision `before` to `now`.
pub(crate) fn check_step(client: usize, before: Revision, now: Revision) -> Verdict {
    if now >= before {
        return Ok(());
    }
    let what = format!("client {client} saw revision {before} and then {now}");
    Err(Violation::new(Invariant::RevisionsNeverGoBack, what))
}
