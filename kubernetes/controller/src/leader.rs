//! Tasks that only the leader runs: reconciling the registry with the Kubernetes cluster.

mod attestor;
mod blocked_pods;
mod credentials;
mod eviction;
mod gateway_removal;
mod gateway_spread;
mod lease;
mod missed_injection;
mod pin;
mod registry_backup;

pub(crate) use lease::LeaderLease;

use crate::clusterset::ExportConflicts;
use crate::error_chain::with_causes;
use crate::ingress::IngressWriter;
use crate::meshed_services::MeshedServicesReconciler;
use crate::reconcile::{LeaderContext, Reconcile};
use crate::retry::RetrySchedule;
use crate::{imports, resources};
use causeway_api::StatusResponse;
use causeway_runtime::clock::ClockWatch;
use causeway_runtime::{InSpan, log_span};
use futures_util::future::OptionFuture;
use std::time::Duration;
use tokio::sync::watch;

/// Interval between gateway health checks, and how many may fail in a row.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FAILED_CHECKS: u32 = 5;

/// Runs the leader's tasks whenever this controller holds the Lease, until `stop`.
pub(crate) async fn run(
    leader: &LeaderContext,
    ingress: Option<&IngressWriter>,
    stop: impl Future<Output = ()>,
) {
    let mut lease = LeaderLease::new(&leader.client, &leader.install);
    let leading = async {
        loop {
            // A controller cannot lead without a working gateway.
            while !is_gateway_up(leader).await {
                tokio::time::sleep(CHECK_INTERVAL).await;
            }
            lease.acquire().await;
            tracing::info!("became the leader of the controllers");
            tokio::select! {
                () = lease.hold() => tracing::warn!("lost the leadership of the controllers"),
                () = lead(leader, ingress) => {}
                () = wait_for_gateway_loss(leader) => {
                    tracing::warn!(
                        "the gateway in this pod does not respond: releasing the leadership"
                    );
                    lease.release().await;
                }
            }
        }
    };
    tokio::select! {
        () = leading => {}
        () = stop => {}
    }
    lease.release().await;
}

async fn is_gateway_up(leader: &LeaderContext) -> bool {
    leader
        .admin
        .get::<StatusResponse>("/v1/status")
        .await
        .inspect_err(|error| {
            tracing::debug!(%error, "the gateway does not respond");
        })
        .is_ok()
}

/// Resolves after [`MAX_FAILED_CHECKS`] consecutive failed health checks.
async fn wait_for_gateway_loss(leader: &LeaderContext) {
    let mut failures = 0;
    while failures < MAX_FAILED_CHECKS {
        tokio::time::sleep(CHECK_INTERVAL).await;
        failures = if is_gateway_up(leader).await { 0 } else { failures + 1 };
    }
}

async fn lead(leader: &LeaderContext, ingress: Option<&IngressWriter>) {
    let (conflicts, conflicting) = watch::channel(ExportConflicts::default());
    let backups = registry_backup::BackupReconciler::default();
    let backed_up = backups.backed_up.subscribe();
    tokio::join!(
        reconcile_every(
            leader,
            Duration::from_secs(10),
            "the service-account signing keys",
            attestor::AttestorReconciler::default()
        ),
        reconcile_every(leader, Duration::from_secs(5), "the registry backup", backups),
        reconcile_every(
            leader,
            Duration::from_secs(60),
            "the operator credentials",
            credentials::CredentialReconciler
        ),
        reconcile_every(
            leader,
            Duration::from_secs(1),
            "the gateway membership",
            gateway_removal::GatewayRemovalReconciler
        ),
        reconcile_every(
            leader,
            Duration::from_secs(5),
            "the placement of the gateways",
            gateway_spread::GatewaySpreadReconciler::default()
        ),
        reconcile_every(
            leader,
            Duration::from_secs(1),
            "pods that missed sidecar injection",
            missed_injection::MissedInjectionReconciler::new(&leader.client)
        ),
        reconcile_every(
            leader,
            Duration::from_secs(30),
            "the pin for the proxies",
            pin::PinReconciler::default()
        ),
        reconcile_every(
            leader,
            Duration::from_secs(3),
            "the service imports",
            imports::ImportReconciler::new(leader, conflicts)
        ),
        reconcile_every(
            leader,
            Duration::from_secs(1),
            "the list of Services in the mesh",
            MeshedServicesReconciler::default()
        ),
        blocked_pods::run(leader),
        leader.rejections.record_events(&leader.events),
        OptionFuture::from(ingress.map(|writer| writer.run(leader))),
        resources::run(leader, conflicting, backed_up)
            .in_span(|| log_span!("reconcile", what = "objects")),
    );
}

/// Runs `reconciler` periodically and when the clock jumps. Retries failures with backoff.
async fn reconcile_every(
    leader: &LeaderContext,
    interval: Duration,
    what: &str,
    mut reconciler: impl Reconcile,
) {
    let mut failures: Option<RetrySchedule> = None;
    let mut clock = ClockWatch::start();
    loop {
        match reconciler.reconcile(leader).in_span(|| log_span!("reconcile", what)).await {
            Ok(()) => {
                if failures.take().is_some() {
                    tracing::info!("updating {what} succeeded after earlier failures");
                }
                clock.sleep(interval).await;
            }
            Err(error) => {
                let failures = failures.get_or_insert_default();
                let cause = with_causes(&error);
                if failures.should_log(&cause) {
                    tracing::warn!("cannot update {what}, retrying: {cause}");
                } else {
                    tracing::debug!(what, cause, "still cannot update");
                }
                failures.wait().await;
            }
        }
    }
}
