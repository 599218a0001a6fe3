//! Reattaches after all gateways have been unreachable for a while.
//!
//! After a long partition, the sidecar may hold keys that the cluster has retired. Gateways then
//! ignore its probes, so it cannot connect over the overlay. A direct connection with its SVID
//! still works and fetches the current keys.
//!
//! Also rejoins with the credential when the SVID is revoked or has expired.

use super::session_table::ControlStatus;
use super::shared_state::ClientState;
use super::svid_status::RevokedSvid;
use crate::bootstrap::{AttachOutcome, Enroller, join_key};
use crate::error::{AttemptError, BootstrapError};
use crate::store::ConfigStore;
use causeway_model::Backoff;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;

/// Range of the random delay between isolation and the first attempt. A gateway that merely
/// restarts is back by then, whereas a replacement gateway can only be found by dialing.
const INITIAL_DELAY: (Duration, Duration) = (Duration::from_millis(1500), Duration::from_secs(3));
/// Maximum further delay after a gateway has shed an attempt. Sessions keep trying meanwhile.
const OVERLOADED_PAUSE: Duration = Duration::from_secs(15);
/// Minimum and maximum backoff between attempts. An attempt without a response takes 4 s.
const ATTACH_BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(4));

/// A second revocation within this time after a rejoin is treated as final.
const REJOIN_COOLDOWN: Duration = Duration::from_secs(3600);
/// Maximum number of rejoin attempts while no gateway is reachable.
const MAX_REJOIN_ATTEMPTS: u32 = 20;
/// Minimum and maximum backoff between rejoin attempts.
const REJOIN_BACKOFF: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(15));

/// Handles isolation and revocation until `token` is cancelled.
///
/// # Errors
/// [`BootstrapError::Revoked`] if the SVID was revoked and cannot be replaced.
pub(super) async fn run(
    shared: Arc<ClientState>,
    mut enroller: Enroller,
    token: CancellationToken,
) -> Result<(), BootstrapError> {
    let mut timer = ReattachTimer::new(shared.sessions.status.subscribe());
    let mut revocation = shared.identity.status.revocation();
    let mut rejoined = None;
    loop {
        let cause = tokio::select! {
            () = token.cancelled() => return Ok(()),
            cause = wait_for_revocation(&shared, &mut revocation) => Some(cause),
            () = timer.wait(rand::random) => None,
        };
        let work = async {
            match cause {
                Some(cause) => rejoin(&shared, &mut enroller, &mut rejoined, cause).await,
                None => {
                    attach(&shared, &mut enroller).await;
                    Ok(())
                }
            }
        };
        tokio::select! {
            () = token.cancelled() => return Ok(()),
            done = work => done?,
        }
        enroller.close();
    }
}

/// Waits until the current SVID is revoked and returns the cause.
async fn wait_for_revocation(
    shared: &ClientState,
    revocation: &mut watch::Receiver<Option<RevokedSvid>>,
) -> String {
    loop {
        let found = revocation.borrow_and_update().clone();
        match found {
            Some(found) if found.key == *shared.identity.svid.current().key_hash() => {
                return found.cause;
            }
            // cannot fail: the shared state owns the sender
            _ => drop(revocation.changed().await),
        }
    }
}

