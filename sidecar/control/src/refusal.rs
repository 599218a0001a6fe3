//! Classifies gateway refusals as retryable or fatal.

use causeway_model::{MaybeKnown, ReasonCode};
use std::time::{Duration, Instant};

/// A gateway checks with the leader before it refuses a registration. A refusal slower than this
/// means that it found no leader, so its replica may be lagging.
const PROMPT_REFUSAL: Duration = Duration::from_millis(500);
/// How long prompt refusals must persist before they count as fatal.
const FATAL_AFTER: Duration = Duration::from_millis(400);

/// Whether a retry may succeed without intervention: the gateway is busy, starting, stopping or has
/// no leader.
pub(crate) fn is_transient(reason: ReasonCode) -> bool {
    matches!(
        reason,
        ReasonCode::NoQuorum
            | ReasonCode::NoLeader
            | ReasonCode::NotReady
            | ReasonCode::NotInitialised
            | ReasonCode::Timeout
            | ReasonCode::Unreachable
            | ReasonCode::Unavailable
            | ReasonCode::Overloaded
            | ReasonCode::Draining
            | ReasonCode::GoingAway
            | ReasonCode::Superseded
            | ReasonCode::HelloTimeout
            | ReasonCode::Internal
            | ReasonCode::RegistryFailed
            | ReasonCode::Stopped
            | ReasonCode::Closed
    )
}

/// Whether the gateway closed the connection because of the sidecar's identity or token, which a
/// retry cannot fix.
pub(crate) fn is_fatal_close(reason: ReasonCode) -> bool {
    matches!(reason, ReasonCode::TokenRefused | ReasonCode::WrongRole | ReasonCode::WrongIdentity)
}

/// The severity of a refused registration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RefusalSeverity {
    /// The configuration is wrong.
    Fatal,
    /// The configuration is wrong, unless the gateway's replica is lagging and it has no leader to
    /// check with.
    FatalIfPersistent,
    /// A retry may succeed.
    Transient,
}

/// Classifies the reason for a refused registration.
pub(crate) fn registration_severity(reason: &MaybeKnown<ReasonCode>) -> RefusalSeverity {
    let Some(reason) = reason.known() else { return RefusalSeverity::Transient };
    match reason {
        ReasonCode::PortsDiffer
        | ReasonCode::IdentityForeign
        | ReasonCode::IdentityNotAWorkload
        | ReasonCode::InvalidValue => RefusalSeverity::Fatal,
        ReasonCode::MayNotServe | ReasonCode::ServiceUnknown => RefusalSeverity::FatalIfPersistent,
        _ => RefusalSeverity::Transient,
    }
}

/// Tracks one gateway's refusals to decide when they are fatal.
#[derive(Debug, Default)]
pub(crate) struct RefusalTracker {
    /// When the current series of prompt refusals began.
    since: Option<Instant>,
}

impl RefusalTracker {
    /// Records a refusal received at `now` for a request sent at `requested_at`. Returns whether it
    /// is fatal.
    pub(crate) fn is_fatal(
        &mut self,
        severity: RefusalSeverity,
        requested_at: Instant,
        now: Instant,
    ) -> bool {
        match severity {
            RefusalSeverity::Fatal => true,
            RefusalSeverity::FatalIfPersistent
                if now.saturating_duration_since(requested_at) < PROMPT_REFUSAL =>
            {
                now.saturating_duration_since(*self.since.get_or_insert(now)) >= FATAL_AFTER
            }
            RefusalSeverity::FatalIfPersistent | RefusalSeverity::Transient => {
                self.since = None;
                false
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_never_tried_again_after_it_was_refused() {
        for reason in
            ["token-unknown", "token-expired", "token-used-up", "token-revoked", "token-wrong-kind"]
        {
            assert!(!is_transient(ReasonCode::from_text(reason).unwrap()), "{reason}");
        }
        assert!(is_transient(ReasonCode::NoQuorum));
    }

    #[test]
    fn a_persistent_refusal_is_fatal_if_the_registry_has_a_leader() {
        let start = Instant::now();
        let ms = Duration::from_millis;
        let lasts = RefusalSeverity::FatalIfPersistent;
        let mut verdict = RefusalTracker::default();
        assert!(verdict.is_fatal(RefusalSeverity::Fatal, start, start + ms(900)));
        assert!(!verdict.is_fatal(lasts, start, start + ms(5)));
        assert!(!verdict.is_fatal(lasts, start + ms(250), start + ms(255)));
        assert!(verdict.is_fatal(lasts, start + ms(500), start + ms(505)));
        // Refusals from a gateway without a leader are inconclusive, however often they repeat.
        for n in 1..10 {
            let requested_at = start + n * ms(3000);
            assert!(!verdict.is_fatal(lasts, requested_at, requested_at + ms(2000)));
        }
        let requested_at = start + ms(60_000);
        assert!(!verdict.is_fatal(lasts, requested_at, requested_at + ms(5)), "it begins anew");
        assert!(!verdict.is_fatal(RefusalSeverity::Transient, requested_at, requested_at + ms(5)));
        assert!(!verdict.is_fatal(lasts, requested_at + ms(900), requested_at + ms(905)));
    }

    #[test]
    fn a_lagging_registry_is_not_a_configuration_error() {
        assert_eq!(registration_severity(&"ports-differ".into()), RefusalSeverity::Fatal);
        assert_eq!(
            registration_severity(&"may-not-serve".into()),
            RefusalSeverity::FatalIfPersistent
        );
        assert_eq!(
            registration_severity(&"a-word-of-a-later-release".into()),
            RefusalSeverity::Transient
        );
    }
}
