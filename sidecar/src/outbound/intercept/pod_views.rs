//! Service views restricted to one endpoint, for connections to a pod's own address.

use crate::names::{ActiveName, NameTable, ServiceWatch};
use causeway_control::EndpointLookupError;
use causeway_model::{Health, ServiceName};
use causeway_wire::view::{EndpointView, ServiceView};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::net::IpAddr;
use std::sync::Arc;
use tokio::sync::watch;

type PodKey = (ServiceName, IpAddr);
type PodViewSender = Arc<watch::Sender<Option<Arc<ServiceView>>>>;

/// Views of the pods that have open connections. Clones share state.
#[derive(Clone, Default)]
pub(super) struct PodViews(Arc<Mutex<FxHashMap<PodKey, PodViewSender>>>);

impl PodViews {
    /// The view of `name` restricted to the endpoint at `ip`. `None` if no local workload has that
    /// address.
    pub(super) async fn view(
        &self,
        name: &Arc<ActiveName>,
        ip: IpAddr,
        names: &Arc<NameTable>,
    ) -> Result<Option<ServiceWatch>, EndpointLookupError> {
        let key = (name.name.service.clone(), ip);
        if let Some(known) =
            self.0.lock().get(&key).filter(|known| endpoint(&known.borrow()).is_some())
        {
            return Ok(Some(known.subscribe()));
        }
        let Some(found) = names.endpoint_at(key.0.clone(), ip).await? else { return Ok(None) };
        let mut all = name.view.clone();
        let whole = all.borrow_and_update().clone().ok_or(EndpointLookupError)?;
        let now = restrict_to_endpoint(&whole, Some(found));
        let mut views = self.0.lock();
        if let Some(known) = views.get(&key) {
            known.send_replace(Some(now));
            return Ok(Some(known.subscribe()));
        }
        let (sender, view) = watch::channel(Some(now));
        let sender = Arc::new(sender);
        views.insert(key.clone(), Arc::clone(&sender));
        drop(views);
        let this = self.clone();
        let name = Arc::clone(name);
        let names = Arc::clone(names);
        tokio::spawn(async move { this.follow(key, sender, name, all, names).await });
        Ok(Some(view))
    }

    /// Keeps `sender` updated while it has receivers. The workload may restart as a new instance.
    async fn follow(
        &self,
        key: PodKey,
        sender: PodViewSender,
        name: Arc<ActiveName>,
        mut all: ServiceWatch,
        names: Arc<NameTable>,
    ) {
        loop {
            tokio::select! {
                changed = all.changed() => if changed.is_err() { break },
                () = sender.closed() => {
                    let mut views = self.0.lock();
                    if sender.receiver_count() == 0 {
                        views.remove(&key);
                        return;
                    }
                    continue;
                }
            }
            let Some(view) = all.borrow_and_update().clone() else { continue };
            let before = endpoint(&sender.borrow()).map(|endpoint| endpoint.instance);
            let mut endpoints = view
                .offers
                .iter()
                .filter(|offer| offer.handle.is_none())
                .flat_map(|offer| &offer.endpoints);
            let same = endpoints.find(|endpoint| Some(endpoint.instance) == before).cloned();
            let now = match same {
                Some(same) => Some(same),
                None => match names.endpoint_at(key.0.clone(), key.1).await {
                    Ok(found) => found,
                    Err(_) => continue,
                },
            };
            sender.send_replace(Some(restrict_to_endpoint(&view, now)));
        }
        self.0.lock().remove(&key);
        drop(name);
    }
}

/// The only endpoint of a restricted view.
fn endpoint(view: &Option<Arc<ServiceView>>) -> Option<EndpointView> {
    view.iter().flat_map(|view| &view.offers).flat_map(|offer| &offer.endpoints).next().cloned()
}

