//! Sends the sidecar's state on a control connection: in full at first, then as it changes.

use super::super::addresses::PlacementStatus;
use super::super::registration::{LocalRegistration, RegistrationUpdate};
use super::super::report_queues::QUEUED_REPORTS;
use super::super::subscriptions::SubscriptionCursor;
use super::{ClientState, SessionContext, SessionRequest};
use crate::control_stream::ControlStreamError;
use crate::refusal::{RefusalSeverity, registration_severity};
use causeway_model::{Locality, ReasonCode};
use causeway_transport::{FrameError, FrameWriter};
use causeway_wire::Message;
use causeway_wire::control::{
    ACCESS_POLICIES, ADDRESSES, ASSIGNMENTS, Deregister, Exposed, MAX_PENDING_VIP_REQUESTS, Renew,
    RunsAs, Subscribe, TELEMETRY, ToGateway, TrustReport, WatchInstances, format_version,
};
use causeway_wire::view::Refusal;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

/// Minimum time between subscription or watch updates. Changes in between are batched.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(10);
/// Retry delay for a refused registration.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// Retry delay for a refusal that is permanent unless the registry is lagging. Short, so that
/// configuration errors are reported quickly.
const QUICK_RETRY_DELAY: Duration = Duration::from_millis(250);
/// Number of retries with the short delay.
const MAX_QUICK_RETRIES: u32 = 4;
/// Retry delay after a permanent refusal, in case the operator fixes the cluster's configuration.
const FATAL_RETRY_DELAY: Duration = Duration::from_secs(30);
/// Interval between reports of dry-run denials.
const DRY_RUN_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of pending renewal requests.
const MAX_RENEWALS: usize = 4;

/// The retry delay after `refusals` consecutive refusals of a registration.
fn retry_delay(severity: RefusalSeverity, refusals: u32) -> Duration {
    match severity {
        RefusalSeverity::Fatal => FATAL_RETRY_DELAY,
        RefusalSeverity::FatalIfPersistent if refusals <= MAX_QUICK_RETRIES => QUICK_RETRY_DELAY,
        RefusalSeverity::FatalIfPersistent | RefusalSeverity::Transient => RETRY_DELAY,
    }
}

/// Waits for the next tick, or forever without an interval.
async fn tick(interval: Option<&mut Interval>) {
    match interval {
        Some(interval) => drop(interval.tick().await),
        None => std::future::pending().await,
    }
}

pub(super) struct SessionWriter {
    writer: FrameWriter,
    shared: Arc<ClientState>,
    context: Arc<SessionContext>,
    requests: mpsc::Receiver<SessionRequest>,
    registration: watch::Receiver<LocalRegistration>,
    services: watch::Receiver<u64>,
    subscriptions: SubscriptionCursor,
    instances: watch::Receiver<u64>,
    addresses: watch::Receiver<()>,
    /// The address queries that the gateway has. `None` if it does not support them.
    sent_queries: Option<BTreeSet<u64>>,
    trust: watch::Receiver<TrustReport>,
    exposed: watch::Receiver<Exposed>,
    register_result: watch::Receiver<Option<Result<(), Refusal>>>,
    confirmation_requested: watch::Receiver<Option<std::time::Instant>>,
    /// The registration that was last sent.
    last_sent: LocalRegistration,
    sent_locality: Locality,
    placement: watch::Receiver<PlacementStatus>,
    register_at: Option<Instant>,
    refusals: u32,
    last_services: Instant,
    last_instances: Instant,
    /// Whether the gateway's release supports assignments.
    supports_assignments: bool,
    /// Timer for dry-run reports. `None` if the gateway does not support access policies.
    dry_runs: Option<Interval>,
    reports: mpsc::Receiver<ToGateway>,
    /// The newest format version that the gateway reads.
    format: u16,
    /// The sender for `reports`, until the gateway has responded to the registration. `None` if the
    /// gateway does not support reports.
    report_queue: Option<mpsc::Sender<ToGateway>>,
}

