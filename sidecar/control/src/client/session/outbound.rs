//! What a gateway is told on a control connection: the whole of it first, then what changes.

use super::super::endpoint_lookup::ENDPOINT_UNKNOWN;
use super::super::registration::{LocalRegistration, RegistrationUpdate};
use super::{ClientState, SessionContext, SessionRequest};
use crate::control_stream::ControlStreamError;
use crate::refusal::{RefusalSeverity, registration_severity};
use causeway_transport::{FrameError, FrameWriter};
use causeway_wire::Message;
use causeway_wire::control::{
    ACCESS_POLICIES, ASSIGNMENTS, Deregister, Exposed, MAX_PENDING_VIP_REQUESTS, Renew, RunsAs, Subscribe,
    ToGateway, TrustReport, WatchInstances,
};
use causeway_wire::view::Refusal;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, Interval, MissedTickBehavior, interval};

const LOG_TARGET: &str = "causeway_client::control::session::outbound";

/// The shortest time between two lists of services, or of instances: what changes in between goes into one.
const MIN_UPDATE_INTERVAL: Duration = Duration::from_millis(10);
/// When a refused registration is tried again.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// When one is that was refused for good unless the registry lags: soon, so that the mistake is known before anybody wonders.
const QUICK_RETRY_DELAY: Duration = Duration::from_millis(250);
/// How many times it is tried so soon.
const MAX_QUICK_RETRIES: u32 = 4;
/// When one that was refused for good is: the operator may have mended the cluster's side.
const FATAL_RETRY_DELAY: Duration = Duration::from_secs(30);
/// How often a gateway is told what dry runs of access policies would have refused.
const DRY_RUN_REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// The most renewals that wait for an answer.
const MAX_RENEWALS: usize = 4;

/// How long after the `refusals`-th refusal in a row a registration is tried again.
fn retry_delay(severity: RefusalSeverity, refusals: u32) -> Duration {
    match severity {
        RefusalSeverity::Fatal => FATAL_RETRY_DELAY,
        RefusalSeverity::FatalIfPersistent if refusals <= MAX_QUICK_RETRIES => QUICK_RETRY_DELAY,
        RefusalSeverity::FatalIfPersistent | RefusalSeverity::Transient => RETRY_DELAY,
    }
}

/// The next tick; there is none without an interval.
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
    instances: watch::Receiver<u64>,
    trust: watch::Receiver<TrustReport>,
    exposed: watch::Receiver<Exposed>,
    register_result: watch::Receiver<Option<Result<(), Refusal>>>,
    /// What the gateway was told last.
    last_sent: LocalRegistration,
    register_at: Option<Instant>,
    refusals: u32,
    last_services: Instant,
    last_instances: Instant,
    /// Whether the gateway is of a release that knows assignments.
    supports_assignments: bool,
    /// When dry runs are told; never to a gateway that knows no access policies, which would not hear it.
    dry_runs: Option<Interval>,
}

impl SessionWriter {
    pub(super) fn new(
        writer: FrameWriter,
        shared: Arc<ClientState>,
        context: Arc<SessionContext>,
        (requests, protocol): (mpsc::Receiver<SessionRequest>, u16),
    ) -> Self {
        let registration = shared.registration.subscribe();
        let last_sent = registration.borrow().clone();
        let now = Instant::now();
        let mut dry_runs = interval(DRY_RUN_REPORT_INTERVAL);
        dry_runs.set_missed_tick_behavior(MissedTickBehavior::Delay);
        Self {
            writer,
            requests,
            last_sent,
            registration,
            services: shared.services.version(),
            instances: shared.watches.version(),
            trust: shared.svid_status.report(),
            exposed: shared.exposed.subscribe(),
            register_result: context.registered.subscribe(),
            register_at: None,
            refusals: 0,
            last_services: now,
            last_instances: now,
            supports_assignments: protocol >= ASSIGNMENTS,
            dry_runs: (protocol >= ACCESS_POLICIES).then_some(dry_runs),
            shared,
            context,
        }
    }

    /// Tells the gateway everything, then what changes, until the stream ends, and says why it did.
    pub(super) async fn run(mut self) -> ControlStreamError {
        match self.send_updates().await {
            Ok(never) => match never {},
            Err(error) => error.into(),
        }
    }

