//! Renews the SVID through any gateway before it expires.
//!
//! Gateways close the session of a sidecar that asks too late, and `reattach` then joins again.

use super::session_request::SessionRequest;
use super::shared_state::ClientState;
use super::svid_status::RequestedRenewal;
use crate::bootstrap::{SvidRequestError, verify_issued};
use crate::timestamp::format_timestamp;
use causeway_identity::{KeyPair, MAX_CLOCK_SKEW, Svid};
use causeway_runtime::clock::{ClockWatch, unix_secs};
use std::sync::Arc;
use std::time::{Duration, SystemTime};
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Maximum sleep: another task may replace the SVID.
const MAX_SLEEP: Duration = Duration::from_secs(60);
/// Delay after a failed renewal.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// Delay after a failed renewal while the SVID is not valid. Gateways throttle faster requests.
const URGENT_RETRY_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum delay before retrying when there was no session.
const MIN_RETRY_DELAY: Duration = Duration::from_millis(200);
/// Timeout for one gateway's response.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
/// Renews the SVID until `token` is cancelled.
pub(super) async fn run(shared: Arc<ClientState>, token: CancellationToken) {
    let mut state = shared.sessions.status.subscribe();
    let mut requested = shared.identity.status.requested();
    // earliest retry after a failure
    let mut retry_at: Option<Instant> = None;
    let mut clock = ClockWatch::start();
    loop {
        let svid = shared.identity.svid.current();
        let expires = i64::try_from(unix_secs(svid.not_after())).unwrap_or(i64::MAX);
        shared.metrics.svid_expires_at.set(expires);
        let due = *requested.borrow_and_update();
        let left = time_left(&svid, due, SystemTime::now());
        let disconnected = shared.sessions.requests().is_empty();
        let now = Instant::now();
        let wait = match (left, retry_at.filter(|retry_at| *retry_at > now)) {
            (Some(left), _) => left.min(MAX_SLEEP),
            (None, Some(retry_at)) => retry_at.duration_since(now),
            (None, None) => {
                let again = try_renew(&shared).await;
                retry_at = again.map(|again| Instant::now() + again);
                again.unwrap_or_default()
            }
        };
        let connected = async {
            // if renewal was due while disconnected, retry as soon as there is a session
            tokio::time::sleep(MIN_RETRY_DELAY).await;
            if state.wait_for(|state| !state.connected.is_empty()).await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            () = token.cancelled() => return,
            () = tokio::time::sleep(wait) => {}
            () = clock.jumped() => retry_at = None,
            // cannot fail: the shared state owns the sender
            _ = requested.changed() => {}
            () = connected, if disconnected && left.is_none() => retry_at = None,
        }
    }
}

/// Time until the next scheduled or requested renewal; `None` if it is due.
fn time_left(
    svid: &Svid,
    requested: Option<RequestedRenewal>,
    now: SystemTime,
) -> Option<Duration> {
    if !is_valid(svid, now) {
        return None;
    }
    let life = svid.renewal_due().duration_since(now).ok();
    let requested =
        requested.map(|requested| requested.at.saturating_duration_since(Instant::now()));
    let left = requested.map_or(life, |requested| life.map(|life| life.min(requested)));
    left.filter(|left| !left.is_zero())
}

/// False once `svid` has expired, or if the clock was set back so far that peers reject it.
fn is_valid(svid: &Svid, now: SystemTime) -> bool {
    svid.not_before() <= now + MAX_CLOCK_SKEW && now < svid.not_after()
}

/// Attempts one renewal. Returns the retry delay on failure.
async fn try_renew(shared: &ClientState) -> Option<Duration> {
    match renew(shared).await {
        Ok(svid) => {
            shared.metrics.renewals.inc();
            tracing::info!(
                id = %svid.id(),
                until = format_timestamp(unix_secs(svid.not_after())),
                "renewed the SVID"
            );
            None
        }
        Err(error) => {
            let cause = error.to_string();
            shared.metrics.renewals_failed.inc();
            let svid = shared.identity.svid.current();
            let expires_at = format_timestamp(unix_secs(svid.not_after()));
            let delay = match is_valid(&svid, SystemTime::now()) {
                true => RETRY_INTERVAL,
                false => URGENT_RETRY_INTERVAL,
            };
            tracing::warn!(cause, expires_at, "cannot renew the SVID, retrying in {delay:?}");
            Some(delay)
        }
    }
}

/// Asks one gateway after the other, until one issues a usable SVID.
async fn renew(shared: &ClientState) -> Result<Arc<Svid>, SvidRequestError> {
    let key = KeyPair::generate()?;
    let mut last = SvidRequestError::NoSession;
    for session in shared.sessions.requests() {
        match renew_through(&session, key.clone(), shared).await {
            Ok(svid) => return Ok(svid),
            Err(error) => {
                tracing::debug!(%error, "a gateway did not renew the SVID");
                last = error;
            }
        }
    }
    Err(last)
}

async fn renew_through(
    session: &mpsc::Sender<SessionRequest>,
    key: KeyPair,
    shared: &ClientState,
) -> Result<Arc<Svid>, SvidRequestError> {
    let csr = key.csr()?;
    let (reply, response) = oneshot::channel();
    let request = async {
        session.send(SessionRequest::Renew { csr, reply }).await.ok()?;
        response.await.ok()
    };
    let reply = tokio::time::timeout(RESPONSE_TIMEOUT, request).await;
    let reply = reply.map_err(|_| SvidRequestError::Timeout(RESPONSE_TIMEOUT))?;
    let issued =
        reply.ok_or(SvidRequestError::SessionClosed)?.map_err(SvidRequestError::Refused)?;
    let domain = &shared.cluster.trust_domain;
    let (svid, bundle) = verify_issued(issued, key, domain, None, SystemTime::now())?;
    if svid.id() != shared.identity.svid.current().id() {
        return Err(SvidRequestError::OtherIdentity(svid.id().clone()));
    }
    let current = shared
        .config
        .read(|store| shared.identity.install_renewed(svid, bundle, store.trust_revision()))?;
    shared.storage.save_identity(current.clone()).await;
    shared.storage.save_later();
    Ok(current)
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_identity::ClusterCa;

    const HOUR: Duration = Duration::from_secs(3600);

    #[test]
    fn an_identity_is_renewed_on_schedule_or_on_request() {
        let now = SystemTime::now();
        let ca = ClusterCa::create(&"iad.mesh".parse().unwrap(), now).unwrap();
        let key = KeyPair::generate().unwrap();
        let id = "spiffe://iad.mesh/ns/shop/sa/web".parse().unwrap();
        let chain = ca.sign_svid(&key.csr().unwrap(), &id, now, 24 * HOUR).unwrap();
        let svid = Svid::new(chain, key).unwrap();
        let left = |after| time_left(&svid, None, now + after);
        // Due after two thirds of the lifetime, with 5% jitter.
        assert!(left(Duration::ZERO).is_some_and(|left| left > 14 * HOUR && left < 18 * HOUR));
        assert_eq!(left(18 * HOUR), None);
        assert_eq!(left(48 * HOUR), None, "an expired one is due");
        assert_eq!(time_left(&svid, None, now - HOUR), None, "the clock was set back");
        let asked = |wait| Some(RequestedRenewal { root: [1; 8], at: Instant::now() + wait });
        assert!(time_left(&svid, asked(HOUR), now).is_some_and(|left| left <= HOUR));
        assert_eq!(time_left(&svid, asked(Duration::ZERO), now), None);
        assert_eq!(time_left(&svid, asked(HOUR), now + 20 * HOUR), None);
    }
}
