//! Handles messages received from a linked gateway, except those about services
//! (`service_updates.rs`).

use super::close_reason::{LinkCloseReason, check_limit};
use super::outgoing::OutgoingQueue;
use super::{LinkedGateway, copies, registry_updates};
use crate::health::is_link_gateway;
use crate::introduction::{check_bundle, check_gateways};
use crate::transit::DirectSession;
use causeway_gateway_state::{GatewayState, LinkedCluster};
use causeway_links::path_health::LOSS_TIMEOUT;
use causeway_model::{Revision, WorkloadId};
use causeway_runtime::clock::unix_now_ms;
use causeway_wire::link::{
    Descriptions, Facts, FactsTaken, Heartbeat, LinkMessage, MAX_PAIR_REPORTS, MAX_PATHS,
    PairReports, PeerInstancesGone, WatchPeerInstances,
};
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// Maximum number of watched or gone instances per message.
const MAX_INSTANCES: usize = 65_536;
/// How long a follower waits for the leader to record a peer's facts, plus up to as much jitter.
const FOLLOWER_FACTS_DELAY: Duration = Duration::from_millis(500);
/// How often to check whether this whole cluster has applied the peer's facts.
const APPLIED_POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How often the confirmation is repeated.
const APPLIED_RESEND_INTERVAL: Duration = Duration::from_secs(5);
/// Delay before retrying to record a peer's facts.
const FACTS_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Handles the incoming messages of one connection.
pub(super) struct IncomingHandler<'h> {
    state: &'h GatewayState,
    peer: &'h LinkedGateway,

    /// Receives the peer's transit paths. `None` on a connection through transit.
    direct: Option<DirectSession>,
    /// The peer's facts, while the registry may lack them.
    facts: Option<Facts>,
    /// Revision of the newest facts received.
    newest: Option<Revision>,
    facts_due: Option<Instant>,
    update: Option<JoinHandle<()>>,
    /// The peer's latest facts, and when to next check and confirm that this cluster applied them.
    unapplied: Option<(Facts, Instant)>,
}

impl<'h> IncomingHandler<'h> {
    pub(super) fn new(
        state: &'h GatewayState,
        peer: &'h LinkedGateway,

        direct: Option<DirectSession>,
    ) -> Self {
        Self {
            state,
            peer,
            direct,
            facts: None,
            newest: None,
            facts_due: None,
            update: None,
            unapplied: None,
        }
    }

    /// Handles `message`. An error ends the connection.
    pub(super) fn handle_message(
        &mut self,
        now: Instant,
        message: LinkMessage,
        outgoing: &mut OutgoingQueue<'_>,
    ) -> Result<(), LinkCloseReason> {
        match message {
            LinkMessage::Facts(facts) => self.handle_facts(now, facts)?,
            // The session passes these to `ServiceUpdates`.
            LinkMessage::Exports(_)
            | LinkMessage::Digest(_)
            | LinkMessage::SendSnapshot(_)
            | LinkMessage::HaveExports(_)
            | LinkMessage::UseServices(_)
            | LinkMessage::Evacuations(_)
            | LinkMessage::Endpoints(_) => {}
            LinkMessage::WatchInstances(WatchPeerInstances { instances }) => {
                check_limit("watched instances", instances.len(), MAX_INSTANCES)?;
                outgoing.set_watched_instances(instances);
            }
            LinkMessage::InstancesGone(PeerInstancesGone { instances }) => {
                check_limit("gone instances", instances.len(), MAX_INSTANCES)?;
                self.handle_gone(instances);
            }
            LinkMessage::FactsTaken(FactsTaken { revision }) => {
                registry_updates::record_confirmation(self.state, self.peer, revision);
            }
            LinkMessage::PreRestoreDenials(denials) => {
                self.state.links.record_pre_restore_denials(&self.peer.cluster.name, denials);
            }
            LinkMessage::Heartbeat(heartbeat) => self.handle_heartbeat(now, &heartbeat),
            LinkMessage::PairReports(reports) => {
                check_limit("gateway pair reports", reports.reports.len(), MAX_PAIR_REPORTS)?;
                self.handle_reports(now, &reports);
            }
            LinkMessage::Routes(routes) => {
                check_limit("transit paths", routes.paths.len(), MAX_PATHS)?;
                if let Some(direct) = &self.direct {
                    direct.handle_routes(&routes);
                }
            }
            LinkMessage::Descriptions(received) => self.handle_descriptions(received),
            LinkMessage::MemberRoutes(routes) => {
                if let Some(direct) = &self.direct {
                    direct.handle_member_routes(routes);
                }
            }
            // The session passes these to `StatementExchange`.
            LinkMessage::Statements(_)
            | LinkMessage::StatementDigest(_)
            | LinkMessage::HaveStatements(_)
            | LinkMessage::WantStatements(_) => {}
            LinkMessage::Unlink(_) => return Err(LinkCloseReason::RemovedByPeer),
            LinkMessage::Hello(_) => {
                return Err(LinkCloseReason::Violation("it sent a second hello".to_owned()));
            }
            LinkMessage::JoinFederation(_)
            | LinkMessage::Pair(_)
            | LinkMessage::Paired(_)
            | LinkMessage::Refused(_) => {
                let what = "it sent a pairing message on an established link";
                return Err(LinkCloseReason::Violation(what.to_owned()));
            }
        }
        Ok(())
    }