    async fn send_updates(&mut self) -> Result<std::convert::Infallible, FrameError> {
        if let Some(instance) = self.shared.instance.clone().filter(|_| self.supports_assignments) {
            self.send(RunsAs { instance }).await?;
        }
        self.register().await?;
        self.subscribe().await?;
        self.watch().await?;
        self.report_trust().await?;
        if !self.exposed.borrow().services.is_empty() {
            self.report_exposed().await?;
        }
        loop {
            let register_at = self.register_at;
            // the picture has the senders, so none of these receivers can be closed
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
                _ = self.trust.changed() => self.report_trust().await?,
                _ = self.exposed.changed() => self.report_exposed().await?,
                _ = self.register_result.changed() => self.schedule_retry(),
                Some(request) = self.requests.recv() => self.send_request(request).await?,
                () = tick(self.dry_runs.as_mut()) => self.report_dry_runs().await?,
                () = tokio::time::sleep_until(register_at.unwrap_or_else(Instant::now)), if register_at.is_some() => {
                    self.register().await?;
                }
            }
        }
    }

    async fn send(&mut self, message: impl Into<ToGateway>) -> Result<(), FrameError> {
        let message = message.into();
        match self.writer.send(&message).await {
            // our own lists are within their limits, so this is a mistake of ours; the rest of the session is not to blame
            Err(FrameError::Codec(error)) => {
                tracing::error!(target: LOG_TARGET, %error, kind = message.kind(), "a message to the gateway cannot be encoded");
                Ok(())
            }
            other => other,
        }
    }

    async fn register(&mut self) -> Result<(), FrameError> {
        self.register_at = None;
        self.last_sent = self.registration.borrow_and_update().clone();
        let request = {
            let mut pending = self.context.pending();
            let request = pending.next_id();
            pending.registration = Some((request, std::time::Instant::now()));
            request
        };
        self.send(self.shared.register_message(request, &self.last_sent)).await
    }

    async fn sync_registration(&mut self) -> Result<(), FrameError> {
        let now = self.registration.borrow_and_update().clone();
        match now.diff(&self.last_sent) {
            RegistrationUpdate::Unchanged => {}
            RegistrationUpdate::Register => self.register().await?,
            // a registration is on its way again anyway, with the health as it is then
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

    /// After the answer to a registration.
    fn schedule_retry(&mut self) {
        let refused = match &*self.register_result.borrow_and_update() {
            Some(Err(refusal)) => Some(registration_severity(&refusal.reason)),
            _ => None,
        };
        self.refusals = if refused.is_some() { self.refusals.saturating_add(1) } else { 0 };
        self.register_at = refused.map(|severity| Instant::now() + retry_delay(severity, self.refusals));
    }

    async fn subscribe(&mut self) -> Result<(), FrameError> {
        self.services.mark_unchanged();
        self.last_services = Instant::now();
        let services = self.shared.services.in_use();
        self.send(Subscribe { services }).await
    }

    async fn watch(&mut self) -> Result<(), FrameError> {
        self.instances.mark_unchanged();
        self.last_instances = Instant::now();
        let instances = self.shared.watches.instances();
        self.send(WatchInstances { instances }).await
    }

    async fn report_trust(&mut self) -> Result<(), FrameError> {
        let report = self.trust.borrow_and_update().clone();
        self.send(report).await
    }

    async fn report_exposed(&mut self) -> Result<(), FrameError> {
        let report = self.exposed.borrow_and_update().clone();
        self.send(report).await
    }

    /// Tells what no gateway was told yet. What is on its way when the connection breaks is lost: to tell it again would count it twice.
    async fn report_dry_runs(&mut self) -> Result<(), FrameError> {
        let Some(report) = self.shared.dry_runs.take() else { return Ok(()) };
        let result = self.send(report.clone()).await;
        if result.is_err() {
            self.shared.dry_runs.put_back(report);
        }
        result
    }

    async fn send_request(&mut self, request: SessionRequest) -> Result<(), FrameError> {
        match request {
            SessionRequest::Renew { csr, reply } => {
                let request = {
                    let mut pending = self.context.pending();
                    while pending.renewals.len() >= MAX_RENEWALS {
                        pending.renewals.pop_first();
                    }
                    let request = pending.next_id();
                    pending.renewals.insert(request, reply);
                    request
                };
                self.send(Renew { request, csr }).await
            }
            SessionRequest::Vip { query, reply } => {
                let message = {
                    let mut pending = self.context.pending();
                    while pending.vips.len() >= MAX_PENDING_VIP_REQUESTS {
                        pending.vips.pop_first();
                    }
                    let request = pending.next_id();
                    let message = query.to_message(request);
                    pending.vips.insert(request, (query, reply));
                    message
                };
                self.send(message).await
            }
            // one of an earlier release would pass it over
            SessionRequest::Endpoint { reply, .. } if !self.supports_assignments => {
                let message = "this gateway is of a release that does not know endpoints by their addresses";
                let (reason, message) = (ENDPOINT_UNKNOWN.to_owned(), message.to_owned());
                let _ = reply.send(Err(Refusal { request: 0, reason, message }));
                Ok(())
            }
            SessionRequest::Endpoint { query, reply } => {
                let request = {
                    let mut pending = self.context.pending();
                    while pending.endpoints.len() >= MAX_PENDING_VIP_REQUESTS {
                        pending.endpoints.pop_first();
                    }
                    let request = pending.next_id();
                    pending.endpoints.insert(request, reply);
                    request
                };
                self.send(query.into_message(request)).await
            }
            SessionRequest::Deregister(done) => self.deregister(done).await,
        }
    }

    /// The last message: waits until the gateway has it, then for the end of the connection.
    async fn deregister(&mut self, done: oneshot::Sender<()>) -> Result<(), FrameError> {
        if self.dry_runs.is_some() {
            self.report_dry_runs().await?;
        }
        self.send(Deregister {}).await?;
        self.writer.finish()?;
        // an error means that the connection is gone, which the gateway takes as a goodbye too
        let _ = self.writer.get_mut().stopped().await;
        let _ = done.send(());
        std::future::pending().await
    }
}
