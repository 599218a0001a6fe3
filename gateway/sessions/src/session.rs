//! The session with an attached sidecar: handles its messages, and sends it the services that it
//! subscribes to whenever they change.

mod addresses;
mod assignments;
mod configuration;
mod edges;
mod endpoint_lookup;
mod newer_revisions;
mod updates;
mod vips;

use crate::address_feed::AddressFeed;
use crate::attached_sidecar::AttachedSidecar;
use crate::issuance;
use crate::rate_limits::SidecarRateLimits;
use crate::registration;
use crate::renewal_deadline::RenewalDeadline;
use crate::stream::{MessageDigest, MeteredReader, SidecarSessionError, SidecarWriter};
use assignments::SessionAssignment;
use causeway_gateway_state::evacuation::adapt_for_older_sidecar;
use causeway_gateway_state::instance_watch::WatchedInstances;
use causeway_gateway_state::{
    AttachmentGuard, ChangeTopic, GatewayState, RequestError, RootId, SessionFeed, ViewRequester,
    VipOutcome, ca_rotation,
};
use causeway_identity::{CertificateDer, PeerTrust};
use causeway_inventory::InventoryChange;
use causeway_model::{
    ClusterId, Locality, Revision, ServiceHandle, ServiceName, SpiffeRole, WorkloadId,
};
use causeway_presence::WorkloadRow;
use causeway_transport::Connection;
use causeway_wire::addresses::{BalancingRules, MAX_ADDRESS_QUERIES, ServiceBalancing};
use causeway_wire::control::{
    ADDRESSES, Draining, INCARNATIONS, InstancesGone, Issued, LinkRtt, MAX_INSTANCE, MAX_SERVED,
    MAX_SUBSCRIPTIONS, MAX_WATCHED, POLICY_DIGESTS, Register, Registered, RenewNow, ToGateway,
};
use causeway_wire::evacuation::SIDECAR_EVACUATIONS;
use causeway_wire::telemetry::siblings::AttributedReport;
use causeway_wire::view::{OfferScope, ServiceView};
use configuration::SentConfiguration;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;
use tokio::time::sleep_until;
use vips::PendingVipRequests;

/// What a session remembers of a view that it sent.
struct SentView {
    digest: MessageDigest,
    /// Its offers from linked clusters.
    imports: Box<[(ClusterId, ServiceHandle)]>,
    /// Whether it has the digests of access policies, or silent sidecars that they may restrict.
    depends_on_policies: bool,
}

pub(crate) struct SidecarSession<'h> {
    state: &'h GatewayState,
    sidecar: AttachedSidecar,
    out: SidecarWriter,
    reader: MeteredReader,
    feed: SessionFeed<'h>,
    sent: SentConfiguration,
    sent_edges: edges::SentEdges,
    /// The newer revisions that the sidecar reports, and since when.
    ahead_since: Option<([Revision; 2], Instant)>,
    limits: SidecarRateLimits,
    subscribed: BTreeSet<ServiceName>,
    /// The last view sent of each subscribed service.
    sent_services: BTreeMap<ServiceName, SentView>,
    /// The last balancing rules sent for them.
    sent_balancing: BTreeMap<ServiceName, BalancingRules>,
    /// The linked clusters whose round-trip time was sent.
    sent_rtts: BTreeSet<ClusterId>,
    serves: BTreeSet<ServiceName>,
    registered: bool,
    /// The locality it registered, or the cluster's by default.
    locality: Locality,
    /// Instances of this cluster that the sidecar is connected to.
    local_instances: WatchedInstances,
    /// The root that its SVID chains to, as last reported.
    root: Option<RootId>,
    renewal_requested_for: Option<RootId>,
    renewal_deadline: RenewalDeadline,
    connection: Connection,
    attachment: AttachmentGuard,
    /// Instances of linked clusters that it is connected to.
    remote_instances: BTreeSet<(ClusterId, WorkloadId)>,
    /// Whether the imports in `sent_services` have changed since they were last recorded.
    is_demand_outdated: bool,
    vips: PendingVipRequests,
    assignment: SessionAssignment,
    addresses: AddressFeed,
}

