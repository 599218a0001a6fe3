//! The probe state machine that decides whether a path is alive. Pure: no I/O or clock.
//!
//! The driver sends the probes from [`PathState::poll_probe`], feeds in replies and timeouts, and
//! acts on the returned [`PathTransition`]. It sleeps until the earlier of [`PathState::next_due`]
//! and [`PathState::next_timeout`]. The driver handles keys and addresses, and must verify a
//! reply's tag first.

use causeway_wire::probe::ResponderState;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

#[cfg(test)]
mod tests;

/// Maximum number of outstanding probes.
const MAX_OUTSTANDING: usize = 64;
/// Probe timeout before the RTT is known (RFC 6298 section 2.1).
const INITIAL_TIMEOUT: Duration = Duration::from_secs(1);
/// Replies older than this are ignored. Also the maximum timeout.
const MAX_PROBE_AGE: Duration = Duration::from_secs(3);
/// Cap on the interval that a responder may request, so that a hostile or broken one cannot disable
/// detection.
const MAX_REQUESTED_INTERVAL: Duration = Duration::from_secs(5);
/// The clock granularity of RFC 6298, which allows for timer and scheduler delay.
const GRANULARITY: Duration = Duration::from_millis(2);
/// How much later than the previous reply a reply must be to count as an interruption.
const INTERRUPTION_MARGIN: Duration = Duration::from_millis(10);
/// After this many replies in a row, a path counts as free of loss.
const LOSSLESS_REPLIES: u64 = 100;
/// The number of replies for which a loss counts as recent.
const RECENT_REPLIES: u64 = 8;

/// Probe intervals and failure thresholds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProbeTiming {
    /// The interval while the path is in use or has missed a reply.
    pub fast: Duration,
    /// The interval while the path is idle.
    pub slow: Duration,
    /// The minimum reply timeout.
    pub min_timeout: Duration,
    /// Number of consecutive misses that mark the path dead.
    pub misses: u32,
}

impl Default for ProbeTiming {
    fn default() -> Self {
        Self {
            fast: Duration::from_millis(20),
            slow: Duration::from_millis(500),
            min_timeout: Duration::from_millis(20),
            misses: 3,
        }
    }
}

impl ProbeTiming {
    /// The timing between gateways. A path is dead after the same time as with the default, but an
    /// [interruption](PathState::interrupted_at) is noticed earlier.
    pub fn between_gateways() -> Self {
        Self { fast: Duration::from_millis(10), misses: 5, ..Self::default() }
    }

    /// The timing for a tunnel. TCP delays probes while it repairs a loss, and reports most
    /// failures itself.
    pub fn over_tcp() -> Self {
        Self { min_timeout: Duration::from_secs(1), ..Self::default() }
    }
}

/// A change in a path's liveness.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PathTransition {
    /// The peer responds and accepts packets.
    Alive,
    /// The peer stopped responding or no longer accepts packets.
    Dead,
}

/// The smoothed round-trip time and its variation (RFC 6298 section 2).
#[derive(Clone, Copy, Debug)]
struct SmoothedRtt {
    smoothed: Duration,
    variation: Duration,
}

impl SmoothedRtt {
    fn first(sample: Duration) -> Self {
        Self { smoothed: sample, variation: sample / 2 }
    }

    fn update(&mut self, sample: Duration) {
        self.variation = (self.variation * 3 + self.smoothed.abs_diff(sample)) / 4;
        self.smoothed = (self.smoothed * 7 + sample) / 8;
    }
}

#[derive(Clone, Copy, Debug)]
struct SentProbe {
    seq: u64,
    at: Instant,
    missed: bool,
    /// The cookie that the probe echoed.
    cookie: [u8; 16],
    /// Whether it was sent immediately because the cookie had changed.
    urgent: bool,
}

/// The liveness of one path.
///
/// A probe without a reply after max(20 ms, srtt + 4 rttvar) is a miss. Three consecutive misses
/// mark the path dead, and only a reply revives it. A path starts dead, because wrongly assuming
/// that it works costs seconds in the first handshake. A late reply still counts, but does not
/// clear the misses of later probes. A responder that is not ready keeps the path dead, but its
/// cookie is stored so that the path is admitted by the time it is ready.
///
/// A responder drops packets from a sender until that sender echoes its cookie. A reply therefore
/// makes the path alive only if its probe carried the same cookie. A new cookie means that the
/// responder restarted: the path is dead until the next probe, sent immediately, has echoed it.
#[derive(Debug)]
pub struct PathState {
    timing: ProbeTiming,
    next_seq: u64,
    sent: VecDeque<SentProbe>,
    last_sent: Option<Instant>,
    was_in_use: bool,
    expedited: bool,
    /// There is a new cookie that no probe has echoed yet.
    urgent: bool,
    /// Whether the latest answered probe echoed the responder's current cookie.
    echoed: bool,
    /// Whether the latest reply reported that the responder accepts packets.
    ready: bool,
    requested_interval: Duration,
    min_interval: Duration,
    rtt: Option<SmoothedRtt>,
    latest_rtt: Duration,
    answered: u64,
    /// The probes up to `answered` that got a reply in a row.
    answered_in_a_row: u64,
    misses: u32,
    alive: bool,
    cookie: [u8; 16],
    generation: u64,
    last_answer: Option<Instant>,
    loss: f32,
    missed: u64,
}

