//! Request deadlines, per-attempt timeouts and deadline propagation.
//!
//! Between hops, [`TIMEOUT_HEADER`] (and `grpc-timeout` for gRPC) carries the remaining time, so
//! clocks need not agree. An application may copy headers to its own requests much later, so its
//! sidecar also gives it the absolute [`DEADLINE_HEADER`]. Only that sidecar reads it back, with
//! the same clock.
//!
//! Envoy's `x-envoy-expected-rq-timeout-ms` is not used: it may be a per-attempt timeout, which
//! ends when the response starts.

use super::request::is_grpc;
use causeway_model::route::RouteTimeouts;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::time::{Duration, Instant};

/// How long the sender waits for the complete response, in milliseconds.
pub const TIMEOUT_HEADER: HeaderName = HeaderName::from_static("causeway-timeout-ms");
/// The absolute deadline in Unix milliseconds, sent by a sidecar to its own application.
pub const DEADLINE_HEADER: HeaderName = HeaderName::from_static("causeway-deadline");
/// The gRPC timeout header (gRPC over HTTP/2, `Timeout`).
const GRPC_TIMEOUT: &str = "grpc-timeout";
/// The `grpc-timeout` units in nanoseconds, smallest first.
const UNITS: [(u8, u64); 6] = [
    (b'n', 1),
    (b'u', 1000),
    (b'm', 1_000_000),
    (b'S', 1_000_000_000),
    (b'M', 60_000_000_000),
    (b'H', 3_600_000_000_000),
];
/// `grpc-timeout` allows at most eight digits.
const MAX_GRPC_TIMEOUT_VALUE: u64 = 99_999_999;

/// The deadline of a request and the timeouts of its attempts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Deadline {
    at: Option<Instant>,
    /// The per-attempt timeout until the response starts.
    head_timeout: Option<Duration>,
    /// The per-attempt timeout until the response is complete.
    response_timeout: Option<Duration>,
    /// Whether the deadline comes from the caller, whose timeout is shorter than the route's.
    set_by_caller: bool,
}

impl Deadline {
    /// Creates the deadline of a request received at `now`. `caller` is the caller's remaining
    /// timeout.
    pub fn new(timeouts: Option<RouteTimeouts>, caller: Option<Duration>, now: Instant) -> Self {
        let timeouts = timeouts.unwrap_or_default();
        let own = timeouts.request.map(|span| span.get());
        let all = [own, caller].into_iter().flatten().min();
        // A deadline that overflows `Instant` counts as none.
        let at = all.and_then(|all| now.checked_add(all));
        let set_by_caller = caller.is_some() && all != own;
        let response_timeout = timeouts.backend_response.map(|span| span.get());
        let head_timeout = [timeouts.backend_request.map(|span| span.get()), response_timeout]
            .into_iter()
            .flatten()
            .min();
        Self { at, head_timeout, response_timeout, set_by_caller }
    }

    /// The overall deadline.
    pub fn at(&self) -> Option<Instant> {
        self.at
    }

    /// The deadline for the response head of an attempt that starts at `now`.
    pub fn for_response_head(&self, now: Instant) -> Option<Instant> {
        let head_timeout = self.head_timeout.and_then(|head_timeout| now.checked_add(head_timeout));
        [self.at, head_timeout].into_iter().flatten().min()
    }

    /// The deadline for the complete response of an attempt that started at `then`.
    pub fn for_response_end(&self, then: Instant) -> Option<Instant> {
        let response_timeout =
            self.response_timeout.and_then(|response_timeout| then.checked_add(response_timeout));
        [self.at, response_timeout].into_iter().flatten().min()
    }

    /// Whether an attempt that timed out between `began` and `now` counts against the backend. It
    /// does not if the caller's own deadline ended it in less than `min_wait`.
    pub fn is_backend_timeout(&self, began: Instant, now: Instant, min_wait: Duration) -> bool {
        let took = now.saturating_duration_since(began);
        !self.set_by_caller
            || took >= min_wait
            || self.head_timeout.is_some_and(|head_timeout| took >= head_timeout)
    }

    /// The time remaining at `now`, which is sent to the next hop. It ignores the per-attempt
    /// timeout, which ends when the response starts.
    pub fn remaining(&self, now: Instant) -> Option<Duration> {
        self.at.map(|at| at.saturating_duration_since(now))
    }

