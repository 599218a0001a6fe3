//! Resolves the members behind a name, and the name of a member that calls.

use super::member_view::name_in;
use super::{ActiveName, NameTable};
use causeway_dns::{ClustersetAnswer, MeshNameError, ResolvedMember};
use causeway_model::{
    ClusterId, MemberName, ServiceAddressing, ServiceName, SpiffeId, Vip, VipName, WorkloadId,
};
use causeway_wire::view::{MemberView, Offer, ServiceView};
use futures_util::future::join_all;
use rand::seq::SliceRandom;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// How long a query waits for the listings of linked clusters, and then for members' addresses.
const LISTING_TIMEOUT: Duration = Duration::from_secs(2);

type ListedMembers<'a> = Vec<(MemberName, &'a MemberView)>;

/// The details of `name`, if they need no lookup.
pub(super) fn cached_details(names: &NameTable, name: &ActiveName) -> Option<ClustersetAnswer> {
    let view = name.view.borrow().clone()?;
    if is_pending(&view) && Instant::now() < name.created + LISTING_TIMEOUT {
        return None;
    }
    let listed = members_behind(&name.name, &view).ok()?;
    let count = listed.len();
    Some(known_details(names, &view, listed)).filter(|details| details.members.len() == count)
}

/// The details of `name`. Without a quorum, new members have no address and are left out.
pub(super) async fn details(
    names: &NameTable,
    name: &ActiveName,
) -> Result<ClustersetAnswer, MeshNameError> {
    let mut watch = name.view.clone();
    let listed = watch.wait_for(|view| !view.as_deref().is_some_and(is_pending));
    // a cluster that does not respond must not hide the others
    let _ = timeout_at(name.created + LISTING_TIMEOUT, listed).await;
    let view = name.view.borrow().clone().ok_or(MeshNameError::Unknown)?;
    let listed = members_behind(&name.name, &view)?;
    let lookups: Vec<_> = listed
        .iter()
        .map(|(member, _)| names.find(VipName::member(view.name.clone(), member)))
        .collect();
    let _ = timeout(LISTING_TIMEOUT, join_all(lookups)).await;
    Ok(known_details(names, &view, listed))
}

fn is_pending(view: &ServiceView) -> bool {
    view.offers.iter().any(|offer| offer.listing.is_pending && offer.stale_for.is_none())
}

/// The members that `name` resolves to, nearest cluster first; none if it has one address for all.
fn members_behind<'a>(
    name: &VipName,
    view: &'a ServiceView,
) -> Result<ListedMembers<'a>, MeshNameError> {
    let is_headless = |offer: &Offer| offer.listing.addressing == ServiceAddressing::Headless;
    let agrees = |offer: &Offer| is_headless(offer) || offer.listing.is_pending || offer.total == 0;
    let lists_all = name.is_clusterset()
        && view.offers.iter().any(is_headless)
        && view.offers.iter().all(agrees);
    let mut found = Vec::new();
    if !lists_all && !name.is_member() {
        return Ok(found);
    }
    let resolves = |member: &&MemberView| member.is_published || name.is_member() && !member.is_pod;
    for offer in &view.offers {
        let first = found.len();
        found.extend(
            offer.listing.members.iter().filter(resolves).map(|one| (name_in(offer, one), one)),
        );
        // most clients take the first address
        found[first..].shuffle(&mut rand::rng());
    }
    if found.is_empty() { Err(MeshNameError::Unknown) } else { Ok(found) }
}

fn known_details(
    names: &NameTable,
    view: &ServiceView,
    listed: ListedMembers<'_>,
) -> ClustersetAnswer {
    let resolve = |(name, member): (MemberName, &MemberView)| {
        let known = names.table().by_name(&VipName::member(view.name.clone(), &name))?;
        let own_ips = match &member.endpoint {
            // the application of a host may listen on another port than the service's
            Some(endpoint) if member.is_pod => {
                names.directory.own_ips(&name.cluster, endpoint.instance)
            }
            _ => Vec::new(),
        };
        known.unavailable_reason().is_none().then_some(ResolvedMember {
            name,
            vip: known.vip,
            own_ips,
        })
    };
    ClustersetAnswer {
        named_ports: view
            .offers
            .iter()
            .flat_map(|offer| offer.listing.named_ports.clone())
            .collect(),
        members: listed.into_iter().filter_map(resolve).collect(),
    }
}

/// The member that `name` stands for.
pub(super) fn member_of(name: &ActiveName) -> Option<MemberName> {
    let view = name.view.borrow();
    let offer = view.as_ref()?.offers.first()?;
    Some(name_in(offer, offer.listing.members.first()?))
}

/// A caller that says that it is a member of `service`.
pub(crate) struct MemberClaim<'a> {
    pub(crate) service: &'a ServiceName,
    pub(crate) cluster: ClusterId,
    pub(crate) instance: WorkloadId,
    pub(crate) identity: &'a SpiffeId,
}

impl MemberClaim<'_> {
    /// Waits until the caller's cluster lists it, and returns its address.
    pub(super) async fn verify(&self, names: &NameTable) -> Option<Vip> {
        let service = names.find(VipName::clusterset(self.service.clone())).await.ok()?;
        let mut watch = service.view.clone();
        loop {
            let view: Arc<ServiceView> = watch.borrow_and_update().clone()?;
            let offer = view.offers.iter().find(|offer| offer.cluster.id == self.cluster)?;
            let is_caller = |member: &&MemberView| {
                offer.identities.contains(self.identity)
                    && member.endpoint.as_ref().is_some_and(|one| one.instance == self.instance)
            };
            let Some(member) = offer.listing.members.iter().find(is_caller) else {
                watch.changed().await.ok()?;
                continue;
            };
            if offer.listing.addressing == ServiceAddressing::SingleMember && view.offers.len() == 1
            {
                return Some(service.vip);
            }
            let name = VipName::member(self.service.clone(), &name_in(offer, member));
            return Some(names.find(name).await.ok()?.vip);
        }
    }
}
