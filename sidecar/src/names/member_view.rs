//! Narrows the view of a service to one member. No I/O.

use causeway_model::{ClusterId, EvacuatedShares, Health, MemberName, VipName, WorkloadId};
use causeway_wire::view::{EndpointView, MemberView, Offer, OfferDnsListing, ServiceView};

/// The full name of a `member` of `offer`.
pub(super) fn name_in(offer: &Offer, member: &MemberView) -> MemberName {
    MemberName { host: member.host.clone(), cluster: offer.cluster.name.clone() }
}

/// Follows the member that a name stands for.
pub(crate) struct MemberFilter {
    name: VipName,
    last: Option<(ClusterId, MemberView)>,
    /// The last sidecar that the member was seen with.
    instance: Option<WorkloadId>,
}

impl MemberFilter {
    pub(crate) fn new(name: VipName) -> Self {
        Self { name, last: None, instance: None }
    }

    /// A view whose only endpoint is the member's. `None` until its cluster may have listed it.
    pub(crate) fn apply(&mut self, view: &ServiceView) -> Option<ServiceView> {
        self.last = self.last.take().or_else(|| self.search(view));
        let mut narrowed = ServiceView { name: view.name.clone(), offers: Vec::new() };
        let Some((cluster, member)) = &mut self.last else {
            return view.offers.iter().all(|offer| !offer.listing.is_pending).then_some(narrowed);
        };
        if let Some(offer) = view.offers.iter().find(|offer| offer.cluster.id == *cluster) {
            // they may have opened if the member is not listed
            member.closed_ports.clear();
            match offer.listing.members.iter().find(|listed| listed.host == member.host) {
                Some(listed) => member.clone_from(listed),
                None if offer.listing.is_pending
                    || member.is_pod && !offer.listing.has_inventory => {}
                None => {
                    *member = MemberView { is_published: false, endpoint: None, ..member.clone() }
                }
            }
            if member.is_pod && member.endpoint.is_none() && !offer.listing.has_inventory {
                // its gateway cannot name a pod that has returned, but lists its sidecar
                let mut endpoints = offer.endpoints.iter();
                member.endpoint =
                    endpoints.find(|one| Some(one.instance) == self.instance).cloned();
            }
            self.instance = member.endpoint.as_ref().map(|one| one.instance).or(self.instance);
            let has_silent = member.endpoint.is_none() && may_be_silent(self.instance, offer);
            let mut own = Offer { has_silent, ..only(member, offer) };
            own.listing.silent_sidecars.extend(silent_sidecar(self.instance, offer));
            narrowed.offers.push(own);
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

fn may_be_silent(instance: Option<WorkloadId>, offer: &Offer) -> bool {
    match offer.listing.silent_endpoints.as_slice() {
        [] => offer.has_silent,
        silent => instance.is_none_or(|instance| silent.contains(&instance)),
    }
}

fn silent_sidecar(instance: Option<WorkloadId>, offer: &Offer) -> Option<EndpointView> {
    let silent = offer.listing.silent_sidecars.iter().find(|one| Some(one.instance) == instance)?;
    // the client has chosen it, whatever its health
    Some(EndpointView { health: Health::Healthy, ..silent.clone() })
}

fn only(member: &MemberView, offer: &Offer) -> Offer {
    let mut endpoint = member.endpoint.clone();
    if let Some(endpoint) = &mut endpoint {
        if offer.listing.is_denied {
            endpoint.health = Health::Draining;
        } else if endpoint.health == Health::Unhealthy {
            // the client has chosen it, whatever its health
            endpoint.health = Health::Healthy;
        }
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
        listing: OfferDnsListing {
            members: vec![member.clone()],
            is_unreachable: offer.listing.is_unreachable,
            ..OfferDnsListing::default()
        },
        ..*offer
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::tests::view;
    use causeway_model::ServiceHandle;
    use causeway_wire::Cid;

    #[test]
    fn a_member_returns_while_its_gateway_lacks_the_inventory() {
        for is_pod in [true, false] {
            let mut view = view("db.shop", &["80"]);
            let cluster = view.offers[0].cluster.clone();
            let endpoint = |id| EndpointView {
                instance: WorkloadId(id),
                cid: Cid::service(cluster.id, ServiceHandle(1), id),
                locality: cluster.locality.clone(),
                weight: 1,
                health: Health::Healthy,
            };
            let member = |id: Option<u64>| MemberView {
                closed_ports: Vec::new(),
                host: "db-0".parse().unwrap(),
                is_pod,
                is_published: true,
                endpoint: id.map(endpoint),
            };
            let name = name_in(&view.offers[0], &member(None));
            let mut filter = MemberFilter::new(VipName::member(view.name.clone(), &name));
            for (has_inventory, id) in
                [(true, Some(1)), (true, None), (false, None), (false, Some(1))]
            {
                let mut listing = OfferDnsListing { has_inventory, ..OfferDnsListing::default() };
                if has_inventory || !is_pod {
                    listing.members.push(member(id));
                }
                let offer = &mut view.offers[0];
                listing.complete_from(&offer.listing);
                assert_eq!(listing.members.len(), 1);
                offer.listing = listing;
                offer.endpoints = [2].into_iter().chain(id).map(endpoint).collect();
                assert_eq!(
                    filter.apply(&view).unwrap().offers[0].endpoints.pop(),
                    id.map(endpoint)
                );
            }
        }
    }

    #[test]
    fn a_denial_applies_to_a_member_that_only_an_earlier_listing_had() {
        let mut view = view("db.shop", &["80"]);
        let cluster = view.offers[0].cluster.clone();
        let member = MemberView {
            closed_ports: Vec::new(),
            host: "db-0".parse().unwrap(),
            is_pod: true,
            is_published: true,
            endpoint: Some(EndpointView {
                instance: WorkloadId(1),
                cid: Cid::service(cluster.id, ServiceHandle(1), 1),
                locality: cluster.locality,
                weight: 1,
                health: Health::Healthy,
            }),
        };
        let name = name_in(&view.offers[0], &member);
        let mut filter = MemberFilter::new(VipName::member(view.name.clone(), &name));
        view.offers[0].listing.members.push(member);
        filter.apply(&view);
        let health = [false, true, false].map(|is_denied| {
            view.offers[0].listing =
                OfferDnsListing { is_pending: true, is_denied, ..OfferDnsListing::default() };
            filter.apply(&view).unwrap().offers[0].endpoints[0].health
        });
        assert_eq!(health, [Health::Healthy, Health::Draining, Health::Healthy]);
    }

    #[test]
    fn a_stopped_member_is_not_silent_because_another_is() {
        let mut offer = view("db.shop", &["80"]).offers.remove(0);
        offer.listing.silent_endpoints = vec![WorkloadId(1)];
        let silent = [Some(1), Some(2), None].map(|id| may_be_silent(id.map(WorkloadId), &offer));
        assert_eq!(silent, [true, false, true]);
    }

    #[test]
    fn only_a_gateway_with_the_inventory_can_remove_a_pod() {
        let pod = MemberView {
            closed_ports: Vec::new(),
            host: "db-0".parse().unwrap(),
            is_pod: true,
            is_published: true,
            endpoint: None,
        };
        let mut view = view("db.shop", &["80"]);
        let name = VipName::member(view.name.clone(), &name_in(&view.offers[0], &pod));
        let mut filter = MemberFilter::new(name);
        let mut is_published = |listing| {
            view.offers[0].listing = listing;
            filter.apply(&view).map(|view| view.offers[0].listing.members[0].is_published)
        };
        let pending = OfferDnsListing { is_pending: true, ..OfferDnsListing::default() };
        let empty = OfferDnsListing { has_inventory: true, ..OfferDnsListing::default() };
        assert_eq!(is_published(pending.clone()), None);
        assert_eq!(
            is_published(OfferDnsListing { members: vec![pod], ..empty.clone() }),
            Some(true)
        );
        assert_eq!(is_published(pending), Some(true));
        assert_eq!(is_published(OfferDnsListing::default()), Some(true));
        assert_eq!(is_published(empty), Some(false));
    }
}
