//! Sends the platform's descriptions of exported services to the peer.

use super::LinkedGateway;
use causeway_gateway_state::throttle::UpdateThrottle;
use causeway_gateway_state::{ClusterReplica, DescriptionMap, GatewayState, LinkTable};
use causeway_wire::link::{Description, Descriptions, LinkMessage, MAX_DESCRIPTIONS};
use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// Minimum time between two checks for changes.
const MIN_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct DescriptionUpdates<'h> {
    replica: &'h ClusterReplica,
    links: &'h LinkTable,
    peer: &'h LinkedGateway,
    throttle: UpdateThrottle,
    /// What the peer has. `None` before the first message.
    sent: Option<DescriptionMap>,
    messages: VecDeque<Descriptions>,
}

impl<'h> DescriptionUpdates<'h> {
    pub(super) fn new(state: &'h GatewayState, peer: &'h LinkedGateway) -> Self {
        Self {
            replica: &state.replica,
            links: &state.links,
            peer,
            throttle: UpdateThrottle::new(Duration::ZERO, MIN_INTERVAL),
            sent: None,
            messages: VecDeque::new(),
        }
    }

    /// Schedules a check for changes.
    pub(super) fn schedule(&mut self, now: Instant) {
        self.throttle.schedule(now);
    }

    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.throttle.due()
    }

    pub(super) fn next(&mut self, now: Instant) -> Option<LinkMessage> {
        if self.messages.is_empty() && self.throttle.take(now) {
            self.queue_changes();
        }
        self.messages.pop_front().map(LinkMessage::from)
    }

    /// Queues the differences from what the peer has.
    fn queue_changes(&mut self) {
        let catalog = self.replica.catalog();
        let cluster = &self.peer.cluster;
        let is_paused = catalog.link_by_id(cluster.id).is_none_or(|link| link.paused);
        let is_exported = |service| {
            !is_paused
                && catalog
                    .export_of(service)
                    .is_some_and(|export| catalog.is_exported_to(export, &cluster.name))
        };
        let descriptions = self.links.descriptions();
        let Some((revision, own)) = descriptions.own() else { return };
        let current: DescriptionMap = own
            .iter()
            .filter(|(name, _)| is_exported(name))
            .map(|(name, text)| (name.clone(), text.clone()))
            .collect();
        drop(descriptions);
        let is_first = self.sent.is_none();
        let sent = self.sent.take().unwrap_or_default();
        let new = current.iter().filter(|(name, text)| sent.get(*name) != Some(*text));
        let new = new.map(|(service, text)| Description {
            service: service.clone(),
            text: text.to_string(),
        });
        let gone = sent.keys().filter(|name| !current.contains_key(*name));
        let gone =
            gone.map(|service| Description { service: service.clone(), text: String::new() });
        let all: Vec<Description> = new.chain(gone).collect();
        for services in all.chunks(MAX_DESCRIPTIONS) {
            self.messages.push_back(Descriptions {
                revision,
                anew: false,
                services: services.to_vec(),
            });
        }
        if is_first && self.messages.is_empty() {
            self.messages.push_back(Descriptions { revision, ..Descriptions::default() });
        }
        if let Some(first) = self.messages.front_mut() {
            first.anew = is_first;
        }
        self.sent = Some(current);
    }
}