/// Why a session has work to do.
enum SessionWakeup {
    Message(Box<ToGateway>),
    Updates,
    VipReply(VipOutcome),
    Timeout,
    Shutdown,
}

impl<'h> SidecarSession<'h> {
    pub(crate) fn new(
        state: &'h GatewayState,
        connection: &Connection,
        sidecar: AttachedSidecar,
        peer_trust: Option<PeerTrust>,
        out: SidecarWriter,
        reader: MeteredReader,
    ) -> Result<Self, SidecarSessionError> {
        let mut feed = state.changes.sessions.subscribe();
        feed.follow(ChangeTopic::OwnWorkload, [sidecar.workload]);
        let attachment =
            state.workloads.track_attachment(&sidecar.identity, sidecar.workload, peer_trust)?;
        Ok(Self {
            state,
            sidecar,
            out,
            reader,
            feed,
            sent: SentConfiguration::default(),
            sent_edges: edges::SentEdges::default(),
            ahead_since: None,
            limits: SidecarRateLimits::new(),
            subscribed: BTreeSet::new(),
            sent_services: BTreeMap::new(),
            sent_balancing: BTreeMap::new(),
            sent_rtts: BTreeSet::new(),
            serves: BTreeSet::new(),
            registered: false,
            locality: state.replica.cluster().locality,
            local_instances: WatchedInstances::default(),
            root: None,
            renewal_requested_for: None,
            renewal_deadline: RenewalDeadline::new(connection),
            connection: connection.clone(),
            attachment,
            remote_instances: BTreeSet::new(),
            is_demand_outdated: true,
            vips: PendingVipRequests::default(),
            assignment: SessionAssignment::default(),
            addresses: AddressFeed::default(),
        })
    }

    pub(crate) fn workload(&self) -> WorkloadId {
        self.sidecar.workload
    }

    /// Runs until the sidecar deregisters or the connection ends. The handlers are boxed, so that
    /// an idle session does not hold the memory of their futures.
    pub(crate) async fn run(&mut self) -> Result<(), SidecarSessionError> {
        Box::pin(self.send_cluster()).await?;
        let mut shutdown = std::pin::pin!(self.state.drain.started());
        let mut is_shutting_down = false;
        loop {
            self.reader.record_skipped();
            let now = Instant::now();
            let resume = self.limits.resume_at(now);
            let due = [resume, self.local_instances.poll_timeout(), self.assignment.retry_at()];
            let due = due.into_iter().flatten().min();
            let wakeup = tokio::select! {
                // Unread messages stay buffered at the sidecar, so nothing is lost and the session
                // keeps running.
                message = self.reader.next(), if resume.is_none() => match message? {
                    Some(ToGateway::Deregister(_)) => {
                        self.state.workloads.deregister(self.sidecar.workload);
                        return Ok(());
                    }
                    Some(message) => SessionWakeup::Message(Box::new(message)),
                    None => return Ok(()),
                },
                () = sleep_until(due.unwrap_or(now).into()), if due.is_some() => {
                    SessionWakeup::Timeout
                }
                () = self.feed.changed() => SessionWakeup::Updates,
                Some(reply) = self.vips.next_reply() => SessionWakeup::VipReply(reply),
                () = &mut shutdown, if !is_shutting_down => SessionWakeup::Shutdown,
                _ = self.connection.closed() => return Ok(()),
            };
            is_shutting_down |= matches!(wakeup, SessionWakeup::Shutdown);
            Box::pin(self.handle_wakeup(wakeup)).await?;
        }
    }