impl PathState {
    /// Creates the state of an unprobed path.
    pub fn new(timing: ProbeTiming) -> Self {
        Self {
            timing,
            next_seq: 1,
            sent: VecDeque::new(),
            last_sent: None,
            was_in_use: false,
            expedited: false,
            urgent: false,
            echoed: false,
            ready: false,
            requested_interval: Duration::ZERO,
            min_interval: Duration::ZERO,
            rtt: None,
            latest_rtt: Duration::ZERO,
            answered: 0,
            answered_in_a_row: 0,
            misses: 0,
            alive: false,
            cookie: [0; 16],
            generation: 0,
            last_answer: None,
            loss: 0.0,
            missed: 0,
        }
    }

    /// Returns the sequence number of the probe to send, if one is due, and records it as sent at
    /// `now`. `in_use` is whether the path has traffic.
    pub fn poll_probe(&mut self, now: Instant, in_use: bool) -> Option<u64> {
        let due = self.next_due(in_use);
        self.was_in_use = in_use;
        if due.is_some_and(|due| now < due) {
            return None;
        }
        if self.sent.len() == MAX_OUTSTANDING
            && let Some(oldest) = self.sent.pop_front()
            && !oldest.missed
        {
            self.record_miss(oldest.seq);
        }
        let seq = self.next_seq;
        self.next_seq += 1;
        self.expedited = false;
        let urgent = std::mem::take(&mut self.urgent);
        self.last_sent = Some(now);
        self.sent.push_back(SentProbe { seq, at: now, missed: false, cookie: self.cookie, urgent });
        Some(seq)
    }

    /// Cancels a probe that could not be sent. It is due again immediately and is not a miss.
    pub fn cancel(&mut self, seq: u64) {
        self.sent.retain(|sent| sent.seq != seq);
        self.last_sent = None;
    }

    /// Changes the interval of an idle path, also for the probe that is due next.
    pub fn set_slow(&mut self, interval: Duration) {
        self.timing.slow = interval;
    }

    /// Sets the shortest time between two probes, also for the one that is due next.
    pub fn set_min_interval(&mut self, interval: Duration) {
        self.min_interval = interval;
    }

    /// Makes the next probe due within one fast interval, because the path may have recovered.
    pub fn expedite(&mut self) {
        self.expedited = true;
    }

    /// When the next probe is due. `None` means immediately.
    pub fn next_due(&self, in_use: bool) -> Option<Instant> {
        if self.urgent {
            return None;
        }
        let last = self.last_sent?;
        let admission =
            self.last_answer.is_some() && !self.echoed && self.misses < self.timing.misses;
        // More would not bring the verdict sooner, and many idle paths would fill a slow line.
        let needs_more = self.next_seq - self.answered <= u64::from(self.timing.misses) + 1;
        let suspect = self.alive && self.misses > 0 && needs_more || admission;
        let interval = if in_use && !self.was_in_use {
            Duration::ZERO
        } else if in_use || suspect || self.expedited {
            self.timing.fast
        } else {
            self.timing.slow
        };
        Some(last + interval.max(self.requested_interval).max(self.min_interval))
    }

    /// When to call [`on_timeout`](Self::on_timeout). `None` if no reply is outstanding.
    pub fn next_timeout(&self) -> Option<Instant> {
        let timeout = self.timeout();
        self.sent.iter().find(|sent| !sent.missed).map(|sent| sent.at + timeout)
    }

    /// Handles the verified reply to probe `seq`. Replies to unknown or expired probes are ignored.
    pub fn on_answer(
        &mut self,
        now: Instant,
        seq: u64,
        state: ResponderState,
        interval_ms: u32,
        cookie: [u8; 16],
    ) -> Option<PathTransition> {
        let at = self.sent.iter().position(|sent| sent.seq == seq)?;
        let sent = self.sent.remove(at)?;
        let sample = now.saturating_duration_since(sent.at);
        if sample > MAX_PROBE_AGE {
            return None;
        }
        match &mut self.rtt {
            Some(rtt) => rtt.update(sample),
            None => self.rtt = Some(SmoothedRtt::first(sample)),
        }
        if !sent.missed {
            self.loss -= self.loss / 16.0;
        }
        if seq < self.answered {
            return None;
        }
        self.answered_in_a_row =
            if seq == self.answered + 1 { self.answered_in_a_row + 1 } else { 0 };
        self.answered = seq;
        self.latest_rtt = sample;
        self.last_answer = Some(now);
        self.update_cookie(cookie, &sent);
        self.requested_interval =
            Duration::from_millis(interval_ms.into()).min(MAX_REQUESTED_INTERVAL);
        let missed_since = self.sent.iter().filter(|sent| sent.missed && sent.seq > seq).count();
        self.misses = u32::try_from(missed_since).unwrap_or(u32::MAX);
        self.ready = state == ResponderState::Ready;
        self.set_alive(self.ready && self.is_admitted())
    }

