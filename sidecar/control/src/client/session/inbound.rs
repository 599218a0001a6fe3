//! Handles the messages that a gateway sends on a control connection.

use super::super::subscriptions::PublishOutcome;
use super::super::traffic_reports::describe_workload;
use super::{ClientState, SessionContext, SessionEvent};
use crate::access_policies::PendingPolicies;
use crate::control_stream::ControlStreamError;
use crate::refusal::{RefusalTracker, registration_severity};
use crate::trust_bundles::PendingBundles;
use causeway_model::ingress::IngressEntries;
use causeway_runtime::logs;
use causeway_transport::{Connection, FrameError, FrameReader};
use causeway_wire::CloseCode;
use causeway_wire::control::{
    ACCESS_POLICIES, EgressPolicies, ExportedTo, MAX_ADVICE, MESH_EDGES, ToSidecar, VipIs,
};
use causeway_wire::telemetry::{MAX_TEXT, SetLogFilter};
use causeway_wire::view::{Offer, Refusal, ServiceView};
use std::sync::Arc;
use std::time::{Duration, Instant};

pub(super) struct SessionReader {
    reader: FrameReader,
    shared: Arc<ClientState>,
    context: Arc<SessionContext>,
    refusals: RefusalTracker,
    registered: bool,
    /// Exports received before the registration was accepted.
    early_exports: Option<ExportedTo>,
    /// Trust bundles received but not yet applied.
    pending_bundles: PendingBundles,
    /// Access policies received on this session.
    pending_policies: PendingPolicies,
    /// The entries of an ingress, as received on this session.
    ingress: IngressEntries,
    /// The gateway's protocol version.
    protocol: u16,
}

impl SessionReader {
    pub(super) fn new(
        reader: FrameReader,
        shared: Arc<ClientState>,
        context: Arc<SessionContext>,
        protocol: u16,
    ) -> Self {
        Self {
            reader,
            shared,
            context,
            refusals: RefusalTracker::default(),
            registered: false,
            early_exports: None,
            pending_bundles: PendingBundles::default(),
            pending_policies: PendingPolicies::default(),
            ingress: IngressEntries::new(),
            protocol,
        }
    }

    /// Handles messages until the stream ends, and returns the cause.
    pub(super) async fn run(mut self, connection: &Connection) -> ControlStreamError {
        let mut is_heard = self.shared.overlay.any_alive();
        loop {
            match self.reader.next::<ToSidecar>().await {
                // Gateways that receive nothing consider every workload gone, and may still be able
                // to say so. Such news waits until one of them answers probes again.
                Ok(Some(
                    message @ (ToSidecar::Service(_)
                    | ToSidecar::AddressIs(_)
                    | ToSidecar::InstancesGone(_)),
                )) => {
                    tokio::select! {
                        biased;
                        _ = is_heard.wait_for(|is_heard| *is_heard) => {}
                        error = connection.closed() => return FrameError::Connection(error).into(),
                    }
                    self.apply_update(message);
                }
                Ok(Some(ToSidecar::Ingress(update))) => {
                    if !self.shared.ingress.update(&mut self.ingress, update, Instant::now()) {
                        return ControlStreamError::Protocol("too many entries for an ingress");
                    }
                }
                Ok(Some(message)) => self.handle_message(message).await,
                Ok(None) => return ControlStreamError::Protocol("the gateway closed the stream"),
                Err(error) => return error.into(),
            }
        }
    }

    async fn handle_message(&mut self, message: ToSidecar) {
        match message {
            ToSidecar::Registered(received) => {
                let expected = self
                    .context
                    .pending()
                    .registration
                    .is_some_and(|(request, _)| request == received.request);
                if expected {
                    self.refusals = RefusalTracker::default();
                    self.context.registered.send_replace(Some(Ok(())));
                    self.context.emit(SessionEvent::Registered).await;
                    self.registered = true;
                    if self.protocol < MESH_EDGES {
                        self.shared.update_egress(EgressPolicies::default());
                    }
                    if self.protocol < ACCESS_POLICIES {
                        self.shared.assume_no_policies();
                    }
                    if let Some(received) = self.early_exports.take() {
                        self.apply_update(received.into());
                    }
                }
            }
            ToSidecar::Issued(issued) => {
                if let Some(reply) = self.context.pending().renewals.remove(&issued.request) {
                    // the requester may have given up
                    let _ = reply.send(Ok(issued));
                }
            }
            ToSidecar::VipIs(received) => self.handle_vip(received),
            ToSidecar::EndpointIs(received) => {
                if let Some(reply) = self.context.pending().endpoints.remove(&received.request) {
                    let _ = reply.send(Ok(received.endpoint));
                }
            }
            ToSidecar::Refused(refusal) => self.handle_refusal(refusal).await,
            ToSidecar::Draining(_) => self.context.emit(SessionEvent::Draining).await,
            ToSidecar::Bundle(received) => {
                if !self.pending_bundles.insert(received.bundle) {
                    self.shared.count_invalid_message();
                }
            }
            ToSidecar::Bundles(received) => {
                if !self.shared.update_bundles(&received, &mut self.pending_bundles) {
                    self.shared.count_invalid_message();
                    tracing::debug!(
                        gateway = %self.context.node,
                        "dropped an invalid trust bundle update"
                    );
                }
            }
            ToSidecar::ServiceAccess(received) => {
                if !self.pending_policies.insert(received) {
                    self.shared.count_invalid_message();
                }
            }
            ToSidecar::BackendAccess(received) => self.shared.ingress.update_policies(received),
            ToSidecar::Egress(received) => self.shared.update_egress(received),
            ToSidecar::AccessKnown(received) => {
                self.shared.update_access(self.pending_policies.commit(&received))
            }
            ToSidecar::Advice(received) if received.message.len() > MAX_ADVICE => {
                self.shared.count_invalid_message()
            }
            ToSidecar::Advice(received) => {
                if self.shared.logged_advice.is_new(&received.message) {
                    tracing::warn!(
                        gateway = %self.context.node, reason = received.reason,
                        "{}", received.message
                    );
                }
            }
            // the gateway does not know the served services yet
            ToSidecar::ExportedTo(received) if !self.registered => {
                self.early_exports = Some(received)
            }
            other => self.apply_update(other),
        }
    }