    async fn handle_wakeup(&mut self, wakeup: SessionWakeup) -> Result<(), SidecarSessionError> {
        match wakeup {
            SessionWakeup::Message(message) => self.charge_and_handle(*message).await,
            SessionWakeup::Updates => self.handle_updates().await,
            SessionWakeup::VipReply(reply) => self.handle_vip_reply(reply).await,
            SessionWakeup::Timeout => {
                self.send_gone_instances().await?;
                self.retry_assignment().await
            }
            SessionWakeup::Shutdown => self.out.send(Draining {}).await,
        }
    }

    /// Charges `message` to the rate limits and handles it.
    async fn charge_and_handle(&mut self, message: ToGateway) -> Result<(), SidecarSessionError> {
        let new_subscriptions = match &message {
            ToGateway::Subscribe(subscribe) => {
                subscribe.services.iter().filter(|name| !self.subscribed.contains(*name)).count()
            }
            _ => 0,
        };
        if self.limits.charge(Instant::now(), &message, new_subscriptions) {
            self.reader.meter.delayed();
        }
        self.handle_message(message).await
    }

    async fn handle_message(&mut self, message: ToGateway) -> Result<(), SidecarSessionError> {
        let workload = self.sidecar.workload;
        self.state.workloads.mark_seen(workload);
        match message {
            ToGateway::Register(request) => self.register(request).await,
            // A sidecar that was disconnected for a long time needs the current keys.
            ToGateway::Attach(attach) => {
                let attached = issuance::attach_response(
                    &self.state.replica,
                    &self.state.addresses,
                    workload,
                    &attach,
                );
                self.out.reply(attach.request, attached).await
            }
            ToGateway::Renew(renew) => {
                let deadline = &self.renewal_deadline;
                let identity = &self.sidecar.identity;
                let issued = issuance::renew(
                    &self.state.replica,
                    &self.connection,
                    deadline,
                    identity,
                    &renew,
                )
                .await;
                let issued = issued.inspect(|issued| self.record_renewal(issued));
                self.out.reply(renew.request, issued).await
            }
            ToGateway::ReportHealth(report) => {
                self.state.workloads.set_health(workload, &report.service, report.health);
                Ok(())
            }
            ToGateway::Subscribe(subscribe) => {
                check_limit("subscriptions", subscribe.services.len(), MAX_SUBSCRIPTIONS)?;
                self.subscribed = subscribe.services.into_iter().collect();
                self.feed.follow(ChangeTopic::UsedService, &self.subscribed);
                self.is_demand_outdated = true;
                self.forget_unused_services();
                // The others are sent when they change.
                let new =
                    self.subscribed.iter().filter(|name| !self.sent_services.contains_key(name));
                self.send_services(new.cloned().collect()).await
            }
            ToGateway::WatchInstances(watch) => {
                check_limit("watched instances", watch.instances.len(), MAX_WATCHED)?;
                let own = self.state.replica.node.cluster().id;
                let (local_instances, remote_instances): (Vec<_>, Vec<_>) =
                    watch.instances.into_iter().partition(|(cluster, _)| *cluster == own);
                let local_instances = local_instances.iter().map(|(_, instance)| *instance);
                self.feed.follow(ChangeTopic::LocalInstance, local_instances.clone());
                self.feed.follow(ChangeTopic::RemoteInstance, &remote_instances);
                self.local_instances
                    .set(local_instances, |instance| self.state.workloads.is_dead(instance));
                self.remote_instances = remote_instances.into_iter().collect();
                self.update_demand();
                self.send_gone_instances().await
            }
            ToGateway::Trust(report) => {
                let root = report.root;
                self.state.workloads.record_trust_report(workload, report);
                self.root = Some(root);
                self.request_renewal().await
            }
            ToGateway::Traffic(report) => {
                let identity = self.sidecar.identity.clone();
                self.state.telemetry.handle_report(AttributedReport { workload, identity, report });
                Ok(())
            }
            ToGateway::Details(report) => {
                let identity = self.sidecar.identity.clone();
                self.state.telemetry.handle_details(AttributedReport {
                    workload,
                    identity,
                    report,
                });
                Ok(())
            }
            ToGateway::Outside(report) => {
                let identity = self.sidecar.identity.clone();
                self.state.telemetry.handle_outside(&AttributedReport {
                    workload,
                    identity,
                    report,
                });
                Ok(())
            }
            ToGateway::DryRuns(report) => {
                let catalog = self.state.replica.catalog();
                let identity = &self.sidecar.identity;
                let serves = |service: &ServiceName| match identity.role() {
                    SpiffeRole::Workload { namespace, .. } if service.is_workload_ports() => {
                        namespace == *service.namespace()
                    }
                    _ => catalog.may_serve(identity, service).is_ok(),
                };
                self.state.telemetry.dry_runs().handle_report(
                    Instant::now(),
                    &catalog,
                    serves,
                    report,
                );
                Ok(())
            }
            ToGateway::Exposed(exposed) => {
                check_limit("exposed services", exposed.services.len(), MAX_SERVED)?;
                let catalog = self.state.replica.catalog();
                let identity = &self.sidecar.identity;
                let mut services = exposed.services;
                services.retain(|service| catalog.may_serve(identity, service).is_ok());
                self.state.workloads.set_exposed(workload, services);
                Ok(())
            }
            ToGateway::RunsAs(runs) => {
                check_limit("bytes in the instance name", runs.instance.len(), MAX_INSTANCE)?;
                let is_repeated = self.assignment.instance.is_some();
                self.feed.follow(ChangeTopic::PlatformInstance, [&runs.instance]);
                self.assignment = SessionAssignment::new(runs.instance);
                // The summary is too large to send whenever a sidecar asks.
                if !is_repeated {
                    self.resend_addresses().await?;
                    self.feed.follow(ChangeTopic::Ingress, self.ingress_name());
                    self.send_ingress().await?;
                }
                self.send_assignment().await
            }
            ToGateway::WatchAddresses(watch) => {
                check_limit("watched addresses", self.addresses.watch(watch), MAX_ADDRESS_QUERIES)?;
                self.feed.follow(ChangeTopic::Address, self.addresses.watched_ips());
                self.feed.follow(ChangeTopic::NodePort, self.addresses.watched_ports());
                self.send_addresses(&InventoryChange::default()).await
            }
            ToGateway::NewerRevisions(report) => self.handle_newer_revisions(report).await,
            ToGateway::AskVip(ask) => self.handle_vip_request(ask).await,
            ToGateway::FindVip(find) => self.find_vip(find).await,
            ToGateway::FindEndpoint(find) => self.find_endpoint(find).await,
            ToGateway::Hello(_)
            | ToGateway::Join(_)
            | ToGateway::Attest(_)
            | ToGateway::Deregister(_) => Err(SidecarSessionError::Protocol(
                "an attached sidecar may not send hello or join again".into(),
            )),
        }
    }

