//! Imports from a peer stay within the limits, and describe only that peer's cluster.

use super::{Invariant, Verdict, Violation};
use crate::world::World;

pub(crate) fn check(world: &World) -> Verdict {
    for gateway in &world.gateways {
        let peers = gateway.process.iter().flat_map(|process| &process.peers);
        for (cluster, peer) in peers {
            let cap = world.cap(gateway.cluster, *cluster);
            let held = peer.imports.len();
            // The peer's gateways may disagree for a while, and a separate copy is kept for each.
            if held > cap * peer.imports.active_nodes().count().max(1) {
                return Err(broken(format!(
                    "gateway {} holds {held} imports, the cap is {cap}",
                    gateway.node
                )));
            }
            let domain = &world.clusters[*cluster].trust_domain;
            for import in peer.imports.imports() {
                let offer = import.summary();
                let foreign =
                    offer.identities.iter().any(|identity| identity.trust_domain() != domain);
                let odd = offer.identities.is_empty()
                    || offer.ports.is_empty()
                    || offer.healthy > offer.total;
                if foreign || odd {
                    return Err(broken(format!("gateway {} believed in {offer:?}", gateway.node)));
                }
            }
        }
    }
    Ok(())
}

fn broken(what: String) -> Violation {
    Violation::new(Invariant::ImportsAreBounded, what)
}
