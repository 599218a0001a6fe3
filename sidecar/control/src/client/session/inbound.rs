//! Handles the messages that a gateway sends on a control connection.

use super::super::configuration::InvalidMessage;
use super::super::configuration_feed::ConfigurationFeed;
use super::super::subscriptions::PublishOutcome;
use super::{ClientState, SessionContext, SessionEvent};
use crate::control_stream::ControlStreamError;
use crate::refusal::{RefusalTracker, registration_severity};
use crate::store::IncarnationError;
use causeway_model::ReasonCode;
use causeway_runtime::clock::next_tick;
use causeway_runtime::logs;
use causeway_transport::{Connection, FrameError, FrameReader};
use causeway_wire::Message;
use causeway_wire::control::{MAX_ADVICE, POLICY_DIGESTS, Registered, ToGateway, ToSidecar, VipIs};
use causeway_wire::telemetry::{MAX_TEXT, SetLogFilter};
use causeway_wire::view::{Offer, PolicyDigest, Refusal, ServiceView};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::mpsc;

/// How often a gateway is told that it is behind.
const LAG_REPORT_INTERVAL: Duration = Duration::from_secs(1);

pub(super) struct SessionReader {
    reader: FrameReader,
    shared: Arc<ClientState>,
    context: Arc<SessionContext>,
    refusals: RefusalTracker,
    feed: ConfigurationFeed,
}

impl SessionReader {
    pub(super) fn new(
        reader: FrameReader,
        shared: Arc<ClientState>,
        context: Arc<SessionContext>,
        feed: ConfigurationFeed,
    ) -> Self {
        Self { reader, shared, context, refusals: RefusalTracker::default(), feed }
    }

    /// Handles messages until the stream ends, and returns the cause.
    pub(super) async fn run(
        mut self,
        connection: &Connection,
        reports: Option<mpsc::Sender<ToGateway>>,
    ) -> ControlStreamError {
        let mut is_heard = self.shared.overlay.any_alive();
        let gateway = self.context.node;
        let mut tick = std::pin::pin!(next_tick(LAG_REPORT_INTERVAL));
        loop {
            let next = tokio::select! {
                biased;
                next = self.reader.next::<ToSidecar>() => next,
                () = &mut tick => {
                    tick.set(next_tick(LAG_REPORT_INTERVAL));
                    reports.iter().for_each(|queue| self.report_lag(queue));
                    continue;
                }
            };
            let message = match next {
                Ok(Some(message)) => message,
                Ok(None) => return ControlStreamError::Protocol("the gateway closed the stream"),
                Err(error) => return error.into(),
            };
            // Gateways that receive nothing consider every workload gone, and may still be able to
            // say so. Such news waits until one of them answers probes again.
            if matches!(
                message,
                ToSidecar::Service(_) | ToSidecar::AddressIs(_) | ToSidecar::InstancesGone(_)
            ) {
                tokio::select! {
                    biased;
                    _ = is_heard.wait_for(|is_heard| *is_heard) => {}
                    error = connection.closed() => return FrameError::Connection(error).into(),
                }
            }
            if self.feed.is_replaced() {
                return IncarnationError::Replaced(gateway).into();
            }
            let kind = message.kind();
            match self.handle_message(message).await {
                Ok(()) => {}
                // later messages would build on the dropped one
                Err(InvalidMessage::IngressTooLarge) => {
                    return ControlStreamError::Protocol("too many entries for an ingress");
                }
                Err(error) => {
                    self.shared.metrics.refused_messages.inc();
                    tracing::debug!(%gateway, kind, %error, "dropped an invalid message");
                }
            }
        }
    }

    fn report_lag(&self, queue: &mpsc::Sender<ToGateway>) {
        for report in self.feed.lag_reports(Instant::now()) {
            // the next tick repeats it
            let _ = queue.try_send(report);
        }
    }

    async fn handle_message(&mut self, message: ToSidecar) -> Result<(), InvalidMessage> {
        match message {
            ToSidecar::Registered(received) => {
                let latest = self.context.pending().registration;
                if let Some((request, sent)) = latest
                    && request == received.request
                {
                    self.refusals = RefusalTracker::default();
                    self.publish_registration(Ok(()), sent);
                    self.context.emit(SessionEvent::Registered).await;
                    tracing::debug!("the gateway accepted the registration");
                    self.feed.handle(received.into(), Instant::now())?;
                }
            }
            ToSidecar::Issued(issued) => {
                if let Some(reply) = self.context.pending().renewals.remove(&issued.request) {
                    // the requester may have given up
                    let _ = reply.send(Ok(issued));
                }
            }
            ToSidecar::VipIs(received) => self.handle_vip(received)?,
            ToSidecar::EndpointIs(received) => {
                if let Some(reply) = self.context.pending().endpoints.remove(&received.request) {
                    let _ = reply.send(Ok(received.endpoint));
                }
            }
            ToSidecar::Refused(refusal) => {
                // The gateway has registered the other services.
                if refusal.reason == ReasonCode::LostInRestore {
                    let partial = Registered { request: refusal.request };
                    self.feed.handle(partial.into(), Instant::now())?;
                }
                self.handle_refusal(refusal).await;
            }
            ToSidecar::Draining(_) => self.context.emit(SessionEvent::Draining).await,
            ToSidecar::Advice(received) if received.message.len() > MAX_ADVICE => {
                return Err(InvalidMessage::Count("bytes of advice"));
            }
            ToSidecar::Advice(received) => {
                if self.shared.reports.advice.is_new(&received.message) {
                    tracing::warn!(
                        gateway = %self.context.node, reason = received.reason.as_str(),
                        "{}", received.message
                    );
                }
            }
            other => self.apply_update(other)?,
        }
        Ok(())
    }