    /// Registers the services that the sidecar serves and sends what it needs to serve them.
    async fn register(&mut self, mut request: Register) -> Result<(), SidecarSessionError> {
        // Not at the hello: a sidecar that only fetches its keys again keeps its session.
        self.state
            .workloads
            .supersede_connections(self.sidecar.workload, self.connection.stable_id());
        // The workload calls out even if the registration waits for a quorum or is refused.
        self.send_egress_policies().await?;
        let mut lost = None;
        if let Err(error) = self.attach(&request).await {
            lost =
                registration::remove_lost_services(self.state, &self.sidecar, &mut request, &error);
            // Older sidecars apply no exports while they are refused.
            let serves_the_rest = lost.is_some()
                && self.sidecar.protocol >= INCARNATIONS
                && self.attach(&request).await.is_ok();
            if !serves_the_rest {
                return self.refuse(&request, lost.unwrap_or(error)).await;
            }
        }
        let advice = registration::advice(&self.state.replica, &request);
        self.serves =
            registration::services_with_calls(&self.state.replica, &self.sidecar, &request);
        self.feed.follow(ChangeTopic::ServedService, &self.serves);
        self.registered = true;
        self.forget_unused_services();
        // Clients may connect as soon as they learn of the endpoint.
        self.send_access_policies().await?;
        self.send_served_routes().await?;
        match lost {
            // The sidecar then tries again.
            Some(error) => self.refuse(&request, error).await?,
            None => self.out.send(Registered { request: request.request }).await?,
        }
        for advice in advice {
            self.out.send(advice).await?;
        }
        self.send_exports().await?;
        self.set_locality(request.locality).await
    }

