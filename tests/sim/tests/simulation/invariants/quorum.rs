//! A quorum can do everything: a majority that restarts without the other members accepts commands
//! of every release, including kinds that the cluster has never used.

use super::{Invariant, Verdict, Violation};
use crate::oracle::{Known, WriteId};
use crate::world::World;

/// Checks that `writes`, which were sent to a connected majority, are acknowledged.
pub(crate) fn check(world: &World, writes: &[WriteId]) -> Verdict {
    let mut writes = writes.iter().map(|id| &world.oracle.writes[*id]);
    writes.find(|write| write.known != Known::Acknowledged).map_or(Ok(()), |write| {
        let cluster = write.cluster;
        let name = write.command.body.name();
        let what = format!("a majority of cluster {cluster} does not accept {name}");
        Err(Violation::new(Invariant::QuorumCanDoEverything, what))
    })
}
