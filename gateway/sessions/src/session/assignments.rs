//! Sends a sidecar the services that a platform controller assigned to it, once it may serve them.

use super::SidecarSession;
use crate::attached_sidecar::AttachedSidecar;
use crate::attestation::first_allowed;
use crate::stream::SidecarSessionError;
use causeway_catalog::{AdmitWorkload, CommandRefusal};
use causeway_gateway_state::{ClusterReplica, RequestError, min_enforcing_version};
use causeway_model::{Backoff, ReasonCode, ServiceName};
use causeway_wire::control::{Advice, Assigned, AssignedService};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Initial delay before retrying a denied assignment. The attestor may get fixed, or the registry
/// may recover.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
const RETRY_BACKOFF: Backoff = Backoff::new(MIN_RETRY_DELAY, Duration::from_secs(30));

/// A session's assignment state.
#[derive(Default)]
pub(super) struct SessionAssignment {
    /// The platform's name for the workload.
    pub(super) instance: Option<Arc<str>>,
    /// The last assignment sent.
    sent: Option<Arc<Assigned>>,
    /// When the next retry is due, and the number of retries before it.
    retry: Option<(Instant, u32)>,
    /// Denied services already reported to the sidecar, with the reason.
    denied: BTreeMap<ServiceName, ReasonCode>,
}

impl SessionAssignment {
    /// Creates the state for the workload that its platform names `instance`.
    pub(super) fn new(instance: String) -> Self {
        Self { instance: Some(instance.into()), ..Self::default() }
    }

    /// When to retry denied services.
    pub(super) fn retry_at(&self) -> Option<Instant> {
        self.retry.map(|(at, _)| at)
    }
}

impl SidecarSession<'_> {
    /// Sends the sidecar's assignment if it changed.
    pub(super) async fn send_assignment(&mut self) -> Result<(), SidecarSessionError> {
        let Some(instance) = &self.assignment.instance else { return Ok(()) };
        let now = Instant::now();
        let Some(assigned) = self.state.platform.read().assignments.get(now, instance) else {
            return Ok(());
        };
        let same =
            self.assignment.sent.as_ref().is_some_and(|sent| sent.has_same_content(&assigned));
        if same && self.assignment.retry.is_none() {
            return Ok(());
        }
        let mut services = Vec::with_capacity(assigned.services.len());
        let retries = match self.assignment.retry.take() {
            Some((_, retries)) if same => retries.saturating_add(1),
            _ => 0,
        };
        let retry_at = now + RETRY_BACKOFF.delay_after(retries);
        let mut denied = BTreeMap::new();
        let (complete, named): (Vec<_>, Vec<_>) =
            assigned.services.iter().partition(|service| service.marks_complete());
        for service in named {
            match ensure_may_serve(&self.state.replica, &self.sidecar, &service.name).await {
                Ok(()) => services.push(service.clone()),
                Err(RequestError { reason, message }) => {
                    self.assignment.retry = Some((retry_at, retries));
                    if self.assignment.denied.get(&service.name) != Some(&reason) {
                        self.report_denied(service, reason, &message).await?;
                    }
                    denied.insert(service.name.clone(), reason);
                }
            }
        }
        // the ports of a denied service must not look as if they had no policy
        let catalog = self.state.replica.catalog();
        if denied.keys().all(|service| min_enforcing_version(&catalog, service) == 0) {
            services.extend(complete.into_iter().cloned());
        }
        self.assignment.denied = denied;
        self.assignment.sent = Some(Arc::clone(&assigned));
        self.out.send(Assigned { services, ..Assigned::clone(&assigned) }).await
    }

    /// Retries denied services if a retry is due.
    pub(super) async fn retry_assignment(&mut self) -> Result<(), SidecarSessionError> {
        match &mut self.assignment.retry {
            Some((at, _)) if *at <= Instant::now() => {
                // This deadline remains if the controller's assignments have expired.
                *at = Instant::now() + MIN_RETRY_DELAY;
                self.send_assignment().await
            }
            _ => Ok(()),
        }
    }

    async fn report_denied(
        &mut self,
        service: &AssignedService,
        reason: ReasonCode,
        message: &str,
    ) -> Result<(), SidecarSessionError> {
        let name = &service.name;
        tracing::warn!(
            workload = %self.sidecar.workload, service = %name, reason = reason.as_str(),
            "assigned service denied: {message}"
        );
        let message = format!(
            "service {name} is assigned to this workload, but it is not allowed to serve it: \
             {message}"
        );
        self.out.send(Advice { reason: reason.to_string(), message }).await
    }
}

/// Ensures the registry allows `sidecar` to serve `service`, admitting it through an attestor if
/// necessary.
async fn ensure_may_serve(
    replica: &ClusterReplica,
    sidecar: &AttachedSidecar,
    service: &ServiceName,
) -> Result<(), RequestError> {
    if replica.catalog().may_serve(&sidecar.identity, service).is_ok() {
        return Ok(());
    }

    let catalog = replica.registry.current().await?;
    if catalog.attestors_after(None).next().is_none() {
        let refusal = CommandRefusal::MayNotServe {
            identity: sidecar.identity.clone(),
            service: service.clone(),
        };
        return Err(refusal.into());
    }
    let admissions = catalog.attestors_after(None).map(|(name, _)| AdmitWorkload {
        attestor: name.clone(),
        identity: sidecar.identity.clone(),
        services: vec![service.clone()],
        issued_at: causeway_runtime::clock::unix_now(),
    });
    let admission = first_allowed(&catalog, admissions)?;
    replica.propose(&sidecar.identity.to_string(), admission).await?;
    Ok(())
}