    /// Whether any time remains after waiting for `pause`.
    pub fn has_time_after(&self, pause: Duration, now: Instant) -> bool {
        self.at.is_none_or(|at| at.saturating_duration_since(now) > pause)
    }
}

/// The sender's remaining timeout: the shortest one in `headers`. `unix_now` is the current Unix
/// time. Invalid values are ignored.
pub fn time_left(headers: &HeaderMap, unix_now: Duration) -> Option<Duration> {
    let millis = |value: &HeaderValue| value.to_str().ok().and_then(parse_millis);
    let timeouts = headers
        .get_all(TIMEOUT_HEADER)
        .iter()
        .filter_map(millis)
        .filter(|remaining| !remaining.is_zero());
    let deadlines = headers
        .get_all(DEADLINE_HEADER)
        .iter()
        .filter_map(millis)
        .map(|at| at.saturating_sub(unix_now));
    let grpc = if is_grpc(headers) { grpc_timeout(headers) } else { None };
    timeouts.chain(deadlines).chain(grpc).min()
}

/// Parses milliseconds of at most 15 digits, which is 30,000 years.
fn parse_millis(text: &str) -> Option<Duration> {
    let digits = (1..=15).contains(&text.len()) && text.bytes().all(|byte| byte.is_ascii_digit());
    if !digits {
        return None;
    }
    text.parse().ok().map(Duration::from_millis)
}

/// Sets the next hop's timeout to `remaining`, rounded down but at least one millisecond.
pub fn set_time_left(headers: &mut HeaderMap, remaining: Duration) {
    headers.insert(TIMEOUT_HEADER, HeaderValue::from(millis(remaining).max(1)));
    if is_grpc(headers) {
        set_grpc_timeout(headers, remaining);
    }
}

/// Sets the absolute deadline for the local application.
pub fn set_deadline(headers: &mut HeaderMap, remaining: Duration, unix_now: Duration) {
    headers.insert(DEADLINE_HEADER, HeaderValue::from(millis(unix_now.saturating_add(remaining))));
}

fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Parses `grpc-timeout`. Invalid values are ignored.
fn grpc_timeout(headers: &HeaderMap) -> Option<Duration> {
    let (unit, digits) = headers.get(GRPC_TIMEOUT)?.as_bytes().split_last()?;
    let (_, nanos) = UNITS.iter().find(|(name, _)| name == unit)?;
    if digits.is_empty() || digits.len() > 8 || !digits.iter().all(u8::is_ascii_digit) {
        return None;
    }
    let number = digits.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
    number.checked_mul(*nanos).map(Duration::from_nanos)
}

