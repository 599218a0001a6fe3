//! Lists the names of a service's ports and members.

use super::{LocalEndpoint, ServiceViews, endpoint_views};
use crate::state::platform::PlatformState;
use causeway_model::inventory::{PlatformMember, PlatformService};
use causeway_model::{Health, Label, MAX_MEMBERS, PortSet, ServiceAddressing, ServiceName};
use causeway_presence::{PresenceTracker, WorkloadRow};
use causeway_wire::CidKeys;
use causeway_wire::view::{MemberView, OfferDnsListing, ServiceView};
use std::collections::BTreeMap;
use std::sync::Arc;

/// A larger service is not searched for named hosts, because that happens for each client.
const MAX_SEARCHED: usize = 4 * MAX_MEMBERS;
/// Keeps a view of many clusters within one frame.
const MAX_NAMES_PER_VIEW: usize = 2048;

impl ServiceViews {
    /// The names of the ports and members of `name` in this cluster.
    pub fn listing(&self, name: &ServiceName) -> OfferDnsListing {
        let keys = &self.replica.cid_keys(&self.replica.catalog());
        let presence = &self.workloads.read().presence;
        let table = self.platform.read();
        self.own_listing(&ListingSources {
            name,
            presence,
            platform: table.platform.as_ref(),
            keys,
        })
    }

    pub(super) fn own_listing(&self, sources: &ListingSources<'_>) -> OfferDnsListing {
        let mut listing = sources.listing();
        let deaths = self.workloads.deaths.lock();
        if !listing.members.is_empty() || deaths.has_silent_named_host(sources.name) {
            listing.silent_endpoints = deaths.silent_endpoints(sources.name);
        }
        listing
    }
}

/// What the listing of one service is made from.
pub(super) struct ListingSources<'a> {
    pub(super) name: &'a ServiceName,
    pub(super) presence: &'a PresenceTracker,
    pub(super) platform: Option<&'a PlatformState>,
    pub(super) keys: &'a CidKeys,
}

impl ListingSources<'_> {
    fn listing(&self) -> OfferDnsListing {
        let mut hosts = self.named_hosts();
        let named: usize = hosts.values().map(Vec::len).sum();
        let mut listing = OfferDnsListing {
            has_inventory: self.platform.is_some(),
            ..OfferDnsListing::default()
        };
        if let Some(service) =
            self.platform.and_then(|platform| platform.inventory.service(self.name))
        {
            if service.addressing != ServiceAddressing::Headless || !self.has_unnamed_host(service)
            {
                listing.addressing = service.addressing;
            }
            listing.named_ports = service.named_ports.iter().take(PortSet::MAX).cloned().collect();
            listing.members =
                service.members.iter().map(|(host, pod)| self.pod(host, pod)).collect();
            hosts.retain(|host, _| !service.members.contains_key(host));
        } else if named > 0 && named == self.presence.counts(self.name).1 {
            listing.addressing = ServiceAddressing::Headless;
        }
        listing.members.extend(hosts.into_iter().map(|(host, claims)| self.host(host, claims)));
        truncate(&mut listing, MAX_MEMBERS);
        listing
    }

    /// Compares identities, because the inventory may have lost a pod before presence has.
    fn has_unnamed_host(&self, service: &PlatformService) -> bool {
        let pods = service
            .members
            .values()
            .filter_map(|pod| self.platform?.inventory.instance(&pod.instance));
        let mut identities: Vec<_> = pods.map(|pod| &pod.identity).collect();
        identities.dedup();
        // the proxies of an export drain once its first pod with a sidecar has started
        let takes_calls = |row: &&Arc<WorkloadRow>| {
            row.service(self.name).is_some_and(|served| served.health != Health::Draining)
        };
        let mut rows = self.presence.endpoints(self.name).take(MAX_SEARCHED).filter(takes_calls);
        rows.any(|row| row.member.is_none() && !identities.contains(&&row.identity))
    }

    fn named_hosts(&self) -> BTreeMap<&Label, Vec<LocalEndpoint<'_>>> {
        let mut hosts = BTreeMap::<_, Vec<_>>::new();
        if self.presence.counts(self.name).1 > MAX_SEARCHED {
            return hosts;
        }
        for row in self.presence.endpoints(self.name) {
            if let Some(host) = &row.member
                && let Some(served) = row.service(self.name)
            {
                hosts.entry(host).or_default().push((served.health, row));
            }
        }
        hosts
    }

    /// Several processes claim a name during a restart. If two machines do, neither gets calls.
    fn host(&self, host: &Label, mut claims: Vec<LocalEndpoint<'_>>) -> MemberView {
        let rank = |(health, row): &LocalEndpoint<'_>| (*health != Health::Draining, row.attached);
        let best = claims.iter().map(rank).max();
        claims.retain(|claim| Some(rank(claim)) == best);
        if claims.windows(2).any(|two| two[0].1.addresses().ne(two[1].1.addresses())) {
            tracing::debug!(service = %self.name, %host, "several machines claim one member name");
            claims.clear();
        }
        claims.sort_by_key(|(health, row)| (*health == Health::Healthy, row.workload));
        let closed_ports = claims.last().map(|(_, row)| row.closed_ports_of(self.name));
        let closed_ports = closed_ports.unwrap_or_default();
        let endpoint = endpoint_views(self.keys, claims).pop();
        let is_published = endpoint.as_ref().is_some_and(|one| one.health == Health::Healthy);
        MemberView { host: host.clone(), is_pod: false, is_published, endpoint, closed_ports }
    }

    fn pod(&self, host: &Label, pod: &PlatformMember) -> MemberView {
        let instance =
            self.platform.and_then(|platform| platform.inventory.instance(&pod.instance));
        let row = self.platform.zip(instance).and_then(|(platform, instance)| {
            // Replicas share an identity, so a reused address could lead to another one.
            let is_reused = |ip: &_| platform.inventory.instances_at(*ip).count() > 1;
            if instance.platform.addresses.iter().any(is_reused) {
                return None;
            }
            platform.sidecar_of(instance, self.presence)
        });
        // A client that names a pod ignores its readiness.
        let endpoint = row.map(|row| match row.service(self.name) {
            Some(_) => (Health::Healthy, row),
            None => (Health::Draining, row),
        });
        MemberView {
            host: host.clone(),
            is_pod: true,
            closed_ports: row.map(|row| row.closed_ports_of(self.name)).unwrap_or_default(),
            is_published: pod.published
                && instance.is_some_and(|one| !one.platform.addresses.is_empty()),
            endpoint: endpoint_views(self.keys, endpoint.into_iter().collect()).pop(),
        }
    }
}

/// Shortens the listings of the farthest clusters if `view` has too many names.
pub(super) fn limit_names(view: &mut ServiceView) {
    let mut left = MAX_NAMES_PER_VIEW;
    for offer in &mut view.offers {
        truncate(&mut offer.listing, left);
        left -= offer.listing.members.len();
        offer.listing.named_ports.truncate(left);
        left -= offer.listing.named_ports.len();
    }
}

/// The service's name must still lead to the members that are left out.
fn truncate(listing: &mut OfferDnsListing, limit: usize) {
    if listing.members.len() > limit {
        // keeps the lowest ordinals
        listing.members.sort_by_key(|member| member.host.as_str().len());
        listing.members.truncate(limit);
        listing.addressing = ServiceAddressing::Balanced;
    }
}
