//! Raises the number of streams that a peer may open, as it uses them.
//!
//! Each allowed stream costs some memory even if it is never opened, and the peer can fill its
//! initial credit before it is accepted.

use causeway_wire::data::INITIAL_CREDIT;

/// The most that a small step needs. Thousands of streams that leave this free are mostly idle.
const MAX_STEP_BYTES: u64 = 8 << 20;
/// These stay free for calls with a reserve slot.
const RESERVE_STREAMS: u32 = 48;

/// What to do about a peer's stream limit.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum StreamLimitStep {
    Keep,
    Raise(u32),
    /// The peer may need more streams, but there is no memory for them.
    Wait,
}

/// The next step for a peer that has `open` of its `allowed` streams, and may get up to `most`.
pub(super) fn next_step(
    open: u32,
    allowed: u32,
    most: u32,
    has_room_for: impl Fn(u64) -> bool,
) -> StreamLimitStep {
    if open <= allowed / 2 || allowed >= most {
        return StreamLimitStep::Keep;
    }
    let cost = |limit: u32| u64::from(limit - allowed) * INITIAL_CREDIT;
    let doubled = allowed.saturating_mul(2).min(most);
    // other peers need memory too
    if has_room_for(2 * cost(doubled)) {
        return StreamLimitStep::Raise(doubled);
    }
    // quinn announces only more than an eighth of the limit
    let eighth = allowed / 8;
    if open < allowed - eighth - eighth.min(RESERVE_STREAMS) {
        return StreamLimitStep::Keep;
    }
    let raised = (allowed + allowed / 7 + 2).min(most);
    if has_room_for(cost(raised).min(MAX_STEP_BYTES)) {
        StreamLimitStep::Raise(raised)
    } else {
        StreamLimitStep::Wait
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unopened_streams_fit_into_free_memory() {
        let step =
            |open, free_mib: u64| next_step(open, 1024, 20_000, |bytes| bytes < free_mib << 20);
        assert_eq!(step(513, 1024), StreamLimitStep::Raise(2048));
        assert_eq!(step(513, 10), StreamLimitStep::Keep);
        assert_eq!(step(1000, 20), StreamLimitStep::Raise(1172));
        assert_eq!(step(1000, 4), StreamLimitStep::Wait);
        assert_eq!(
            next_step(7000, 7000, 8000, |bytes| bytes < 10 << 20),
            StreamLimitStep::Raise(8000)
        );
    }
}
