//! Adapts time constants to slow services.

/// The constants suit responses that take up to this many seconds.
const FAST_RESPONSE: f64 = 0.5;
/// Slower responses are probably long polls, and must not keep a recovered endpoint out for hours.
const MAX_PACE: f64 = 60.0;

/// How many times longer to remember things about a service whose responses usually take
/// `baseline` seconds. Its callers would otherwise forget one response before they get the next.
pub(crate) fn pace(baseline: f64) -> f64 {
    (baseline / FAST_RESPONSE).clamp(1.0, MAX_PACE)
}