/// Restricts `view` to `endpoint` in the local cluster. The endpoint counts as healthy, because a
/// client that dials a pod address ignores readiness.
fn restrict_to_endpoint(view: &ServiceView, endpoint: Option<EndpointView>) -> Arc<ServiceView> {
    let mut view = view.clone();
    let endpoint = endpoint.map(|endpoint| EndpointView { health: Health::Healthy, ..endpoint });
    view.offers.retain(|offer| offer.handle.is_none());
    for offer in &mut view.offers {
        offer.endpoints = endpoint.iter().cloned().collect();
        offer.healthy = u32::from(endpoint.is_some());
        offer.total = u32::from(endpoint.is_some());
        offer.listing.silent_sidecars.clear();
    }
    Arc::new(view)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::names::{ServiceDirectory, SubscribedService};
    use causeway_control::VipQueryError;
    use causeway_model::{ClusterFacts, ClusterId, Epoch, Locality, Vip, VipName, WorkloadId};
    use causeway_wire::Cid;
    use causeway_wire::view::Offer;
    use std::pin::Pin;
    use std::time::Duration;
    use tokio::sync::mpsc;

    const SOON: Duration = Duration::from_secs(20);
    const DB_0: [u8; 4] = [10, 1, 0, 7];

    type Answer<T> = Pin<Box<dyn Future<Output = T> + Send>>;

    /// A cluster with one service. `at` is the instance at address `DB_0`.
    struct Cluster {
        endpoints: watch::Sender<Option<Arc<ServiceView>>>,
        at: Mutex<Option<u64>>,
    }

    impl Cluster {
        /// Sets the instance at `DB_0` and publishes `others` as the service's endpoints.
        fn sender(&self, at: Option<u64>, others: &[u64]) {
            *self.at.lock() = at;
            let locality = Locality { region: "east".into(), zone: "1".into() };
            let cluster = ClusterFacts {
                name: "iad".parse().unwrap(),
                id: ClusterId::new(1).unwrap(),
                trust_domain: "iad.mesh".parse().unwrap(),
                locality,
            };
            let own = Offer {
                cluster,
                handle: None,
                ports: vec!["5432".parse().unwrap()].try_into().unwrap(),
                identities: Vec::new(),
                healthy: 1,
                total: 9,
                stale_for: None,
                endpoints: others.iter().copied().map(of_instance).collect(),
                evacuated: Default::default(),
                policy_digest: None,
                has_silent: false,
                scope: Default::default(),
                listing: Default::default(),
            };
            let handle = Some(causeway_model::ServiceHandle(7));
            let far = Offer { handle, ..own.clone() };
            let name = "db.shop".parse().unwrap();
            self.endpoints
                .send_replace(Some(Arc::new(ServiceView { name, offers: vec![far, own] })));
        }
    }

    fn of_instance(instance: u64) -> EndpointView {
        EndpointView {
            instance: WorkloadId(instance),
            cid: Cid::endpoint(ClusterId::new(1).unwrap(), Epoch(1), instance, 0),
            locality: Locality { region: "east".into(), zone: "1".into() },
            weight: 1,
            health: Health::Unhealthy,
        }
    }

    impl ServiceDirectory for Cluster {
        fn subscribe(&self, _: &VipName) -> SubscribedService {
            SubscribedService { view: self.endpoints.subscribe(), guard: Box::new(()) }
        }

        fn vip(&self, _: VipName) -> Answer<Result<Vip, VipQueryError>> {
            Box::pin(async { Ok(Vip::new(1).unwrap()) })
        }

        fn name_of(&self, _: Vip) -> Answer<Result<VipName, VipQueryError>> {
            Box::pin(async { Err(VipQueryError::NoGateway) })
        }

        fn endpoint_at(
            &self,
            _: ServiceName,
            ip: IpAddr,
        ) -> Answer<Result<Option<EndpointView>, EndpointLookupError>> {
            let there = if ip == IpAddr::from(DB_0) { *self.at.lock() } else { None };
            Box::pin(async move { Ok(there.map(of_instance)) })
        }
    }

    /// The instances in `view`, with 0 for any that is not healthy.
    fn leads_to(view: &ServiceWatch) -> Vec<u64> {
        let view = view.borrow().clone().unwrap();
        let endpoints = view.offers.iter().flat_map(|offer| &offer.endpoints);
        endpoints
            .map(|one| if one.health == Health::Healthy { one.instance.0 } else { 0 })
            .collect()
    }

    #[tokio::test]
    async fn a_pod_address_follows_the_pod_across_restarts() {
        let cluster = Arc::new(Cluster { endpoints: watch::channel(None).0, at: Mutex::default() });
        cluster.sender(Some(3), &[1, 2]);
        let names = NameTable::new(Arc::clone(&cluster) as _, 8, mpsc::channel(1).0);
        let name = names.find("db.shop".parse().unwrap()).await.unwrap();
        let pods = PodViews::default();
        assert!(
            pods.view(&name, [10, 1, 0, 8].into(), &names).await.unwrap().is_none(),
            "it is in no mesh"
        );
        let mut view = pods.view(&name, DB_0.into(), &names).await.unwrap().unwrap();
        assert_eq!(leads_to(&view), [3], "though others are told of");
        for (at, leads) in [(Some(4), vec![4]), (None, vec![]), (Some(5), vec![5])] {
            cluster.sender(at, &[1, 2]);
            let changed = view.wait_for(|view| {
                let first = view
                    .iter()
                    .flat_map(|view| &view.offers)
                    .flat_map(|offer| &offer.endpoints)
                    .next();
                first.map(|endpoint| endpoint.instance.0) == at
            });
            drop(tokio::time::timeout(SOON, changed).await.unwrap().unwrap());
            assert_eq!(leads_to(&view), leads);
        }
        let same = pods.view(&name, DB_0.into(), &names).await.unwrap().unwrap();
        assert!(same.same_channel(&view));
        drop((view, same));
        let forgotten = async {
            while !pods.0.lock().is_empty() {
                tokio::task::yield_now().await;
            }
        };
        tokio::time::timeout(SOON, forgotten).await.expect("nobody looks any more");
    }
}
