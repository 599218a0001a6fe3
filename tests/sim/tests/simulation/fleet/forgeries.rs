//! Statements that their signer has no right to make.

use super::history::ActKind;
use super::operators::{new_labels, pick_site, sign};
use super::site::Site;
use super::{FleetBug, SimulatedFleet};
use crate::rng::Rng;
use crate::world::facts;
use causeway_model::Revision;
use causeway_model::federation::{
    DecisionIds, MemberDecision, MemberId, MemberProfile, StatementBody, StatementId,
};

/// Sends one to a peer that knows that its signer is no admitter.
pub(super) fn send(fleet: &mut SimulatedFleet) -> Option<()> {
    let signer = pick_site(fleet, |site| site.is_member() && !site.is_admitter())?;
    let victim = pick_site(fleet, |site| site.is_member() && site.index != signer)?;
    let receiver = fleet.rng.pick(&fleet.network.peers(signer))?;
    let SimulatedFleet { sites, history, rng, bug, .. } = fleet;
    let from = sites[signer].id;
    let was_admitter = history.was_promoted(from);
    if was_admitter && sites[receiver].roster().member(&from)?.is_admitter() {
        return None;
    }
    // It cites its own admission, its former right, or the right of another member.
    let cited = match rng.percent(50) {
        true => Vec::from_iter(history.about(from)),
        false => Vec::from_iter(history.acts.iter().filter(|act| act.kind == ActKind::Promote)),
    };
    let cited = rng.pick(&cited)?;
    let body = forge(rng, &sites[signer], &sites[victim], cited.id);
    let is_impostor = *bug == Some(FleetBug::SignaturesUnchecked);
    let signed_as = if is_impostor { cited.subject } else { from };
    let statement = sign(sites[signer].roster().draft(signed_as, 2, body));
    history.forged.push(statement.id);
    sites[receiver].record(from, &[statement]);
    fleet.count(if was_admitter { "forgeries after demotion" } else { "forgeries" });
    Some(())
}

fn forge(rng: &mut Rng, signer: &Site, victim: &Site, authority: StatementId) -> StatementBody {
    let labels = new_labels(rng);
    let keeps = DecisionIds::default();
    let decide = |member, decision| StatementBody::Decide { authority, member, decision };
    match rng.below(7) {
        0 => decide(signer.id, MemberDecision::Relabel { version: 1 + rng.below(3), labels }),
        1 => decide(signer.id, MemberDecision::Promote),
        2 => decide(victim.id, MemberDecision::Remove { keeps }),
        3 => {
            let grants = vec![authority].try_into().unwrap();
            decide(victim.id, MemberDecision::Demote { grants, keeps })
        }
        4 => {
            let admit =
                MemberDecision::Admit { cluster: facts::cluster(999), labels, invite: [0; 8] };
            decide(MemberId { incarnation: rng.next(), ..signer.id }, admit)
        }
        5 => {
            let name = signer.roster().name().clone();
            let cluster = signer.facts.clone();
            StatementBody::Found { name, cluster, labels }
        }
        _ => {
            let roots = vec![signer.root()];
            let revision = Revision(u64::MAX);
            StatementBody::Profile(MemberProfile { roots, revision, ..victim.profile() })
        }
    }
}