/// Rejoins with the credential after the SVID was revoked.
async fn rejoin(
    shared: &ClientState,
    enroller: &mut Enroller,
    rejoined: &mut Option<Instant>,
    cause: String,
) -> Result<(), BootstrapError> {
    let end = |why: &str| BootstrapError::Revoked { cause: format!("{cause}{why}") };
    if !enroller.has_credential() {
        return Err(end(""));
    }
    if rejoined.is_some_and(|at| at.elapsed() < REJOIN_COOLDOWN) {
        return Err(end(", for the second time after rejoining"));
    }
    tracing::warn!(cause, "this workload's SVID was revoked, joining again");
    enroller.rejoin_with_key(join_key(shared.storage.dir.as_deref())?);
    let gateways = shared.config.published.gateways.borrow().clone();
    enroller.set_hosts(&gateways);
    let mut backoff = Backoff::new(REJOIN_BACKOFF.0, REJOIN_BACKOFF.1);
    let incarnations = shared.config.read(|store| store.incarnations.clone());
    let mut last = String::new();
    for _ in 0..MAX_REJOIN_ATTEMPTS {
        match enroller.join_if_needed(&incarnations).await {
            Ok(member) => {
                shared.config.on_rejoined(member.is_some_and(|member| member.trusted_before));
                shared.storage.save_identity(shared.identity.svid.current()).await;
                shared.storage.dir.iter().for_each(|dir| dir.remove_join_key());
                *rejoined = Some(Instant::now());
                tracing::info!(
                    id = %shared.identity.svid.current().id(),
                    "joined again after the SVID was revoked"
                );
                return Ok(());
            }
            Err(AttemptError::Fatal(error)) => {
                return Err(end(&format!(", and rejoining failed: {error}")));
            }
            Err(AttemptError::Retry(cause) | AttemptError::Overloaded(cause)) => {
                tracing::debug!(cause, "cannot join again yet");
                last = cause;
            }
        }
        tokio::time::sleep(backoff.next_delay(rand::random())).await;
    }
    Err(end(&format!(", and no gateway was available to rejoin: {last}")))
}

/// Schedules reattach attempts.
struct ReattachTimer {
    status: watch::Receiver<ControlStatus>,
    backoff: Backoff,
    /// Whether an attempt was made during the current isolation.
    tried: bool,
}

impl ReattachTimer {
    fn new(status: watch::Receiver<ControlStatus>) -> Self {
        Self { status, backoff: Backoff::new(ATTACH_BACKOFF.0, ATTACH_BACKOFF.1), tried: false }
    }

    /// Waits until the next attempt is due. `random` returns uniform values in `0.0..1.0`.
    async fn wait(&mut self, random: impl Fn() -> f64) {
        let first = INITIAL_DELAY.0 + (INITIAL_DELAY.1 - INITIAL_DELAY.0).mul_f64(random());
        let backoff = if self.tried { self.backoff.next_delay(random()) } else { Duration::ZERO };
        let again = tokio::time::Instant::now() + backoff;
        loop {
            let isolated_since = self.status.borrow_and_update().isolated_since;
            if isolated_since.is_none() {
                self.tried = false;
                self.backoff.reset();
            }
            let tried = self.tried;
            let due = async {
                match isolated_since {
                    Some(_) if tried => tokio::time::sleep_until(again).await,
                    Some(since) => tokio::time::sleep_until((since + first).into()).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                // cannot fail: the shared state owns the sender
                _ = self.status.changed() => {}
                () = due => break,
            }
        }
        self.tried = true;
    }
}

async fn attach(shared: &ClientState, enroller: &mut Enroller) {
    let gateways = shared.config.published.gateways.borrow().clone();
    enroller.set_hosts(&gateways);
    let began = Instant::now();
    let svid = shared.identity.svid.current();
    match try_attach(shared, enroller).await {
        Ok(()) => {
            tracing::info!(took = ?began.elapsed(), "reattached after losing all gateways")
        }
        Err(AttemptError::Overloaded(cause)) => {
            tracing::warn!(cause, "cannot reattach: the gateways are overloaded");
            enroller.close();
            tokio::time::sleep(OVERLOADED_PAUSE.mul_f64(rand::random())).await;
        }
        Err(AttemptError::Retry(cause)) => {
            tracing::warn!(cause, "cannot reattach: no gateway is reachable")
        }
        Err(AttemptError::Fatal(BootstrapError::Revoked { cause })) => {
            shared.identity.on_revoked(&svid, cause)
        }
        Err(AttemptError::Fatal(error)) if enroller.needs_to_join() => {
            tracing::error!(
                %error, reason = error.reason(),
                "this sidecar's SVID has expired and it cannot join again, so new calls fail: \
                 check the clock, then restart it with a valid credential"
            );
        }
        Err(AttemptError::Fatal(error)) => {
            tracing::error!(
                %error, reason = error.reason(),
                "the cluster refused to reattach this sidecar"
            );
        }
    }
}

async fn try_attach(shared: &ClientState, enroller: &mut Enroller) -> Result<(), AttemptError> {
    let incarnations = shared.config.read(|store| store.incarnations.clone());
    if let Some(member) = enroller.join_if_needed(&incarnations).await? {
        shared.config.on_rejoined(member.trusted_before);
        shared.storage.save_identity(shared.identity.svid.current()).await;
    }
    let trust = shared.config.read(ConfigStore::trust_revision);
    let AttachOutcome { origin, attached, .. } =
        enroller.attach(Some(shared.workload.id), &incarnations, trust).await?;
    if attached.workload != shared.workload.id {
        // open connections use the old id, which cannot be changed
        return Err(AttemptError::Retry(format!(
            "the gateway assigned this sidecar the new instance id {} instead of {}; restart the \
             sidecar if this persists",
            attached.workload, shared.workload.id
        )));
    }
    shared.on_reattached(&origin, attached)?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant as TokioInstant, timeout};

