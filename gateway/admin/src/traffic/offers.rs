//! Which clusters and identities serve which services.

use causeway_gateway_state::ServiceViews;
use causeway_model::{ClusterId, ServiceName, SpiffeId};
use causeway_wire::view::ServiceView;
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of services in a scan. Those with traffic are listed in any case.
const MAX_SCANNED: usize = 20_000;
/// More services than this are found faster by a scan than one by one.
const MAX_LOOKUPS: usize = 128;

/// The endpoints of a service in one cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OfferedEndpoints {
    pub(crate) cluster: ClusterId,
    pub(crate) healthy: u32,
    pub(crate) total: u32,
}

/// The offers of some services.
#[derive(Debug, Default)]
pub(crate) struct OfferIndex {
    pub(super) by_service: BTreeMap<ServiceName, Vec<OfferedEndpoints>>,
    by_identity: BTreeMap<SpiffeId, Vec<ServiceName>>,
    /// Says that the scan ended at its limit, if it did.
    pub(crate) gap: Option<String>,
}

impl OfferIndex {
    /// The offers of the first [`MAX_SCANNED`] selected services.
    pub(crate) fn scan(services: &ServiceViews, select: impl Fn(&ServiceName) -> bool) -> Self {
        let mut index = Self::default();
        if !services.scan(MAX_SCANNED, &select, &mut |merged| index.add(merged.view)) {
            index.gap = Some(format!(
                "idle services are only listed among the first {MAX_SCANNED} names: select a \
                 namespace to see others"
            ));
        }
        index
    }

    /// Adds the offers of `names`.
    pub(crate) fn load<'a>(
        &mut self,
        services: &ServiceViews,
        names: impl IntoIterator<Item = &'a ServiceName>,
    ) {
        let mut names: BTreeSet<_> = names.into_iter().collect();
        names.retain(|name| !self.by_service.contains_key(*name));
        if names.len() > MAX_LOOKUPS {
            services.scan(usize::MAX, &|name| names.contains(name), &mut |merged| {
                self.add(merged.view)
            });
            return;
        }
        for name in names {
            self.add(services.view(name, services.operator_requester()).view);
        }
    }

    fn add(&mut self, view: ServiceView) {
        let offers = self.by_service.entry(view.name.clone()).or_default();
        for offer in view.offers {
            let cluster = offer.cluster.id;
            let healthy = offer.healthy;
            let total = offer.total;
            offers.push(OfferedEndpoints { cluster, healthy, total });
            for identity in offer.identities {
                self.by_identity.entry(identity).or_default().push(view.name.clone());
            }
        }
    }

    /// The clusters that offer `service`.
    pub(crate) fn of(&self, service: &ServiceName) -> &[OfferedEndpoints] {
        self.by_service.get(service).map_or(&[], Vec::as_slice)
    }

    /// The cluster of `service`, if only one offers it.
    pub(crate) fn only_cluster(&self, service: &ServiceName) -> Option<ClusterId> {
        if let [only] = self.of(service) { Some(only.cluster) } else { None }
    }

    /// The services that `identity` may serve.
    pub(crate) fn served_by(&self, identity: &SpiffeId) -> &[ServiceName] {
        self.by_identity.get(identity).map_or(&[], Vec::as_slice)
    }
}