impl SessionWriter {
    pub(super) fn new(
        writer: FrameWriter,
        shared: Arc<ClientState>,
        context: Arc<SessionContext>,
        requests: mpsc::Receiver<SessionRequest>,
        protocol: u16,
    ) -> Self {
        let registration = shared.workload.registration.subscribe();
        let last_sent = registration.borrow().clone();
        let now = Instant::now();
        let mut dry_runs = interval(DRY_RUN_REPORT_INTERVAL);
        dry_runs.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let (report_queue, reports) = mpsc::channel(QUEUED_REPORTS);
        Self {
            writer,
            requests,
            last_sent,
            registration,
            services: shared.services.version(),
            subscriptions: SubscriptionCursor::default(),
            instances: shared.watches.version(),
            addresses: shared.addresses.queries_changed(),
            sent_queries: (protocol >= ADDRESSES).then(BTreeSet::new),
            trust: shared.identity.status.report(),
            exposed: shared.workload.exposed.subscribe(),
            register_result: context.registered.subscribe(),
            confirmation_requested: shared.sessions.confirmation_requested.subscribe(),
            sent_locality: shared.workload.locality(),
            placement: shared.addresses.placement(),
            register_at: None,
            refusals: 0,
            last_services: now,
            last_instances: now,
            supports_assignments: protocol >= ASSIGNMENTS,
            dry_runs: (protocol >= ACCESS_POLICIES).then_some(dry_runs),
            reports,
            format: format_version(protocol),
            report_queue: (protocol >= TELEMETRY).then_some(report_queue),
            shared,
            context,
        }
    }

    /// The queue for messages that may be dropped, if the gateway supports reports.
    pub(super) fn report_queue(&self) -> Option<mpsc::Sender<ToGateway>> {
        self.report_queue.clone()
    }

    /// Sends the full state and then changes until the stream ends. Returns the cause.
    pub(super) async fn run(mut self) -> ControlStreamError {
        match self.send_updates().await {
            Ok(never) => match never {},
            Err(error) => error.into(),
        }
    }

    async fn send_updates(&mut self) -> Result<!, FrameError> {
        if let Some(instance) = self.shared.workload.instance.clone()
            && self.supports_assignments
        {
            self.send(RunsAs { instance }).await?;
        }
        self.register().await?;
        self.subscribe().await?;
        self.watch().await?;
        self.watch_addresses().await?;
        self.report_trust().await?;
        if !self.exposed.borrow().services.is_empty() {
            self.report_exposed().await?;
        }
        loop {
            let register_at = self.register_at;
            // none of these receivers can close: the shared state owns the senders
            tokio::select! {
                _ = self.registration.changed() => self.sync_registration().await?,
                _ = self.services.changed() => {
                    tokio::time::sleep_until(self.last_services + MIN_UPDATE_INTERVAL).await;
                    self.subscribe().await?;
                }
                _ = self.instances.changed() => {
                    tokio::time::sleep_until(self.last_instances + MIN_UPDATE_INTERVAL).await;
                    self.watch().await?;
                }
                _ = self.placement.changed() => {
                    if self.shared.workload.locality() != self.sent_locality {
                        self.register().await?;
                    }
                }
                _ = self.addresses.changed() => self.watch_addresses().await?,
                _ = self.trust.changed() => self.report_trust().await?,
                _ = self.exposed.changed() => self.report_exposed().await?,
                _ = self.register_result.changed() => {
                    self.schedule_retry();
                    self.accept_reports();
                    self.request_confirmation().await?;
                }
                _ = self.confirmation_requested.changed() => self.request_confirmation().await?,
                Some(report) = self.reports.recv() => self.send(report).await?,
                Some(request) = self.requests.recv() => self.send_request(request).await?,
                () = tick(self.dry_runs.as_mut()) => self.report_dry_runs().await?,
                () = tokio::time::sleep_until(register_at.unwrap_or_else(Instant::now)),
                if register_at.is_some() => {
                    self.register().await?;
                }
            }
        }
    }

    async fn send(&mut self, message: impl Into<ToGateway>) -> Result<(), FrameError> {
        let message = message.into();
        match self.writer.send_in(self.format, &message).await {
            // our lists are within their limits, so this is a local bug and the session can
            // continue
            Err(FrameError::Codec(error)) => {
                tracing::error!(
                    %error, kind = message.kind(),
                    "cannot encode a message to the gateway"
                );
                Ok(())
            }
            other => other,
        }
    }

    async fn register(&mut self) -> Result<(), FrameError> {
        self.register_at = None;
        self.sent_locality = self.shared.workload.locality();
        self.last_sent = self.registration.borrow_and_update().clone();
        let request = {
            let mut pending = self.context.pending();
            let request = pending.next_id();
            pending.registration = Some((request, std::time::Instant::now()));
            request
        };
        self.send(self.shared.workload.register_message(request, &self.last_sent)).await
    }

    /// Repeats an accepted registration while someone waits for a confirmation.
    async fn request_confirmation(&mut self) -> Result<(), FrameError> {
        let is_requested = self.confirmation_requested.borrow_and_update().is_some();
        if is_requested && matches!(*self.register_result.borrow(), Some(Ok(()))) {
            self.register().await?;
        }
        Ok(())
    }