    const SLACK: Duration = Duration::from_millis(50);
    const LONG: Duration = Duration::from_secs(60);

    /// The current time on the paused test clock.
    fn now() -> Instant {
        TokioInstant::now().into_std()
    }

    #[tokio::test(start_paused = true)]
    async fn an_isolated_sidecar_reattaches_until_it_is_connected() {
        let state = watch::Sender::new(ControlStatus::default());
        let mut timer = ReattachTimer::new(state.subscribe());
        let set = |alone: bool| {
            state.send_modify(|state| state.isolated_since = alone.then(now));
        };
        let latest = || 0.999_999;
        assert!(timeout(LONG, timer.wait(latest)).await.is_err(), "it was never alone");
        // A gateway that merely restarts is back before the first attempt.
        set(true);
        assert!(timeout(INITIAL_DELAY.0 - SLACK, timer.wait(|| 0.0)).await.is_err());
        set(false);
        assert!(timeout(LONG, timer.wait(latest)).await.is_err());

        set(true);
        let alone = TokioInstant::now();
        timer.wait(latest).await;
        assert!(
            alone.elapsed() >= INITIAL_DELAY.1 - SLACK
                && alone.elapsed() <= INITIAL_DELAY.1 + SLACK,
            "{:?}",
            alone.elapsed()
        );
        for ceiling in [500, 1000, 2000, 4000, 4000] {
            let tried = TokioInstant::now();
            timer.wait(latest).await;
            let between = tried.elapsed();
            let ceiling = Duration::from_millis(ceiling);
            assert!(between >= ceiling - SLACK && between <= ceiling + SLACK, "{between:?}");
        }
        set(false);
        assert!(timeout(LONG, timer.wait(latest)).await.is_err(), "it is not alone any more");
        set(true);
        let alone = TokioInstant::now();
        timer.wait(|| 0.0).await;
        assert!(alone.elapsed() <= INITIAL_DELAY.0 + SLACK, "it begins anew");
    }

    #[tokio::test(start_paused = true)]
    async fn reattach_attempts_of_ten_thousand_sidecars_are_spread_out() {
        let mut tries = std::collections::BTreeMap::<u128, u32>::new();
        let began = TokioInstant::now();
        let state = watch::Sender::new(ControlStatus {
            isolated_since: Some(now()),
            ..ControlStatus::default()
        });
        let mut sidecars = tokio::task::JoinSet::new();
        for _ in 0..10_000 {
            let mut timer = ReattachTimer::new(state.subscribe());
            sidecars.spawn(async move {
                let mut at = Vec::new();
                for _ in 0..5 {
                    timer.wait(rand::random).await;
                    at.push(began.elapsed());
                    // The attempt times out.
                    tokio::time::sleep(Duration::from_secs(4)).await;
                }
                at
            });
        }
        while let Some(at) = sidecars.join_next().await {
            for at in at.unwrap() {
                *tries.entry(at.as_millis() / 100).or_default() += 1;
            }
        }
        let most = tries.values().max().unwrap();
        assert!(*most < 1_500, "{most} of 10,000 come in a tenth of a second: {tries:?}");
    }
}
