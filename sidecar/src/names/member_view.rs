//! Narrows the view of a service to one member. No I/O.

use causeway_model::{ClusterId, EvacuatedShares, Health, MemberName, VipName};
use causeway_wire::view::{MemberView, NameListing, Offer, ServiceView};

/// The full name of a `member` of `offer`.
pub(super) fn name_in(offer: &Offer, member: &MemberView) -> MemberName {
    MemberName { host: member.host.clone(), cluster: offer.cluster.name.clone() }
}

/// Follows the member that a name stands for.
pub(crate) struct MemberFilter {
    name: VipName,
    last: Option<(ClusterId, MemberView)>,
}

impl MemberFilter {
    pub(crate) fn new(name: VipName) -> Self {
        Self { name, last: None }
    }

    /// A view whose only endpoint is the member's. `None` until its cluster may have listed it.
    pub(crate) fn apply(&mut self, view: &ServiceView) -> Option<ServiceView> {
        self.last = self.last.take().or_else(|| self.search(view));
        let mut narrowed = ServiceView { name: view.name.clone(), offers: Vec::new() };
        let Some((cluster, member)) = &mut self.last else {
            return view.offers.iter().all(|offer| !offer.listing.is_pending).then_some(narrowed);
        };
        if let Some(offer) = view.offers.iter().find(|offer| offer.cluster.id == *cluster) {
            match offer.listing.members.iter().find(|listed| listed.host == member.host) {
                Some(listed) => member.clone_from(listed),
                None if offer.listing.is_pending => {}
                None => {
                    *member = MemberView { is_published: false, endpoint: None, ..member.clone() }
                }
            }
            narrowed.offers.push(only(member, offer));
        }
        Some(narrowed)
    }

    fn search(&self, view: &ServiceView) -> Option<(ClusterId, MemberView)> {
        view.offers.iter().find_map(|offer| {
            let is_meant = |member: &&MemberView| {
                VipName::member(view.name.clone(), &name_in(offer, member)) == self.name
            };
            Some((offer.cluster.id, offer.listing.members.iter().find(is_meant)?.clone()))
        })
    }
}

fn only(member: &MemberView, offer: &Offer) -> Offer {
    let mut endpoint = member.endpoint.clone();
    // the client has chosen it, whatever its health
    if let Some(endpoint) = endpoint.as_mut().filter(|one| one.health == Health::Unhealthy) {
        endpoint.health = Health::Healthy;
    }
    Offer {
        cluster: offer.cluster.clone(),
        ports: offer.ports.clone(),
        identities: offer.identities.clone(),
        // with a count, the linked cluster's gateway could be asked to pick any endpoint
        healthy: 0,
        total: 1,
        endpoints: endpoint.into_iter().collect(),
        evacuated: EvacuatedShares::default(),
        listing: NameListing { members: vec![member.clone()], ..NameListing::default() },
        ..*offer
    }
}