    /// Stores the cookie from the reply to `sent`. A new cookie triggers an immediate probe, but
    /// not twice in a row: a responder whose cookie always changes would cause a probe loop.
    fn update_cookie(&mut self, cookie: [u8; 16], sent: &SentProbe) {
        self.echoed = cookie == sent.cookie;
        let before = std::mem::replace(&mut self.cookie, cookie);
        if before == cookie {
            return;
        }
        self.urgent = !sent.urgent;
        if before != [0; 16] {
            self.generation += 1;
        }
    }

    /// When three replies in a row will be late, or two on a path without loss, judging by the
    /// latest RTT. On a long path with a queue, that is well before the path is dead, but it is
    /// wrong more often.
    pub fn interrupted_at(&self) -> Option<Instant> {
        let tolerated = if self.answered_in_a_row < LOSSLESS_REPLIES { 2 } else { 1 };
        let late = self.sent.iter().filter(|sent| sent.seq > self.answered).nth(tolerated)?;
        Some(late.at + (self.latest_rtt + INTERRUPTION_MARGIN).max(self.timing.min_timeout))
    }

    /// Whether one of the last few probes was lost, and not just late.
    pub fn is_lossy(&self) -> bool {
        self.answered_in_a_row < self.answered.min(RECENT_REPLIES)
    }

    /// Whether the latest probe has no reply yet.
    pub fn is_awaiting_answer(&self) -> bool {
        self.answered + 1 < self.next_seq
    }

    /// Whether the consecutive misses have reached the threshold.
    pub fn is_unanswered(&self) -> bool {
        self.misses >= self.timing.misses
    }

    /// Records a miss for each probe that is overdue at `now`.
    pub fn on_timeout(&mut self, now: Instant) -> Option<PathTransition> {
        let timeout = self.timeout();
        for at in 0..self.sent.len() {
            if let Some(SentProbe { seq, missed: false, .. }) =
                self.sent.get_mut(at).filter(|s| s.at + timeout <= now).map(mark_missed)
            {
                self.record_miss(seq);
            }
        }
        while self.sent.front().is_some_and(|sent| sent.missed && sent.at + MAX_PROBE_AGE < now) {
            self.sent.pop_front();
        }
        self.set_alive(self.alive && self.misses < self.timing.misses)
    }

    fn record_miss(&mut self, seq: u64) {
        self.loss += (1.0 - self.loss) / 16.0;
        self.missed += 1;
        if seq > self.answered {
            self.misses = self.misses.saturating_add(1);
        }
    }

    fn set_alive(&mut self, alive: bool) -> Option<PathTransition> {
        let was = std::mem::replace(&mut self.alive, alive);
        match (was, alive) {
            (false, true) => Some(PathTransition::Alive),
            (true, false) => Some(PathTransition::Dead),
            _ => None,
        }
    }

    fn timeout(&self) -> Duration {
        self.rtt.map_or(INITIAL_TIMEOUT, |rtt| {
            (rtt.smoothed + (rtt.variation * 4).max(GRANULARITY))
                .max(self.timing.min_timeout)
                .min(MAX_PROBE_AGE)
        })
    }

    /// Whether packets can be sent on this path.
    pub fn is_alive(&self) -> bool {
        self.alive
    }

    /// Whether the peer responds but wants traffic to go elsewhere, because it is stopping or has
    /// just started. It still forwards packets until it stops.
    pub fn is_draining(&self) -> bool {
        !self.ready && self.is_admitted()
    }

    /// Whether the peer responds and has admitted this side.
    fn is_admitted(&self) -> bool {
        self.echoed && self.misses < self.timing.misses
    }

    /// The smoothed RTT, after the first reply.
    pub fn srtt(&self) -> Option<Duration> {
        self.rtt.map(|rtt| rtt.smoothed)
    }

    /// The fraction of probes that timed out, from 0 to 1, smoothed over about 16 probes.
    pub fn loss(&self) -> f32 {
        self.loss
    }

    /// The total number of probes that timed out.
    pub fn missed(&self) -> u64 {
        self.missed
    }

    /// How often the responder's cookie has changed, because it restarted or sees this side at a
    /// new address.
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// The cookie to echo in the next probe. Zeros before the first reply.
    pub fn cookie(&self) -> [u8; 16] {
        self.cookie
    }

    /// When the reply to the newest answered probe arrived.
    pub fn last_answer(&self) -> Option<Instant> {
        self.last_answer
    }
}

/// Marks a probe as missed and returns its previous state.
fn mark_missed(sent: &mut SentProbe) -> SentProbe {
    let before = *sent;
    sent.missed = true;
    before
}
