//! Exchanges the federation's statements while the peer is a member.

use super::LinkedGateway;
use super::close_reason::LinkCloseReason;
use causeway_catalog::Catalog;
use causeway_gateway_state::GatewayState;
use causeway_gateway_state::statement_inbox::StatementInbox;
use causeway_links::StatementGossip;
use causeway_model::federation::MemberId;
use causeway_wire::link::LinkMessage;
use std::sync::Arc;
use tokio::sync::watch;

/// Connects a [`StatementGossip`] to the registry.
pub(super) struct StatementExchange<'h> {
    inbox: &'h StatementInbox,
    peer: &'h LinkedGateway,
    catalog: watch::Receiver<Arc<Catalog>>,
    gossip: StatementGossip,
    /// The peer's ID and this cluster's. On a pairwise link, they can change.
    members: Option<(MemberId, MemberId)>,
    expected_takeovers: usize,
}

impl<'h> StatementExchange<'h> {
    pub(super) fn new(state: &'h GatewayState, peer: &'h LinkedGateway) -> Self {
        let mut exchange = Self {
            inbox: &state.links.statements,
            peer,
            catalog: state.replica.registry.watch(),
            gossip: StatementGossip::default(),
            members: None,
            expected_takeovers: 0,
        };
        exchange.update_members(&state.replica.catalog());
        exchange
    }

    /// Waits until there may be new statements. Those that change no link cause no other event.
    pub(super) async fn changed(&mut self) {
        if self.members.is_none() || self.catalog.changed().await.is_err() {
            std::future::pending().await
        }
    }

    /// Handles `message` if it is about statements.
    pub(super) fn handle_message(&mut self, message: &LinkMessage) -> Result<(), LinkCloseReason> {
        self.gossip.handle_message(message);
        if let LinkMessage::Statements(batch) = message
            && self.members.is_some()
            && !self.inbox.push(self.peer.cluster.name.clone(), batch.statements.clone())
        {
            return Err(LinkCloseReason::StatementBacklog);
        }
        Ok(())
    }

    /// The next message to send.
    pub(super) fn next(&mut self) -> Option<LinkMessage> {
        let catalog = self.catalog.borrow_and_update().clone();
        let federation = catalog.last_federation()?;
        if !self.update_members(&catalog) {
            return self.finish();
        }
        let expected = federation.roster.expected_takeovers().len();
        if std::mem::replace(&mut self.expected_takeovers, expected) != expected {
            // The new admitter's statements may have been ignored so far.
            self.gossip.restart();
        }
        self.gossip.poll_message(&federation.roster)
    }

    /// Returns whether the peer is a member. If not, the last IDs remain for the final message.
    fn update_members(&mut self, catalog: &Catalog) -> bool {
        let link = catalog.link(&self.peer.cluster.name);
        let link = link.filter(|link| link.established == self.peer.established);
        let own = catalog.last_federation().map(|federation| federation.own);
        let Some(members) = link.and_then(|link| link.member).zip(own) else { return false };
        if self.members.replace(members) != Some(members) {
            self.gossip.restart();
        }
        true
    }

    /// Ends the exchange. The message tells the peer if either cluster is no longer a member.
    pub(super) fn finish(&mut self) -> Option<LinkMessage> {
        let (_, own) = self.members.take()?;
        let catalog = self.catalog.borrow().clone();
        let federation = catalog.last_federation().filter(|federation| federation.own == own)?;
        Some(StatementGossip::final_message(&federation.roster))
    }
}
