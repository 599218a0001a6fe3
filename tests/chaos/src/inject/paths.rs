//! Faults of network paths and of sidecars.

use super::Injector;
use crate::fault::{Kind, Planned};
use crate::relays::Lossy;
use rand::RngExt;
use rand::rngs::StdRng;

impl Injector {
    pub(super) fn lose(&mut self, planned: &Planned, lossy: [Lossy; 2]) {
        self.requests.cut(true);
        for (fleet, lossy) in self.fleets.iter().zip(lossy) {
            fleet.lose(lossy);
        }
        self.hold(planned);
        for fleet in &self.fleets {
            fleet.lose(Lossy::No);
        }
        self.requests.cut(false);
    }

    /// Partitions some gateways of a cluster from the others and from their sidecars. Connections
    /// dialed to them lose packets in one or both directions. Connections that they dial still
    /// work, unless the other end is partitioned too.
    pub(super) fn part(&mut self, planned: &Planned, random: &mut StdRng) {
        let lossy = match planned.kind {
            Kind::PartOneWay if random.random_bool(0.5) => Lossy::Sent,
            Kind::PartOneWay => Lossy::Received,
            _ => Lossy::Both,
        };
        let members = self.fleets[planned.cluster].members.len();
        let first = random.random_range(0..members);
        let count = random.random_range(1..=members);
        let parted: Vec<usize> = (0..count).map(|number| (first + number) % members).collect();
        // a sidecar is attached to two gateways
        self.requests.cut(count > 1);
        for &index in &parted {
            self.fleets[planned.cluster].members[index].lose_near(lossy);
        }
        let names: Vec<&str> = parted
            .iter()
            .map(|&index| self.fleets[planned.cluster].members[index].name())
            .collect();
        println!("           {} ({lossy:?})", names.join(", "));
        self.hold(planned);
        for member in &self.fleets[planned.cluster].members {
            member.lose_near(Lossy::No);
        }
        self.requests.cut(false);
    }

    #[track_caller]
    pub(super) fn kill_sidecar(&mut self, planned: &Planned) {
        self.requests.cut(true);
        self.server.process.kill();
        // The server is always in the second cluster, whichever one the plan chose.
        self.hold(&Planned { cluster: 1, ..*planned });
        self.server.restart();
        self.server.wait_ready();
        self.requests.cut(false);
    }
}