    /// Publishes the result of the registration that was `sent` then.
    fn publish_registration(&self, result: Result<(), Refusal>, sent: Instant) {
        // exports follow the first acceptance
        if matches!(*self.context.registered.borrow(), Some(Ok(()))) {
            self.shared.sessions.confirm(sent);
        }
        self.context.registered.send_replace(Some(result));
    }

    /// Applies an update of the cached state.
    fn apply_update(&mut self, message: ToSidecar) -> Result<(), InvalidMessage> {
        let shared = &self.shared;
        match message {
            ToSidecar::Service(view) => self.update_service(view)?,
            ToSidecar::InstancesGone(received) => {
                let gone = shared.watches.mark_gone(&received.instances);
                shared.metrics.instances_gone.inc_by(gone as u64);
            }
            ToSidecar::Summary(received) => {
                shared.storage.save_later();
                if !shared.addresses.update_summary(self.context.node, received) {
                    return Err(InvalidMessage::Summary);
                }
            }
            ToSidecar::Balancing(received) => shared.addresses.update_balancing(received),
            ToSidecar::Taps(received) => {
                shared.reports.traffic.lease_taps(received, Instant::now());
            }
            ToSidecar::SetLogFilter(received) => self.set_log_filter(&received)?,
            ToSidecar::LinkRtt(received) => {
                let rtt = Duration::from_micros(received.rtt_us.into());
                shared.overlay.suggest_rtt(received.cluster, rtt);
            }
            ToSidecar::RenewNow(received) => {
                let within = Duration::from_millis(received.within_ms.into());
                shared.identity.status.schedule_renewal(received.root, within);
            }
            other => self.feed.handle(other, Instant::now())?,
        }
        Ok(())
    }

    /// Changes the log filter for a while.
    fn set_log_filter(
        &self,
        SetLogFilter { filter, seconds }: &SetLogFilter,
    ) -> Result<(), InvalidMessage> {
        if filter.len() > MAX_TEXT {
            return Err(InvalidMessage::Count("bytes in the log filter"));
        }
        if let Err(error) = logs::override_filter(filter, Duration::from_secs((*seconds).into())) {
            tracing::warn!(gateway = %self.context.node, %error, "cannot change the log filter");
        }
        Ok(())
    }

    /// Passes a service to its subscribers.
    fn update_service(&self, mut view: ServiceView) -> Result<(), InvalidMessage> {
        let service = view.name.clone();
        if !self.shared.config.applies_egress_rules(self.context.node) {
            tracing::debug!(%service, "ignored a service: the gateway has no egress rules yet");
            return Ok(());
        }
        for Offer { cluster, .. } in &view.offers {
            self.shared.cluster_names.insert(&cluster.trust_domain, &cluster.name);
        }
        let offers = view.offers.len();
        if self.feed.protocol < POLICY_DIGESTS && offers > 1 {
            for offer in &mut view.offers {
                offer.policy_digest = Some(PolicyDigest::unknown(offer.cluster.id));
            }
        }
        match self.shared.services.publish(self.context.node, view, Instant::now()) {
            PublishOutcome::Changed => {
                tracing::debug!(%service, offers, "a service changed");
                self.shared.services_changed();
                Ok(())
            }
            PublishOutcome::Ignored => Ok(()),
            PublishOutcome::Refused => Err(InvalidMessage::Count("offers or endpoints")),
        }
    }

    fn handle_vip(&self, received: VipIs) -> Result<(), InvalidMessage> {
        let VipIs { request, name, vip } = received;
        let waiting = self.context.pending().vips.remove(&request);
        match waiting {
            Some((query, reply)) if query.matches(&(name.clone(), vip)) => {
                // another gateway may have responded first
                let _ = reply.send(Ok((name, vip)));
                Ok(())
            }
            // dropping the sender notifies the requester
            _ => Err(InvalidMessage::Unexpected),
        }
    }

    async fn handle_refusal(&mut self, refusal: Refusal) {
        if let Some((_, reply)) = self.context.pending().vips.remove(&refusal.request) {
            let _ = reply.send(Err(refusal));
            return;
        }
        if let Some(reply) = self.context.pending().endpoints.remove(&refusal.request) {
            let _ = reply.send(Err(refusal));
            return;
        }
        let (registering, renewing) = {
            let mut pending = self.context.pending();
            let renewing = pending.renewals.remove(&refusal.request);
            (pending.registration.filter(|(request, _)| *request == refusal.request), renewing)
        };
        if let Some(reply) = renewing {
            if refusal.reason == ReasonCode::Revoked {
                self.shared.identity.on_revoked(&self.context.svid, refusal.message.clone());
            }
            let _ = reply.send(Err(refusal));
        } else if let Some((_, requested)) = registering {
            let fatal = self.refusals.is_fatal(
                registration_severity(&refusal.reason),
                requested,
                Instant::now(),
            );
            self.publish_registration(Err(refusal.clone()), requested);
            self.context.emit(SessionEvent::Refused { refusal, fatal }).await;
        } else {
            let gateway = self.context.node;
            let reason = refusal.reason.as_str();
            let message = refusal.message;
            tracing::warn!(%gateway, reason, message, "a gateway refused a request");
        }
    }
}