    async fn sync_registration(&mut self) -> Result<(), FrameError> {
        let now = self.registration.borrow_and_update().clone();
        match now.diff(&self.last_sent) {
            RegistrationUpdate::Unchanged => {}
            RegistrationUpdate::Register => self.register().await?,
            // the scheduled registration will include the current health
            RegistrationUpdate::Health(_) if self.register_at.is_some() => {}
            RegistrationUpdate::Health(reports) => {
                self.last_sent = now;
                for report in reports {
                    self.send(report).await?;
                }
            }
        }
        Ok(())
    }

    /// Schedules a retry if the last registration was refused.
    fn schedule_retry(&mut self) {
        let refused = match &*self.register_result.borrow_and_update() {
            Some(Err(refusal)) => Some(registration_severity(&refusal.reason)),
            _ => None,
        };
        self.refusals = if refused.is_some() { self.refusals.saturating_add(1) } else { 0 };
        self.register_at =
            refused.map(|severity| Instant::now() + retry_delay(severity, self.refusals));
    }

    /// Offers this session for traffic reports, now that the gateway knows the workload.
    fn accept_reports(&mut self) {
        if let Some(queue) = self.report_queue.take() {
            self.shared.reports.queues.add(self.context.node, queue);
        }
    }

    async fn subscribe(&mut self) -> Result<(), FrameError> {
        self.services.mark_unchanged();
        self.last_services = Instant::now();
        for services in self.shared.services.lists(&mut self.subscriptions) {
            self.send(Subscribe { services }).await?;
        }
        Ok(())
    }

    async fn watch(&mut self) -> Result<(), FrameError> {
        self.instances.mark_unchanged();
        self.last_instances = Instant::now();
        let instances = self.shared.watches.instances();
        self.send(WatchInstances { instances }).await
    }

    async fn watch_addresses(&mut self) -> Result<(), FrameError> {
        let Some(sent) = &mut self.sent_queries else { return Ok(()) };
        for message in self.shared.addresses.query_changes(sent) {
            self.send(message).await?;
        }
        Ok(())
    }

    async fn report_trust(&mut self) -> Result<(), FrameError> {
        let report = self.trust.borrow_and_update().clone();
        self.send(report).await
    }

    async fn report_exposed(&mut self) -> Result<(), FrameError> {
        let report = self.exposed.borrow_and_update().clone();
        self.send(report).await
    }

    /// Sends the unreported dry-run denials. A report in flight is lost if the connection breaks,
    /// because resending could count it twice.
    async fn report_dry_runs(&mut self) -> Result<(), FrameError> {
        let Some(report) = self.shared.reports.dry_runs.take() else { return Ok(()) };
        let result = self.send(report.clone()).await;
        if result.is_err() {
            self.shared.reports.dry_runs.put_back(report);
        }
        result
    }

    async fn send_request(&mut self, request: SessionRequest) -> Result<(), FrameError> {
        let pending = || self.context.pending();
        match request {
            SessionRequest::Renew { csr, reply } => {
                let request = pending().add(|all| &mut all.renewals, MAX_RENEWALS, reply);
                self.send(Renew { request, csr }).await
            }
            SessionRequest::Vip { query, reply } => {
                let waiting = (query.clone(), reply);
                let request = pending().add(|all| &mut all.vips, MAX_PENDING_VIP_REQUESTS, waiting);
                self.send(query.to_message(request)).await
            }
            // an older gateway would ignore the request
            SessionRequest::Endpoint { reply, .. } if !self.supports_assignments => {
                let message = "this gateway's release does not support endpoint lookup by address";
                let reason = ReasonCode::EndpointUnknown.into();
                let message = message.to_owned();
                let _ = reply.send(Err(Refusal { request: 0, reason, message }));
                Ok(())
            }
            SessionRequest::Endpoint { query, reply } => {
                let request =
                    pending().add(|all| &mut all.endpoints, MAX_PENDING_VIP_REQUESTS, reply);
                self.send(query.into_message(request)).await
            }
            SessionRequest::Deregister(done) => self.deregister(done).await,
        }
    }

    /// Sends the final message and waits until the gateway has received it, then until the
    /// connection ends.
    async fn deregister(&mut self, done: oneshot::Sender<()>) -> Result<(), FrameError> {
        if self.dry_runs.is_some() {
            self.report_dry_runs().await?;
        }
        self.reports.close();
        while let Ok(report) = self.reports.try_recv() {
            self.send(report).await?;
        }
        self.send(Deregister {}).await?;
        self.writer.finish()?;
        // an error means that the connection is gone, which also deregisters the workload
        let _ = self.writer.get_mut().stopped().await;
        let _ = done.send(());
        std::future::pending().await
    }
}
