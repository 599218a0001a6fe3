//! Retry policy for joining: tries each of the token's gateways in turn, and repeats while a
//! failure may be transient.
//!
//! The caller supplies the request itself.

use causeway_model::{Backoff, HostPort, ReasonCode};
use causeway_transport::tunnel::resolve_gateway;
use causeway_wire::view::Refusal;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::time::Instant;

/// How long transient failures are retried. Longer than a leader election.
const RETRY_TIMEOUT: Duration = Duration::from_secs(30);
/// Minimum and maximum delay between rounds.
const BACKOFF: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(3));

/// Why a join attempt failed.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum JoinAttemptError {
    /// A permanent refusal that every gateway would repeat.
    Refused(String),
    /// The gateway was reached but is busy, starting, stopping or unsure of the outcome. Retrying
    /// with the same key is idempotent.
    Transient(String),
    /// The gateway was not reached.
    Unreachable(String),
}

impl JoinAttemptError {
    /// Classifies a gateway's refusal.
    pub(super) fn from_refusal(refusal: &Refusal) -> Self {
        let cause = format!("{} ({})", refusal.message, refusal.reason);
        if refusal.reason.known().is_some_and(is_transient) {
            Self::Transient(cause)
        } else {
            Self::Refused(cause)
        }
    }
}

/// Whether the same request may succeed later or at another gateway without operator action.
fn is_transient(reason: ReasonCode) -> bool {
    matches!(
        reason,
        // The registry has no leader, is starting or stopping, or lost the leader's reply.
        ReasonCode::NoQuorum
            | ReasonCode::NotInitialised
            | ReasonCode::NotReady
            | ReasonCode::Timeout
            | ReasonCode::RegistryFailed
            | ReasonCode::Unreachable
            | ReasonCode::Stopped
            | ReasonCode::Closed
            // The gateway is busy, starting or stopping.
            | ReasonCode::Overloaded
            | ReasonCode::Draining
            | ReasonCode::GoingAway
            | ReasonCode::Unavailable
            | ReasonCode::Internal
            // The gateway has no seal key or no registry yet.
            | ReasonCode::CannotSign
    )
}

/// Runs `attempt` against `gateways` until one succeeds.
pub(super) async fn retry_gateways<T>(
    gateways: &[HostPort],
    mut attempt: impl AsyncFnMut(SocketAddr) -> Result<T, JoinAttemptError>,
) -> Result<T, String> {
    let started = Instant::now();
    let mut backoff = Backoff::new(BACKOFF.0, BACKOFF.1);
    loop {
        match try_each(gateways, &mut attempt).await {
            Ok(joined) => return Ok(joined),
            Err(JoinAttemptError::Refused(cause)) => return Err(cause),
            Err(JoinAttemptError::Transient(causes)) if started.elapsed() < RETRY_TIMEOUT => {
                tracing::warn!(causes, "no gateway has accepted the join yet; retrying");
                tokio::time::sleep(backoff.next_delay(rand::random())).await;
            }
            Err(JoinAttemptError::Transient(causes)) => {
                return Err(format!(
                    "no gateway accepts the join at the moment ({causes}); restart with the same \
                     token and data directory: the key stored there prevents a second use of the \
                     token from being counted"
                ));
            }
            Err(JoinAttemptError::Unreachable(causes)) => {
                return Err(format!(
                    "none of the token's gateways responds ({causes}); check that they are running \
                     and that their UDP port is open from here"
                ));
            }
        }
    }
}

/// Tries each gateway once, until one accepts or refuses. Otherwise the error lists all causes.
async fn try_each<T>(
    gateways: &[HostPort],
    attempt: &mut impl AsyncFnMut(SocketAddr) -> Result<T, JoinAttemptError>,
) -> Result<T, JoinAttemptError> {
    let mut causes = Vec::new();
    let mut reached = false;
    for host in gateways {
        let addrs = match resolve_gateway(host).await {
            Ok(addrs) => addrs,
            Err(error) => {
                causes.push(format!("{host}: {error}"));
                continue;
            }
        };
        for addr in addrs {
            match attempt(addr).await {
                Ok(joined) => return Ok(joined),
                Err(JoinAttemptError::Refused(cause)) => {
                    return Err(JoinAttemptError::Refused(cause));
                }
                Err(JoinAttemptError::Transient(cause)) => {
                    reached = true;
                    causes.push(format!("{addr}: {cause}"));
                }
                Err(JoinAttemptError::Unreachable(cause)) => {
                    causes.push(format!("{addr}: {cause}"))
                }
            }
        }
    }
    let causes = causes.join("; ");
    Err(if reached {
        JoinAttemptError::Transient(causes)
    } else {
        JoinAttemptError::Unreachable(causes)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn gateways(ports: &[u16]) -> Vec<HostPort> {
        ports.iter().map(|port| SocketAddr::from(([127, 0, 0, 1], *port)).into()).collect()
    }

    fn refused(reason: &str) -> JoinAttemptError {
        JoinAttemptError::from_refusal(&Refusal {
            request: 0,
            reason: reason.into(),
            message: "no".to_owned(),
        })
    }

    #[tokio::test(start_paused = true)]
    async fn a_join_with_an_unknown_outcome_is_retried() {
        let gateways = gateways(&[1, 2]);
        for reason in ["timeout", "registry-failed", "no-quorum", "not-ready", "overloaded"] {
            let mut asked = Vec::new();
            let joined = retry_gateways(&gateways, async |addr: SocketAddr| {
                asked.push(addr.port());
                match asked.len() {
                    1 | 3 | 4 => Err(refused(reason)),
                    2 => Err(JoinAttemptError::Unreachable("timed-out".to_owned())),
                    _ => Ok("joined"),
                }
            });
            assert_eq!(joined.await, Ok("joined"), "{reason}");
            assert_eq!(asked, [1, 2, 1, 2, 1], "{reason}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn retries_time_out_with_advice_to_reuse_the_key() {
        let started = Instant::now();
        let error = retry_gateways::<()>(&gateways(&[1]), async |_| Err(refused("timeout")))
            .await
            .unwrap_err();
        assert!(
            error.contains("127.0.0.1:1: no (timeout)") && error.contains("same token"),
            "{error}"
        );
        let took = started.elapsed();
        assert!(took >= RETRY_TIMEOUT && took <= RETRY_TIMEOUT + BACKOFF.1, "{took:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn a_refusal_or_no_reachable_gateway_ends_the_join() {
        let started = Instant::now();
        let gateways = gateways(&[1, 2]);
        let mut asked = 0;
        let used_up = retry_gateways::<()>(&gateways, async |_| {
            asked += 1;
            Err(refused("token-used-up"))
        });
        assert_eq!(used_up.await, Err("no (token-used-up)".to_owned()));
        assert_eq!(asked, 1);
        let silent = async |_| Err(JoinAttemptError::Unreachable("timed-out".to_owned()));
        let error = retry_gateways::<()>(&gateways, silent).await.unwrap_err();
        assert!(error.contains("127.0.0.1:1: timed-out; 127.0.0.1:2: timed-out"), "{error}");
        assert_eq!(started.elapsed(), Duration::ZERO);
    }
}
