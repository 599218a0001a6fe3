//! Exchanges a federation's statements over one connection.
//!
//! Each side sends a digest once. It then announces the IDs of its statements: all of them if the
//! digests differ, and otherwise only later ones. The peer requests those that it lacks. Nothing is
//! repeated, so the connection is quiet even if the peer does not accept a statement.

use causeway_catalog::Roster;
use causeway_model::federation::{MAX_DECISIONS, MAX_MEMBERS, StatementId};
use causeway_wire::federation::{
    HaveStatements, MAX_STATEMENTS, StatementBatch, StatementDigest, WantStatements, batch_len,
};
use causeway_wire::link::LinkMessage;
use std::collections::VecDeque;

/// Maximum number of queued IDs per direction: more than a roster holds.
const MAX_QUEUED: usize = 2 * (MAX_DECISIONS + MAX_MEMBERS);
/// How many recent statements a closing connection sends.
const FINAL_STATEMENTS: u64 = 32;

/// One side of the exchange. The caller must record each [`StatementBatch`] that it receives, or
/// else start a new connection.
#[derive(Clone, Debug, Default)]
pub struct StatementGossip {
    /// The digest that was sent, and the end of the log at that time.
    sent: Option<(StatementDigest, u64)>,
    received: Option<StatementDigest>,
    /// The position up to which the peer knows the log.
    announced: Option<u64>,
    offered: VecDeque<StatementId>,
    requested: VecDeque<StatementId>,
}

impl StatementGossip {
    /// Handles a digest, an announcement or a request, and ignores other messages.
    pub fn handle_message(&mut self, message: &LinkMessage) {
        let (queue, ids) = match message {
            LinkMessage::StatementDigest(digest) => {
                // A second digest means that the peer has restarted the exchange.
                self.announced = self.received.replace(*digest).map(|_| 0);
                return;
            }
            LinkMessage::HaveStatements(have) => (&mut self.offered, &have.ids),
            LinkMessage::WantStatements(want) => (&mut self.requested, &want.ids),
            _ => return,
        };
        let room = MAX_QUEUED.saturating_sub(queue.len());
        queue.extend(ids.iter().take(room));
    }

    /// Makes both sides announce everything again, as when either has joined anew.
    pub fn restart(&mut self) {
        if self.sent.take().is_some() {
            self.announced = Some(0);
        }
    }

    /// The next message to send.
    pub fn poll_message(&mut self, roster: &Roster) -> Option<LinkMessage> {
        let log = roster.log();
        let Some((sent, end)) = self.sent else {
            let digest = StatementDigest { federation: roster.id(), digest: log.digest() };
            self.sent = Some((digest, log.end()));
            return Some(digest.into());
        };
        let received = self.received.filter(|digest| digest.federation == roster.id())?;
        let announced = *self.announced.get_or_insert(if received == sent { end } else { 0 });
        let answer = self.next_statements(roster).or_else(|| self.next_request(roster));
        if answer.is_some() || announced == log.end() {
            return answer;
        }
        let new: Vec<_> = log.after(&announced).take(MAX_STATEMENTS).collect();
        self.announced = Some(*new.last()?.0);
        Some(HaveStatements { ids: new.iter().map(|(_, statement)| statement.id).collect() }.into())
    }

    /// The newest statements, for a connection that is about to close. They tell the peer why.
    pub fn final_message(roster: &Roster) -> LinkMessage {
        let start = roster.log().end().saturating_sub(FINAL_STATEMENTS);
        let mut recent: Vec<_> =
            roster.log().after(&start).map(|(_, statement)| statement.clone()).collect();
        let skipped = recent.len() - batch_len(recent.iter().rev());
        StatementBatch { statements: recent.split_off(skipped) }.into()
    }

    fn next_statements(&mut self, roster: &Roster) -> Option<LinkMessage> {
        let log = roster.log();
        self.requested.retain(|id| log.get(id).is_some());
        let count = batch_len(self.requested.iter().filter_map(|id| log.get(id)));
        let statements = self.requested.drain(..count).filter_map(|id| log.get(&id).cloned());
        (count > 0).then(|| StatementBatch { statements: statements.collect() }.into())
    }

