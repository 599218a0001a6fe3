//! What a controller of the platform has a sidecar serve: told once it may.

use super::SidecarSessionError;
use super::attestation::first_allowed;
use super::sidecar_session::{AttachedSidecar, SidecarSession};
use crate::state::GatewayState;
use causeway_catalog::{AdmitWorkload, Refusal};
use causeway_model::ServiceName;
use causeway_wire::control::{Advice, Assigned, AssignedService};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

const LOG_TARGET: &str = "causeway_gateway::control::assigned";

/// How long until it is tried again to let a sidecar serve what it may not: an attestor may be corrected, and the registry may come back.
const MIN_RETRY_DELAY: Duration = Duration::from_secs(1);
/// The longest time between two attempts; each takes twice as long to come as the one before.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(30);

/// What a session knows of it.
#[derive(Default)]
pub(super) struct SessionAssignment {
    /// How the platform calls the workload.
    pub(super) instance: Option<Arc<str>>,
    /// What was told last.
    sent: Option<Arc<Assigned>>,
    /// When it is looked at again without a change, and how long after the time before.
    retry: Option<(Instant, Duration)>,
    /// What the sidecar was told that it may not serve, and why.
    denied: BTreeMap<ServiceName, String>,
}

impl SessionAssignment {
    /// Of the workload that its platform calls `instance`.
    pub(super) fn new(instance: String) -> Self {
        Self { instance: Some(instance.into()), ..Self::default() }
    }
}

impl SidecarSession<'_> {
    /// Tells the sidecar what it is to serve, where that changed.
    pub(super) async fn send_assignment(&mut self) -> Result<(), SidecarSessionError> {
        let Some(instance) = &self.assignment.instance else { return Ok(()) };
        let now = Instant::now();
        let Some(assigned) = self.state.soft().assignments.get(now, instance) else { return Ok(()) };
        let same = self.assignment.sent.as_ref().is_some_and(|sent| sent.has_same_content(&assigned));
        if same && self.assignment.retry.is_none() {
            return Ok(());
        }
        let mut services = Vec::with_capacity(assigned.services.len());
        let delay = self
            .assignment
            .retry
            .take()
            .filter(|_| same)
            .map_or(MIN_RETRY_DELAY, |(_, delay)| MAX_RETRY_DELAY.min(delay * 2));
        let mut denied = BTreeMap::new();
        for service in &assigned.services {
            match ensure_may_serve(self.state, &self.sidecar, &service.name).await {
                Ok(()) => services.push(service.clone()),
                Err(AssignmentDenial { reason, message }) => {
                    self.assignment.retry = Some((now + delay, delay));
                    if self.assignment.denied.get(&service.name) != Some(&reason) {
                        self.report_denied(service, reason.clone(), &message).await?;
                    }
                    denied.insert(service.name.clone(), reason);
                }
            }
        }
        self.assignment.denied = denied;
        self.assignment.sent = Some(Arc::clone(&assigned));
        self.out.send(Assigned { services, ..Assigned::clone(&assigned) }).await
    }

    /// Tries again what could not be done a while ago.
    pub(super) async fn retry_assignment(&mut self) -> Result<(), SidecarSessionError> {
        match self.assignment.retry {
            Some((at, _)) if at <= Instant::now() => self.send_assignment().await,
            _ => Ok(()),
        }
    }

    async fn report_denied(
        &mut self,
        service: &AssignedService,
        reason: String,
        message: &str,
    ) -> Result<(), SidecarSessionError> {
        let name = &service.name;
        tracing::warn!(target: LOG_TARGET, workload = %self.sidecar.workload, service = %name, reason, "an assigned service is not served: {message}");
        let message =
            format!("service {name} is assigned to this workload, which may not serve it: {message}");
        self.out.send(Advice { reason, message }).await
    }
}

/// Why a sidecar may not serve what is assigned to it.
struct AssignmentDenial {
    reason: String,
    message: String,
}

/// Has the registry let `sidecar` serve `service`, unless it does, by an attestor that allows it.
async fn ensure_may_serve(
    state: &GatewayState,
    sidecar: &AttachedSidecar,
    service: &ServiceName,
) -> Result<(), AssignmentDenial> {
    if state.catalog().may_serve(&sidecar.identity, service).is_ok() {
        return Ok(());
    }
    let refused = |(reason, message)| AssignmentDenial { reason, message };
    let failed = |error: causeway_store::ProposeError| AssignmentDenial {
        reason: error.reason().to_owned(),
        message: error.to_string(),
    };
    let catalog = state.registry.current().await.map_err(failed)?;
    if catalog.attestors_after(None).next().is_none() {
        let refusal = Refusal::MayNotServe { identity: sidecar.identity.clone(), service: service.clone() };
        return Err(refused((refusal.reason().to_owned(), refusal.to_string())));
    }
    let admissions = catalog.attestors_after(None).map(|(name, _)| AdmitWorkload {
        attestor: name.clone(),
        identity: sidecar.identity.clone(),
        services: vec![service.clone()],
        issued_at: causeway_runtime::clock::unix_now(),
    });
    let admission = first_allowed(&catalog, admissions).map_err(refused)?;
    state.propose(&sidecar.identity.to_string(), admission).await.map(drop).map_err(failed)
}