    async fn attach(&self, request: &Register) -> Result<(), RequestError> {
        let GatewayState { replica, workloads, .. } = self.state;
        let instance = self.assignment.instance.as_deref();
        registration::register(replica, workloads, &self.sidecar, request, instance).await
    }

    async fn refuse(
        &mut self,
        request: &Register,
        error: RequestError,
    ) -> Result<(), SidecarSessionError> {
        let refused = error.into_refusal(request.request);
        tracing::warn!(
            workload = %self.sidecar.workload,
            identity = %self.sidecar.identity,
            reason = refused.reason.as_str(),
            "registration refused: {}",
            refused.message
        );
        self.out.send(refused).await
    }

    /// Updates the sidecar's locality, which may change its nearest endpoints.
    async fn set_locality(
        &mut self,
        locality: Option<Locality>,
    ) -> Result<(), SidecarSessionError> {
        let locality = locality.unwrap_or_else(|| self.state.replica.cluster().locality);
        if std::mem::replace(&mut self.locality, locality) == self.locality {
            return Ok(());
        }
        self.send_services(self.subscribed.clone()).await
    }

    /// Records a new SVID even if it never arrives, so that revoking the workload covers it.
    fn record_renewal(&mut self, issued: &Issued) {
        let chain: Vec<CertificateDer<'_>> =
            issued.chain.iter().map(|der| CertificateDer::from(der.as_slice())).collect();
        match self.state.replica.node.bundles().peer_trust(&chain) {
            Ok(peer_trust) => {
                let key = *peer_trust.key();
                self.sidecar.svid_keys.insert(0, key);
                self.sidecar.svid_keys.truncate(1 + WorkloadRow::MAX_OLDER_KEYS);
                self.state.workloads.record_renewal(self.sidecar.workload, key);
                self.attachment.record_renewal(peer_trust);
            }
            Err(error) => {
                tracing::warn!(%error, "a newly issued SVID fails verification on this gateway")
            }
        }
    }

    /// Sends those of `names` that changed.
    async fn send_services(
        &mut self,
        names: BTreeSet<ServiceName>,
    ) -> Result<(), SidecarSessionError> {
        for name in &names {
            self.send_service(name).await?;
        }
        if std::mem::take(&mut self.is_demand_outdated) {
            self.update_demand();
        }
        Ok(())
    }

    async fn send_service(&mut self, name: &ServiceName) -> Result<(), SidecarSessionError> {
        if self.awaits_egress_rules() {
            return Ok(());
        }
        // Routes go first, because the sidecar may connect as soon as it has endpoints.
        self.send_routes(&self.state.replica.catalog(), name).await?;
        let requester = ViewRequester {
            locality: &self.locality,
            workload: self.sidecar.workload,
            instance: self.addresses.placement().and(self.assignment.instance.as_deref()),
        };
        let (mut merged, balancing) = self.state.services.service_for_sidecar(name, requester);
        if self.sidecar.protocol < SIDECAR_EVACUATIONS {
            adapt_for_older_sidecar(&mut merged.view, self.sidecar.workload);
        }
        if self.sidecar.protocol < POLICY_DIGESTS {
            for offer in &mut merged.view.offers {
                offer.policy_digest = None;
                offer.has_silent = false;
                offer.scope = OfferScope::AllNames;
                offer.listing = Default::default();
            }
        }
        if let Some(rules) = balancing
            && requester.instance.is_some()
            && self.sidecar.protocol >= ADDRESSES
            && self.sent_balancing.insert(name.clone(), rules) != Some(rules)
        {
            self.out.send(ServiceBalancing { service: name.clone(), rules }).await?;
        }
        for conflict in &merged.conflicts {
            tracing::debug!(
                service = %name, cluster = %conflict.cluster,
                reason = conflict.reason.reason(),
                "offer ignored: {}", conflict.reason
            );
        }
        self.send_link_rtts(&merged.view).await?;
        let offers = merged.view.offers.iter();
        let imports: Box<[_]> =
            offers.filter_map(|offer| Some((offer.cluster.id, offer.handle?))).collect();
        let depends_on_policies = !imports.is_empty()
            || merged.view.offers.iter().any(|offer| !offer.listing.silent_sidecars.is_empty());
        let sent = self.sent_services.get(name);
        self.is_demand_outdated |= sent.is_none_or(|sent| sent.imports != imports);
        let digest = self.out.send_changed(merged.view, sent.map(|sent| sent.digest)).await?;
        self.sent_services.insert(name.clone(), SentView { digest, imports, depends_on_policies });
        Ok(())
    }