    /// Applies an update of the cached state.
    fn apply_update(&self, message: ToSidecar) {
        let shared = &self.shared;
        let node = self.context.node;
        let valid = match message {
            ToSidecar::Service(_) if !shared.addresses.applies_egress_rules(node) => true,
            ToSidecar::Service(view) => self.update_service(view),
            ToSidecar::ServiceRoutes(received) => shared.update_routes(node, received),
            ToSidecar::Gateways(received) => shared.update_gateways(received.gateways),
            ToSidecar::Keys(received) => shared.update_keys(received.cid_keys, received.probe_key),
            ToSidecar::ExportedTo(received) => {
                shared.update_exports(received.revision, received.services);
                true
            }
            ToSidecar::InstancesGone(received) => {
                let gone = shared.watches.mark_gone(&received.instances);
                shared.metrics.instances_gone.inc_by(gone as u64);
                true
            }
            ToSidecar::Assigned(received) if shared.instance.is_some() => {
                if shared.assignment.update(node, received) {
                    shared.dirty.notify_one();
                }
                true
            }
            ToSidecar::Summary(received) => {
                shared.dirty.notify_one();
                shared.addresses.update_summary(node, received)
            }
            ToSidecar::AddressIs(received) => {
                shared.addresses.update_answer(node, received);
                true
            }
            ToSidecar::Placement(received) => {
                shared.addresses.update_placement(node, received);
                shared.dirty.notify_one();
                describe_workload(shared);
                true
            }
            ToSidecar::Balancing(received) => {
                shared.addresses.update_balancing(received);
                true
            }
            ToSidecar::Taps(received) => {
                shared.traffic.lease_taps(received, Instant::now());
                true
            }
            ToSidecar::SetLogFilter(received) => self.set_log_filter(&received),
            ToSidecar::LinkRtt(received) => {
                let rtt = Duration::from_micros(received.rtt_us.into());
                shared.overlay.suggest_rtt(received.cluster, rtt);
                true
            }
            ToSidecar::RenewNow(received) => {
                let within = Duration::from_millis(received.within_ms.into());
                shared.svid_status.schedule_renewal(received.root, within);
                true
            }
            _ => false,
        };
        if !valid {
            shared.count_invalid_message();
            tracing::debug!(gateway = %node, "dropped an invalid message");
        }
    }

    /// Changes the log filter for a while. Returns whether the message was valid.
    fn set_log_filter(&self, SetLogFilter { filter, seconds }: &SetLogFilter) -> bool {
        if filter.len() > MAX_TEXT {
            return false;
        }
        if let Err(error) = logs::override_filter(filter, Duration::from_secs((*seconds).into())) {
            tracing::warn!(gateway = %self.context.node, %error, "cannot change the log filter");
        }
        true
    }

    /// Passes a service to its subscribers. Returns whether it was valid.
    fn update_service(&self, view: ServiceView) -> bool {
        for Offer { cluster, .. } in &view.offers {
            self.shared.cluster_names.insert(&cluster.trust_domain, &cluster.name);
        }
        let outcome = self.shared.services.publish(self.context.node, view, Instant::now());
        if outcome == PublishOutcome::Changed {
            self.shared.services_changed();
        }
        outcome != PublishOutcome::Refused
    }

    fn handle_vip(&self, received: VipIs) {
        let VipIs { request, name, vip } = received;
        let waiting = self.context.pending().vips.remove(&request);
        match waiting {
            Some((query, reply)) if query.matches(&(name.clone(), vip)) => {
                // another gateway may have responded first
                let _ = reply.send(Ok((name, vip)));
            }
            // dropping the sender notifies the requester
            _ => self.shared.count_invalid_message(),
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
            if refusal.reason == CloseCode::Revoked.reason() {
                self.shared.on_svid_revoked(&self.context.svid, refusal.message.clone());
            }
            let _ = reply.send(Err(refusal));
        } else if let Some((_, requested)) = registering {
            let fatal = self.refusals.is_fatal(
                registration_severity(&refusal.reason),
                requested,
                Instant::now(),
            );
            self.context.registered.send_replace(Some(Err(refusal.clone())));
            self.context.emit(SessionEvent::Refused { refusal, fatal }).await;
        } else {
            let gateway = self.context.node;
            let reason = refusal.reason;
            let message = refusal.message;
            tracing::warn!(%gateway, reason, message, "a gateway refused a request");
        }
    }
}