/// Sets `grpc-timeout` to `remaining`, rounded down but at least one nanosecond.
fn set_grpc_timeout(headers: &mut HeaderMap, remaining: Duration) {
    let nanos = u64::try_from(remaining.as_nanos()).unwrap_or(u64::MAX).max(1);
    let fits = UNITS.iter().find(|(_, unit)| nanos / unit <= MAX_GRPC_TIMEOUT_VALUE);
    let (unit, number) =
        fits.map_or((b'H', MAX_GRPC_TIMEOUT_VALUE), |(name, unit)| (*name, nanos / unit));
    if let Ok(value) = HeaderValue::try_from(format!("{number}{}", char::from(unit))) {
        headers.insert(GRPC_TIMEOUT, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::route::RouteDuration;
    use proptest::prelude::*;

    const fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn the_shortest_timeout_applies() {
        let now = Instant::now();
        // The request, per-attempt and client timeouts, then the expected time overall, for an
        // attempt at 0 ms and for one at 80 ms.
        let rows = [
            (None, None, None, None, None, None),
            (Some(100), None, None, Some(100), Some(100), Some(20)),
            (Some(100), Some(30), None, Some(100), Some(30), Some(20)),
            (Some(100), Some(30), Some(50), Some(50), Some(30), Some(0)),
            (None, Some(30), None, None, Some(30), Some(30)),
            (None, None, Some(90), Some(90), Some(90), Some(10)),
            (Some(100), None, Some(500), Some(100), Some(100), Some(20)),
        ];
        for (request, head_timeout, caller, response_timeout, first, later) in rows {
            let request = request.map(RouteDuration::millis);
            let backend_request = head_timeout.map(RouteDuration::millis);
            let timeouts = RouteTimeouts { request, backend_request, backend_response: None };
            let deadline = Deadline::new(Some(timeouts), caller.map(ms), now);
            let of_try = |at| Some(deadline.for_response_head(at)?.saturating_duration_since(at));
            let got = (deadline.at(), of_try(now), of_try(now + ms(80)));
            assert_eq!(
                got,
                (
                    response_timeout.map(|response_timeout| now + ms(response_timeout)),
                    first.map(ms),
                    later.map(ms)
                ),
                "{timeouts:?} {caller:?}"
            );
            assert_eq!(
                deadline.remaining(now),
                response_timeout.map(ms),
                "a server is not told the time of a try"
            );
        }
        let deadline = Deadline::new(None, Some(ms(50)), now);
        assert!(
            deadline.has_time_after(ms(49), now)
                && !deadline.has_time_after(ms(50), now)
                && !deadline.has_time_after(ms(0), now + ms(60))
        );
        assert!(Deadline::new(None, Some(Duration::MAX), now).has_time_after(ms(1), now));
    }

    #[test]
    fn response_head_and_end_have_separate_timeouts() {
        let now = Instant::now();
        // The request, response head and response end timeouts, then the expected head and end
        // deadlines.
        for (request, begins, ends, expected) in [
            (None, None, Some(50), (Some(50), Some(50))),
            (None, Some(20), Some(50), (Some(20), Some(50))),
            (Some(40), Some(20), Some(50), (Some(20), Some(40))),
            (Some(40), Some(20), None, (Some(20), Some(40))),
            (None, Some(20), None, (Some(20), None)),
        ] {
            let [request, backend_request, backend_response] =
                [request, begins, ends].map(|ms| ms.map(RouteDuration::millis));
            let deadline = Deadline::new(
                Some(RouteTimeouts { request, backend_request, backend_response }),
                None,
                now,
            );
            let after = |at: Option<Instant>| at.map(|at| at - now);
            assert_eq!(
                (after(deadline.for_response_head(now)), after(deadline.for_response_end(now))),
                (expected.0.map(ms), expected.1.map(ms))
            );
        }
    }

    #[test]
    fn a_short_caller_deadline_is_not_a_backend_failure() {
        let now = Instant::now();
        // The request, per-attempt and client timeouts, then the time after which a timeout counts
        // against a backend that is allowed 500 ms.
        let rows = [
            (Some(100), None, None, 0),
            (Some(100), None, Some(100), 0),
            (Some(100), None, Some(200), 0),
            (Some(100), None, Some(99), 500),
            (None, None, Some(50), 500),
            (None, Some(30), Some(50), 30),
        ];
        for (request, head_timeout, caller, least) in rows {
            let request = request.map(RouteDuration::millis);
            let backend_request = head_timeout.map(RouteDuration::millis);
            let timeouts = RouteTimeouts { request, backend_request, backend_response: None };
            let deadline = Deadline::new(Some(timeouts), caller.map(ms), now);
            let blames = |took| deadline.is_backend_timeout(now, now + ms(took), ms(500));
            assert!(blames(least) && (least == 0 || !blames(least - 1)), "{timeouts:?} {caller:?}");
        }
    }

    #[test]
    fn a_grpc_timeout_is_read_as_grpc_defines_it() {
        let rows = [
            ("1H", Some(3_600_000)),
            ("2M", Some(120_000)),
            ("3S", Some(3000)),
            ("250m", Some(250)),
            ("99999999m", Some(99_999_999)),
            ("", None),
            ("S", None),
            ("1", None),
            ("1s", None),
            ("-1S", None),
            ("123456789m", None),
            ("1 S", None),
        ];
        for (text, expected) in rows {
            let headers = HeaderMap::from_iter([(
                http::HeaderName::from_static(GRPC_TIMEOUT),
                HeaderValue::from_static(text),
            )]);
            assert_eq!(grpc_timeout(&headers), expected.map(ms), "{text:?}");
        }
    }

    fn headers(list: &[(&HeaderName, &str)]) -> HeaderMap {
        let mut headers = HeaderMap::new();
        for (name, value) in list {
            headers.append(*name, value.parse().unwrap());
        }
        headers
    }

    #[test]
    fn the_shortest_of_a_senders_timeouts_applies() {
        let grpc = &HeaderName::from_static(GRPC_TIMEOUT);
        let kind = &http::header::CONTENT_TYPE;
        let now = Duration::from_secs(1_700_000_000);
        let rows: [(&[(&HeaderName, &str)], _); 16] = [
            (&[], None),
            (&[(&TIMEOUT_HEADER, "250")], Some(250)),
            (&[(&TIMEOUT_HEADER, "250"), (&TIMEOUT_HEADER, "200")], Some(200)),
            (&[(&DEADLINE_HEADER, "1700000000400")], Some(400)),
            (&[(&TIMEOUT_HEADER, "250"), (&DEADLINE_HEADER, "1700000000100")], Some(100)),
            // The deadline has passed.
            (&[(&TIMEOUT_HEADER, "250"), (&DEADLINE_HEADER, "1699999999999")], Some(0)),
            (&[(&DEADLINE_HEADER, "5000")], Some(0)),
            (&[(grpc, "50m")], None),
            (&[(grpc, "50m"), (kind, "application/grpc"), (&TIMEOUT_HEADER, "80")], Some(50)),
            // Zero and invalid values are ignored.
            (&[(&TIMEOUT_HEADER, "0")], None),
            (&[(&TIMEOUT_HEADER, "")], None),
            (&[(&TIMEOUT_HEADER, "+5")], None),
            (&[(&TIMEOUT_HEADER, "-5")], None),
            (&[(&TIMEOUT_HEADER, "1.5s")], None),
            (&[(&TIMEOUT_HEADER, "99999999999999999999999")], None),
            (&[(&DEADLINE_HEADER, "soon"), (&TIMEOUT_HEADER, "5, 6")], None),
        ];
        for (list, expected) in rows {
            assert_eq!(time_left(&headers(list), now), expected.map(ms), "{list:?}");
        }
    }

    #[test]
    fn the_next_hop_reads_the_deadline_that_was_sent() {
        let now = Duration::from_millis(1_700_000_000_123);
        let mut timeouts = headers(&[(&TIMEOUT_HEADER, "nonsense")]);
        set_time_left(&mut timeouts, Duration::from_micros(2_900));
        assert_eq!((time_left(&timeouts, now), timeouts.len()), (Some(ms(2)), 1));
        set_time_left(&mut timeouts, Duration::ZERO);
        assert_eq!(time_left(&timeouts, now), Some(ms(1)));
        set_deadline(&mut timeouts, ms(500), now);
        assert_eq!(timeouts[DEADLINE_HEADER], "1700000000623");
        // The application later copies both headers to its own request.
        set_time_left(&mut timeouts, ms(500));
        assert_eq!(time_left(&timeouts, now + ms(300)), Some(ms(200)));
        let mut call = headers(&[(&http::header::CONTENT_TYPE, "application/grpc")]);
        set_time_left(&mut call, ms(7));
        assert_eq!(grpc_timeout(&call), Some(ms(7)));
    }

    proptest! {
        #[test]
        fn arbitrary_header_values_do_not_panic(
            text in "[0-9]{0,24}|\\PC{0,12}", seconds in 0..u64::MAX
        ) {
            let Ok(value) = HeaderValue::try_from(text) else { return Ok(()) };
            let headers = HeaderMap::from_iter([
                (TIMEOUT_HEADER, value.clone()), (DEADLINE_HEADER, value)
            ]);
            let remaining = time_left(&headers, Duration::from_secs(seconds));
            let _ = Deadline::new(None, remaining, Instant::now());
            set_deadline(
                &mut HeaderMap::new(), remaining.unwrap_or_default(), Duration::from_secs(seconds)
            );
        }

        #[test]
        fn the_next_hop_is_never_given_more_than_is_left(nanos in 1..u64::MAX) {
            let mut headers = HeaderMap::new();
            set_grpc_timeout(&mut headers, Duration::from_nanos(nanos));
            let timeouts = grpc_timeout(&headers).unwrap().as_nanos();
            prop_assert!(
                timeouts <= u128::from(nanos) && timeouts >= u128::from(nanos) * 98 / 100,
                "{timeouts} of {nanos}"
            );
        }
    }
}