    /// Lets the sidecar's first handshakes with the clusters in `view` use the right timeouts.
    async fn send_link_rtts(&mut self, view: &ServiceView) -> Result<(), SidecarSessionError> {
        for cluster in view.offers.iter().map(|offer| offer.cluster.id) {
            if !self.sent_rtts.contains(&cluster)
                && let Some(rtt_us) = self.state.forwarder.link_rtt_us(cluster)
            {
                self.sent_rtts.insert(cluster);
                self.out.send(LinkRtt { cluster, rtt_us }).await?;
            }
        }
        Ok(())
    }

    /// Forgets what was sent about unsubscribed services, so that it is sent again if they are
    /// resubscribed.
    fn forget_unused_services(&mut self) {
        self.sent_services.retain(|name, _| self.subscribed.contains(name));
        self.sent_balancing.retain(|name, _| self.subscribed.contains(name));
        self.sent
            .retain_routes(|name| self.subscribed.contains(name) || self.serves.contains(name));
    }

    /// Requests a renewal if the sidecar's SVID is not from the active root.
    async fn request_renewal(&mut self) -> Result<(), SidecarSessionError> {
        let Some(root) = self
            .root
            .and_then(|root| ca_rotation::renewal_root(&self.state.replica.catalog(), root))
        else {
            return Ok(());
        };
        if self.renewal_requested_for.replace(root) == Some(root) {
            return Ok(());
        }
        let within = ca_rotation::renewal_spread(self.state.workloads.read().attached.len());
        self.out
            .send(RenewNow {
                root,
                within_ms: u32::try_from(within.as_millis()).unwrap_or(u32::MAX),
            })
            .await
    }

    /// Reports watched instances of this cluster that are gone.
    async fn send_gone_instances(&mut self) -> Result<(), SidecarSessionError> {
        self.local_instances
            .handle_timeout(Instant::now(), |instance| self.state.workloads.is_alive(instance));
        let Some(gone) = self.local_instances.take_gone() else { return Ok(()) };
        let own = self.state.replica.node.cluster().id;
        let instances = gone.into_iter().map(|instance| (own, instance)).collect();
        self.out.send(InstancesGone { instances }).await
    }

    /// Records what this sidecar needs from linked clusters: the services it uses and the instances
    /// it is connected to.
    fn update_demand(&self) {
        let uses = self.sent_services.values().flat_map(|view| &view.imports).copied().collect();
        let instances = self.remote_instances.iter().copied().collect();
        self.state.links.demand.set(self.sidecar.workload, uses, instances);
    }
}

fn check_limit(what: &str, count: usize, limit: usize) -> Result<(), SidecarSessionError> {
    if count <= limit {
        Ok(())
    } else {
        Err(SidecarSessionError::Protocol(format!("{count} {what}: at most {limit} are allowed")))
    }
}
