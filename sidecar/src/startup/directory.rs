//! Implements the service directory with the control plane client: subscriptions and virtual
//! addresses.

use super::control::ControlDiscovery;
use crate::names::{MemberFilter, ServiceDirectory, ServiceWatch, SubscribedService};
use causeway_control::{ControlClient, EndpointLookupError, VipQueryError};
use causeway_model::{ClusterName, Defaults, ServiceName, Vip, VipName, WorkloadId};
use causeway_wire::view::{EndpointView, Offer, OfferScope, ServiceView};
use std::collections::BTreeMap;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use tokio::sync::watch;

type ControlFuture<T, E> = Pin<Box<dyn Future<Output = Result<T, E>> + Send>>;

impl ServiceDirectory for ControlDiscovery {
    fn subscribe(&self, name: &VipName) -> SubscribedService {
        let subscription = self.control().subscribe(&name.service);
        let view = match name.cluster.clone() {
            Some(_) if name.is_clusterset() => {
                restricted(subscription.all_offers(), |offer| offer.scope != OfferScope::LocalName)
            }
            Some(_) if name.is_member() => {
                let mut filter = MemberFilter::new(name.clone());
                mapped(subscription.all_offers(), move |view| filter.apply(view))
            }
            Some(cluster) => pinned(subscription.all_offers(), cluster),
            None => subscription.receiver(),
        };
        SubscribedService { view, guard: Box::new(subscription) }
    }

    fn with_address(&self, name: &VipName, vip: Vip, to: SubscribedService) -> SubscribedService {
        if !name.is_member() {
            return to;
        }
        let Some(filter) = &self.closed_sockets else { return to };
        let closed = filter.follow_member(vip, to.view.clone());
        SubscribedService { view: to.view, guard: Box::new((to.guard, closed)) }
    }

    fn has_clusterset_addresses(&self) -> bool {
        *self.control().defaults().borrow() >= Defaults::V0_3
    }

    fn own_ips(&self, cluster: &ClusterName, instance: WorkloadId) -> Vec<IpAddr> {
        let is_own =
            instance == self.control().workload() && *cluster == self.control().cluster().name;
        if is_own { self.own_ips.clone() } else { Vec::new() }
    }

    fn vip(&self, name: VipName) -> ControlFuture<Vip, VipQueryError> {
        let control: ControlClient = self.control().clone();
        Box::pin(async move { control.vip(name).await })
    }

    fn name_of(&self, vip: Vip) -> ControlFuture<VipName, VipQueryError> {
        let control: ControlClient = self.control().clone();
        Box::pin(async move { control.vip_name(vip).await })
    }

    fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> ControlFuture<Option<EndpointView>, EndpointLookupError> {
        let control: ControlClient = self.control().clone();
        Box::pin(async move { control.endpoint_at(service, ip).await })
    }
}

fn pinned(all: ServiceWatch, cluster: ClusterName) -> ServiceWatch {
    restricted(all, move |offer| offer.cluster.name == cluster)
}

/// Restricts `all` to some offers. They keep their listings while a gateway lacks them.
fn restricted(all: ServiceWatch, keeps: impl Fn(&Offer) -> bool + Send + 'static) -> ServiceWatch {
    let mut listings = BTreeMap::new();
    mapped(all, move |view| {
        let mut view = view.clone();
        view.offers.retain(&keeps);
        for offer in &mut view.offers {
            if let Some(known) = listings.remove(&offer.cluster.id) {
                offer.listing.complete_from(&known);
            }
        }
        listings =
            view.offers.iter().map(|offer| (offer.cluster.id, offer.listing.clone())).collect();
        Some(view)
    })
}

/// Follows `all` while the result has receivers. Must be called inside a runtime.
fn mapped(
    mut all: ServiceWatch,
    mut map: impl FnMut(&ServiceView) -> Option<ServiceView> + Send + 'static,
) -> ServiceWatch {
    let (sender, view) =
        watch::channel(all.borrow_and_update().as_deref().and_then(&mut map).map(Arc::new));
    tokio::spawn(async move {
        loop {
            tokio::select! {
                changed = all.changed() => if changed.is_err() { return },
                () = sender.closed() => return,
            }
            let now = all.borrow_and_update().as_deref().and_then(&mut map).map(Arc::new);
            sender.send_replace(now);
        }
    });
    view
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{ClusterFacts, ClusterId, Locality, PortSet};
    use causeway_wire::view::Offer;
    use std::time::Duration;

    fn offered_by(clusters: &[&str]) -> Option<Arc<ServiceView>> {
        let offer = |(id, name): (u32, &&str)| Offer {
            cluster: ClusterFacts {
                name: name.parse().unwrap(),
                id: ClusterId::new(id).unwrap(),
                trust_domain: format!("{name}.mesh").parse().unwrap(),
                locality: Locality { region: "east".into(), zone: "1".into() },
            },
            handle: None,
            ports: PortSet::default(),
            identities: Vec::new(),
            healthy: 1,
            total: 1,
            stale_for: None,
            endpoints: Vec::new(),
            evacuated: Default::default(),
            policy_digest: None,
            has_silent: false,
            scope: Default::default(),
            listing: Default::default(),
        };
        let offers = (1..).zip(clusters).map(offer).collect();
        Some(Arc::new(ServiceView { name: "pay.shop".parse().unwrap(), offers }))
    }

    fn clusters(view: &ServiceWatch) -> Option<Vec<String>> {
        let view = view.borrow();
        view.as_deref()
            .map(|view| view.offers.iter().map(|offer| offer.cluster.name.to_string()).collect())
    }

    #[tokio::test]
    async fn a_pinned_name_has_the_offers_of_its_cluster_alone() {
        let (all, receiver) = watch::channel(None);
        let mut view = pinned(receiver, "phx".parse().unwrap());
        assert_eq!(clusters(&view), None, "nothing is known yet, which is not nobody");
        for (offers, wanted) in [
            (vec!["iad", "phx"], vec!["phx".to_owned()]),
            (vec!["iad"], vec![]),
            (vec!["phx"], vec!["phx".to_owned()]),
        ] {
            all.send_replace(offered_by(&offers));
            let changed = tokio::time::timeout(Duration::from_secs(20), view.changed());
            changed.await.unwrap().unwrap();
            assert_eq!(clusters(&view), Some(wanted), "{offers:?}");
        }
        drop(view);
        let left = tokio::time::timeout(Duration::from_secs(20), all.closed());
        left.await.expect("what nobody looks at is not watched");
    }
}
