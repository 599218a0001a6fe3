//! Builds the views of many services at a cost that follows the number of offers. Looking each one
//! up would search every linked cluster for it.

use super::{ServiceViews, peer_offer, with_own_digest};
use causeway_catalog::{Catalog, LinkRecord};
use causeway_links::{MergedOffers, merge_by_link_order};
use causeway_model::ServiceName;
use std::collections::BTreeMap;

/// Names or offers read per hold of the state's locks.
const BATCH_SIZE: usize = 128;

impl ServiceViews {
    /// Visits the operator's view of the first `limit` selected services, in order. Returns whether
    /// those were all. Call it on a blocking thread.
    pub fn scan(
        &self,
        limit: usize,
        select: &dyn Fn(&ServiceName) -> bool,
        visit: &mut dyn FnMut(MergedOffers),
    ) -> bool {
        let catalog = self.replica.catalog();
        let by = self.operator_requester();
        let keys = self.replica.cid_keys(&catalog);
        let own = self.replica.node.cluster();
        let names = self.exporters(&catalog, limit.saturating_add(1), select);
        let mut rest = names.iter().take(limit).peekable();
        while rest.peek().is_some() {
            let workloads = self.workloads.read();
            let peers = self.links.read();
            let mut offers = 0;
            while let Some((name, links)) = rest.next_if(|_| offers < BATCH_SIZE) {
                let local = self.local_offer(&catalog, &workloads.presence, &keys, name, by, None);
                let remote = links.iter().filter_map(|link| {
                    peer_offer(&catalog, &self.assessments, &peers, link, name, by)
                });
                let merged = merge_by_link_order(name, own, local, remote, by.locality);
                visit(with_own_digest(&catalog, merged));
                offers += 1 + links.len();
            }
        }
        names.len() <= limit
    }

    /// The first `limit` selected services, each with the links that offer it.
    fn exporters<'a>(
        &self,
        catalog: &'a Catalog,
        limit: usize,
        select: &dyn Fn(&ServiceName) -> bool,
    ) -> BTreeMap<ServiceName, Vec<&'a LinkRecord>> {
        let local = catalog.services().filter(|service| select(&service.name)).take(limit);
        let mut names: BTreeMap<_, _> =
            local.map(|service| (service.name.clone(), Vec::new())).collect();
        for link in catalog.links().filter(|link| !link.paused && !link.peer_paused) {
            for name in self.imported_names(link).filter(select) {
                if names.len() == limit && names.keys().next_back() < Some(&name) {
                    break;
                }
                names.entry(name).or_default().push(link);
                if names.len() > limit {
                    names.pop_last();
                }
            }
        }
        names
    }

    fn imported_names(&self, link: &LinkRecord) -> impl Iterator<Item = ServiceName> {
        let mut after = None;
        let pages = std::iter::from_fn(move || {
            let page: Vec<_> = self.links.with_peer(link.peer.id, |peer| {
                peer.imports
                    .after(after.as_ref())
                    .take(BATCH_SIZE)
                    .map(|import| import.name())
                    .collect()
            })?;
            after = Some(page.last()?.clone());
            Some(page)
        });
        pages.flatten()
    }
}