    /// Makes the confirmation of facts due now if it would be before the next idle heartbeat.
    pub(super) fn confirm_early(&mut self, now: Instant) {
        if let Some((_, due)) = self.unapplied.as_mut().filter(|(_, due)| *due < now + LOSS_TIMEOUT)
        {
            *due = now;
        }
    }

    /// Runs the timers that are due.
    pub(super) fn handle_timeout(&mut self, now: Instant, outgoing: &mut OutgoingQueue<'_>) {
        if let Some((facts, due)) = self.unapplied.as_mut().filter(|(_, due)| *due <= now) {
            *due = now + APPLIED_POLL_INTERVAL;
            if registry_updates::is_applied(
                &self.state.replica,
                &self.state.status,
                self.peer,
                facts,
                now,
            ) {
                outgoing.confirm_facts(facts.revision);
                // Repeated periodically, because the peer may have no leader to record it.
                *due = now + APPLIED_RESEND_INTERVAL;
            }
        }
        if self.facts_due.is_some_and(|due| due <= now) {
            self.record_facts(now);
        }
    }

    /// The next timer deadline.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.facts_due.into_iter().chain(self.unapplied.as_ref().map(|(_, due)| *due)).min()
    }

    fn with_peer<T>(&self, change: impl FnOnce(&mut LinkedCluster) -> T) -> Option<T> {
        self.state.links.with_peer_mut(self.peer.cluster.id, change)
    }

    fn handle_facts(&mut self, now: Instant, facts: Facts) -> Result<(), LinkCloseReason> {
        check_bundle(&self.peer.cluster.trust_domain, &facts.bundle)
            .and_then(|()| check_gateways(&facts.gateways))
            .map_err(|what| LinkCloseReason::Violation(format!("invalid facts: {what}")))?;
        if self.newest.is_some_and(|newest| newest >= facts.revision) {
            return Ok(());
        }
        let catalog = self.state.replica.catalog();
        let link = catalog.link_by_id(self.peer.cluster.id);
        if link.is_some_and(|link| copies::is_replaced(link, &facts)) {
            return Err(LinkCloseReason::ReplacedCopy);
        }
        let announced = facts.gateways.iter().map(|gateway| gateway.node).collect();
        self.with_peer(|linked| linked.announced_gateways = announced);
        self.newest = Some(facts.revision);
        self.unapplied = Some((facts.clone(), now));
        // Pending facts are superseded, whether or not these differ from the registry.
        self.facts = None;
        self.facts_due = None;
        if registry_updates::is_new(&catalog, self.peer, &facts) {
            let is_leader = self.state.replica.is_leader();
            let delay = if is_leader {
                Duration::ZERO
            } else {
                FOLLOWER_FACTS_DELAY.mul_f64(1.0 + rand::random::<f64>())
            };
            self.facts = Some(facts);
            self.facts_due = Some(now + delay);
        }
        Ok(())
    }

    fn record_facts(&mut self, now: Instant) {
        self.facts_due = None;
        let Some(facts) = &self.facts else { return };
        if !registry_updates::is_new(&self.state.replica.catalog(), self.peer, facts) {
            self.facts = None;
            return;
        }
        self.facts_due = Some(now + FACTS_RETRY_INTERVAL);
        if self.update.as_ref().is_some_and(|update| !update.is_finished()) {
            return;
        }
        // All connections of the link share one rate limit. While it is exhausted, newer facts
        // replace pending ones.
        match self.with_peer(|linked| linked.try_acquire_facts_write(now)) {
            Some(Ok(())) => {
                self.update =
                    Some(registry_updates::record_facts(self.state, self.peer, facts.clone()))
            }
            Some(Err(due)) => self.facts_due = Some(due),
            None => self.facts_due = None,
        }
    }

    fn handle_heartbeat(&self, now: Instant, heartbeat: &Heartbeat) {
        let node = self.peer.node;
        let is_idle = self.with_peer(|linked| {
            linked.health.handle_heartbeat(now, node, heartbeat);
            linked.health.poll_if_idle(now, unix_now_ms())
        });
        if is_idle == Some(false) {
            self.state.links.pair_reports.wake();
        }
    }

    fn handle_reports(&self, now: Instant, reports: &PairReports) {
        let catalog = self.state.replica.catalog();
        let own = self.state.replica.node.cluster().id;
        let Some(link) = catalog.link_by_id(self.peer.cluster.id) else { return };
        let is_member = |gateway| is_link_gateway(&catalog, own, link, gateway);
        self.with_peer(|linked| linked.health.handle_peer_reports(now, reports, is_member));
        self.state.links.pair_reports.wake();
    }

    fn handle_descriptions(&self, received: Descriptions) {
        let cluster = self.peer.cluster.id;
        let node = self.peer.node;
        let dropped = self.state.links.handle_descriptions(cluster, node, received);
        if dropped > 0 {
            let cluster = &self.peer.cluster.name;
            tracing::debug!(
                %cluster, %node, dropped,
                "service descriptions dropped: size limit exceeded"
            );
        }
    }

    fn handle_gone(&self, instances: Vec<WorkloadId>) {
        for instance in instances {
            self.state.links.demand.handle_instance_gone(self.peer.cluster.id, instance);
        }
    }
}

#[cfg(test)]
mod tests;