    fn next_request(&mut self, roster: &Roster) -> Option<LinkMessage> {
        let offered = std::iter::from_fn(|| self.offered.pop_front());
        let missing = offered.filter(|id| roster.log().get(id).is_none());
        let ids: Vec<_> = missing.take(MAX_STATEMENTS).collect();
        (!ids.is_empty()).then(|| WantStatements { ids }.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_catalog::RosterChange;
    use causeway_model::federation::{MemberId, SignedStatement, Statement, StatementBody};
    use causeway_model::{ClusterFacts, ClusterId, ClusterLabels, Locality};
    use causeway_wire::federation::{MAX_STATEMENT_BYTES, statement_id, statement_len};
    use std::sync::Arc;

    const FOUNDER: MemberId = MemberId { key: [1; 32], incarnation: 0 };

    fn signed(content: Statement) -> Arc<SignedStatement> {
        let id = statement_id(&content).unwrap();
        Arc::new(SignedStatement { id, signature: [[0; 32]; 2], content })
    }

    fn cluster(n: u32) -> ClusterFacts {
        ClusterFacts {
            name: format!("c{n}").parse().unwrap(),
            id: ClusterId::new(n).unwrap(),
            trust_domain: format!("c{n}.mesh").parse().unwrap(),
            locality: Locality { region: "a".into(), zone: "b".into() },
        }
    }

    fn side(name: &str) -> (Roster, StatementGossip) {
        let name = name.parse().unwrap();
        let labels = ClusterLabels::default();
        let body = StatementBody::Found { name, cluster: cluster(1), labels };
        let federation = StatementId::default();
        let founding = signed(Statement { federation, signer: FOUNDER, nonce: 0, at: 0, body });
        (Roster::found(&founding).unwrap(), StatementGossip::default())
    }

    /// Admits a member with the largest labels.
    fn admit(roster: &mut Roster, n: u32) {
        let labels: String = (0..16).map(|key| format!("{key:063}={n:063},")).collect();
        let labels = labels.parse().unwrap();
        let change = RosterChange::Admit { cluster: cluster(n), labels, invite: [0; 8] };
        let member = MemberId { incarnation: n.into(), ..FOUNDER };
        roster.accept(&signed(roster.draft_change(FOUNDER, 0, member, change).unwrap())).unwrap();
    }

    /// Delivers messages until both sides are quiet, and returns their number.
    fn settle(sides: &mut [(Roster, StatementGossip); 2]) -> usize {
        let mut count = 0;
        while let Some((from, message)) = sides
            .iter_mut()
            .enumerate()
            .find_map(|(n, side)| Some((n, side.1.poll_message(&side.0)?)))
        {
            count += 1;
            assert!(count < 100, "the exchange does not end");
            let (roster, gossip) = &mut sides[1 - from];
            gossip.handle_message(&message);
            if let LinkMessage::Statements(StatementBatch { statements }) = message {
                let bytes: usize =
                    statements.iter().map(|statement| statement_len(statement)).sum();
                assert!(bytes <= MAX_STATEMENT_BYTES);
                statements.iter().for_each(|statement| roster.accept(statement).unwrap());
            }
        }
        count
    }

    #[test]
    fn five_hundred_members_arrive_in_bounded_messages_and_a_change_costs_four() {
        let mut sides = [side("fleet"), side("fleet")];
        (2..500).for_each(|n| admit(&mut sides[0].0, n));
        admit(&mut sides[1].0, 500);
        settle(&mut sides);
        assert!(sides.iter().all(|(roster, _)| roster.members().count() == 500));
        admit(&mut sides[1].0, 501);
        assert_eq!(settle(&mut sides), 4);
        let mut reconnected = sides.map(|(roster, _)| (roster, StatementGossip::default()));
        assert_eq!(settle(&mut reconnected), 2);
    }

    #[test]
    fn a_peer_gets_statements_only_once_it_is_in_the_same_federation() {
        let mut sides = [side("fleet"), side("other")];
        admit(&mut sides[0].0, 2);
        assert_eq!(settle(&mut sides), 2);
        sides[1].0 = side("fleet").0;
        sides[1].1.restart();
        settle(&mut sides);
        assert_eq!(sides[0].0, sides[1].0);
    }
}
