//! Announces transit paths through this cluster to the peer.

use causeway_gateway_state::throttle::UpdateThrottle;
use causeway_links::transit::TransitPlan;
use causeway_model::ClusterId;
use causeway_wire::federation::MemberRoutes;
use causeway_wire::link::Routes;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// Minimum time between two announcements, to damp flapping paths.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

/// Announces which clusters a neighbor can reach through this one. Sends nothing until transit is
/// on, and one empty list when it is turned off.
pub(super) struct TransitAnnouncer {
    peer: ClusterId,
    plan: watch::Receiver<Arc<TransitPlan>>,
    throttle: UpdateThrottle,
    sent: Routes,
    /// Counts only messages that were sent, because most plans change nothing for most members.
    members_throttle: UpdateThrottle,
    members_sent: MemberRoutes,
}

impl TransitAnnouncer {
    pub(super) fn new(
        peer: ClusterId,
        plan: watch::Receiver<Arc<TransitPlan>>,
        now: Instant,
    ) -> Self {
        let mut throttle = UpdateThrottle::new(Duration::ZERO, MIN_INTERVAL);
        throttle.schedule(now);
        let mut announcer = Self {
            peer,
            plan,
            throttle,
            sent: Routes::default(),
            members_throttle: UpdateThrottle::new(Duration::ZERO, MIN_INTERVAL),
            members_sent: MemberRoutes::default(),
        };
        announcer.schedule_members(now);
        announcer
    }

    /// Waits for a new plan and schedules an announcement.
    pub(super) async fn changed(&mut self) {
        match self.plan.changed().await {
            Ok(()) => {
                self.throttle.schedule(Instant::now());
                self.schedule_members(Instant::now());
            }
            // The process is shutting down.
            Err(_) => std::future::pending().await,
        }
    }

    /// The next announcement, if one is due.
    pub(super) fn next(&mut self, now: Instant) -> Option<Routes> {
        if !self.throttle.take(now) {
            return None;
        }
        let routes = self.plan.borrow().advertised.get(&self.peer).cloned().unwrap_or_default();
        if routes == self.sent {
            return None;
        }
        self.sent.clone_from(&routes);
        Some(routes)
    }

    fn member_routes(&self) -> MemberRoutes {
        self.plan.borrow().member_routes.get(&self.peer).cloned().unwrap_or_default()
    }

    fn schedule_members(&mut self, now: Instant) {
        if self.member_routes() != self.members_sent {
            self.members_throttle.schedule(now);
        }
    }

    /// The next requests and offers for a member of the federation, if they are due.
    pub(super) fn next_for_member(&mut self, now: Instant) -> Option<MemberRoutes> {
        self.members_throttle.take(now).then(|| {
            self.members_sent = self.member_routes();
            self.members_sent.clone()
        })
    }

    /// The next timer deadline.
    pub(super) fn poll_timeout(&self) -> Option<Instant> {
        self.throttle.due().into_iter().chain(self.members_throttle.due()).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_wire::link::TransitPath;

    #[tokio::test]
    async fn changes_are_announced_at_most_once_a_second() {
        let [peer, other] = [2, 3].map(|id| ClusterId::new(id).unwrap());
        let plans = watch::Sender::<Arc<TransitPlan>>::default();
        let plan = |transit: bool, paths: usize| {
            let path = TransitPath { clusters: vec![other] };
            let routes = Routes { transit, paths: vec![path; paths] };
            let sent = if transit { [(peer, routes)].into() } else { [(other, routes)].into() };
            Arc::new(TransitPlan { advertised: sent, ..TransitPlan::default() })
        };
        let start = Instant::now();
        let at = |ms| start + Duration::from_millis(ms);
        let mut guide = TransitAnnouncer::new(peer, plans.subscribe(), start);
        assert_eq!(guide.next(start), None, "transit is off, and was never on");
        plans.send_replace(plan(true, 1));
        guide.changed().await;
        assert_eq!(guide.next(at(0)), None);
        let due = guide.poll_timeout().unwrap();
        assert!(due >= at(1000) && due < at(2000));
        plans.send_replace(plan(true, 2));
        guide.changed().await;
        assert_eq!(guide.next(due).map(|routes| routes.paths.len()), Some(2));
        plans.send_replace(plan(true, 2));
        guide.changed().await;
        assert_eq!(guide.next(at(9000)), None);
        plans.send_replace(plan(false, 0));
        guide.changed().await;
        assert_eq!(guide.next(at(20_000)), Some(Routes::default()));
        assert_eq!(guide.poll_timeout(), None);
    }
}
