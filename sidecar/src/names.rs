//! The service names that the application uses, with their views and virtual addresses.
//!
//! A name is in use from its first DNS query or connection, up to a limit. Unknown names are
//! cached, but resolve as soon as a cluster offers them. DNS itself is in `causeway-dns`.

mod addresses;
mod cache;
mod member_view;
mod members;
mod resolver;

pub(crate) use addresses::{AddressOrigin, KnownAddresses};
pub(crate) use member_view::MemberFilter;
pub(crate) use members::MemberClaim;
pub(crate) use resolver::MeshNameResolver;

use cache::{MissingNamePart, NameCache};
use causeway_control::{EndpointLookupError, VipQueryError};
use causeway_dns::MeshNameError;
use causeway_model::{ClusterName, PortSet, ServiceName, Vip, VipName, WorkloadId};
use causeway_wire::view::{EndpointView, ServiceView};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};
use std::any::Any;
use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// Timeout for looking up a new name.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum number of concurrent lookups.
const MAX_PENDING: usize = 256;
/// Minimum time between preconnects for one name.
const WARM_INTERVAL: Duration = Duration::from_secs(5);
/// How often the observer is notified of all names in use.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// Maximum number of names queued for preconnecting.
pub(crate) const WARM_QUEUE_LEN: usize = 64;

type DirectoryFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// Name lookups in the control plane.
pub(crate) trait ServiceDirectory: Send + Sync + 'static {
    /// Subscribes to the service of `name` until the result is dropped. A name that pins a cluster
    /// sees only that cluster's offers.
    fn subscribe(&self, name: &VipName) -> SubscribedService;

    /// Extends the subscription `to` a name once it has an address, before that is handed out.
    fn with_address(&self, _name: &VipName, _vip: Vip, to: SubscribedService) -> SubscribedService {
        to
    }

    /// Whether a clusterset name has another address than the local name. Known once a gateway has
    /// sent any service.
    fn has_clusterset_addresses(&self) -> bool {
        false
    }

    /// The addresses of this workload, if it is that instance.
    fn own_ips(&self, _cluster: &ClusterName, _instance: WorkloadId) -> Vec<IpAddr> {
        Vec::new()
    }

    /// Returns the virtual address of `name`, allocating one if needed.
    fn vip(&self, name: VipName) -> DirectoryFuture<Result<Vip, VipQueryError>>;
    /// Returns the name that owns `vip`.
    fn name_of(&self, vip: Vip) -> DirectoryFuture<Result<VipName, VipQueryError>>;
    /// Finds the local endpoint of `service` with the address `ip`.
    fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> DirectoryFuture<Result<Option<EndpointView>, EndpointLookupError>>;
}

/// A subscription to a service.
pub(crate) struct SubscribedService {
    pub(crate) view: ServiceWatch,
    /// Keeps the subscription alive.
    pub(crate) guard: Box<dyn Any + Send + Sync>,
}

/// A name in use.
pub(crate) struct ActiveName {
    pub(crate) name: VipName,
    pub(crate) vip: Vip,
    pub(crate) view: ServiceWatch,
    ports: Mutex<Option<(Arc<ServiceView>, PortSet)>>,
    created: Instant,
    warmed: Mutex<Option<Instant>>,
    /// Why its virtual address must not be handed out, if so.
    unavailable_reason: Mutex<Option<Arc<str>>>,
    /// It was requested since startup.
    requested: AtomicBool,
    _guard: Box<dyn Any + Send + Sync>,
}

impl ActiveName {
    fn new(name: VipName, vip: Vip, SubscribedService { view, guard }: SubscribedService) -> Self {
        Self {
            name,
            vip,
            view,
            ports: Mutex::default(),
            created: Instant::now(),
            warmed: Mutex::default(),
            unavailable_reason: Mutex::default(),
            requested: AtomicBool::new(false),
            _guard: guard,
        }
    }

    /// Sets or clears the reason why traffic to its virtual address would not reach the sidecar.
    pub(crate) fn set_unavailable_reason(&self, why: Option<String>) {
        *self.unavailable_reason.lock() = why.map(Into::into);
    }

    /// Why its virtual address must not be handed out: clients would reach another program, or
    /// nothing.
    pub(crate) fn unavailable_reason(&self) -> Option<Arc<str>> {
        self.unavailable_reason.lock().clone()
    }

    /// Whether it was requested since startup, rather than only restored.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested.load(Relaxed)
    }

    /// Its ports across all clusters; `None` while no cluster offers it.
    pub(crate) fn ports(&self) -> Option<PortSet> {
        let view = self.view.borrow().clone()?;
        let mut known = self.ports.lock();
        if let Some((of, ports)) = &*known
            && Arc::ptr_eq(of, &view)
        {
            return Some(ports.clone()).filter(|ports| !ports.is_empty());
        }
        let ports = offered_ports(&view);
        *known = Some((view, ports.clone()));
        Some(ports).filter(|ports| !ports.is_empty())
    }

    /// Whether the local cluster has the service and it has any endpoint. Otherwise the Kubernetes
    /// name must not resolve into the mesh: the service is only remote, or its pods have left the
    /// mesh.
    pub(crate) fn is_local(&self) -> bool {
        let view = self.view.borrow();
        let offers = view.as_deref().map_or(&[][..], |view| &view.offers);
        offers.iter().any(|offer| offer.handle.is_none())
            && offers.iter().any(|offer| offer.total > 0)
    }

    /// Returns whether a preconnect is due, and if so records it.
    fn try_begin_warming(&self, now: Instant) -> bool {
        let mut warmed = self.warmed.lock();
        let due = warmed.is_none_or(|at| now.saturating_duration_since(at) >= WARM_INTERVAL);
        if due {
            *warmed = Some(now);
        }
        due
    }
}

impl fmt::Debug for ActiveName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ActiveName")
            .field("name", &self.name)
            .field("vip", &self.vip)
            .finish_non_exhaustive()
    }
}

/// The ports of all offers. If clusters disagree about a port, the nearest wins.
fn offered_ports(view: &ServiceView) -> PortSet {
    let mut ports = std::collections::BTreeMap::new();
    for port in view.offers.iter().flat_map(|offer| offer.ports.iter()) {
        ports.entry(port.key()).or_insert(port);
    }
    let list: Vec<_> = ports.into_values().take(PortSet::MAX).collect();
    // the keys are unique
    PortSet::try_from(list).unwrap_or_default()
}

/// The names in use.
pub(crate) struct NameTable {
    directory: Arc<dyn ServiceDirectory>,
    table: RwLock<NameCache>,
    pending: Arc<Semaphore>,
    /// Queue of names to preconnect.
    warm: mpsc::Sender<Arc<ActiveName>>,
    /// Notified when a name comes into use, before its address is handed out, and when one is
    /// evicted.
    observer: OnceLock<Arc<dyn NameObserver>>,
}

/// Observes which names are in use.
pub(crate) trait NameObserver: Send + Sync + 'static {
    /// Called repeatedly while `name` is in use. Sets whether its virtual address is
    /// [usable](ActiveName::set_unavailable_reason).
    fn name_in_use(&self, name: &Arc<ActiveName>);
    /// Called when `name` is no longer in use.
    fn name_evicted(&self, name: &VipName);
}

impl NameTable {
    /// Creates an empty table. Names to preconnect are sent to `warm`.
    pub(crate) fn new(
        directory: Arc<dyn ServiceDirectory>,
        capacity: usize,
        warm: mpsc::Sender<Arc<ActiveName>>,
    ) -> Arc<Self> {
        let pending = Arc::new(Semaphore::new(MAX_PENDING));
        let table = RwLock::new(NameCache::new(capacity));
        Arc::new(Self { directory, table, pending, warm, observer: OnceLock::new() })
    }

    /// Returns the name for `vip`, which the application may have cached long ago, and marks it as
    /// in use.
    ///
    /// # Errors
    /// The address is unassigned, or the lookup failed.
    pub(crate) async fn by_vip(&self, vip: Vip) -> Result<Arc<ActiveName>, MeshNameError> {
        if let Some(name) = self.table().by_vip(vip) {
            return Ok(name);
        }
        let name = self.name_of(vip).await?;
        self.find(name).await
    }

    /// Returns the name that owns `vip`, without marking it as in use.
    async fn name_of(&self, vip: Vip) -> Result<VipName, MeshNameError> {
        self.directory.name_of(vip).await.map_err(lookup_error)
    }

    /// The name whose address answers a DNS query for `name`.
    fn answering(&self, name: &VipName) -> VipName {
        if name.is_clusterset() && !self.directory.has_clusterset_addresses() {
            return name.service.clone().into();
        }
        name.clone()
    }

    /// Looks up `name` and marks it as in use.
    ///
    /// # Errors
    /// The service does not exist, or the lookup failed.
    pub(crate) async fn find(&self, name: VipName) -> Result<Arc<ActiveName>, MeshNameError> {
        let now = Instant::now();
        let known = {
            let table = self.table();
            let known = table.by_name(&name);
            if known.is_none() && table.is_unknown(&name, now) {
                return Err(MeshNameError::Unknown);
            }
            known
        };
        if let Some(known) = known {
            // a restored name may have no view yet
            wait_for_ports(&mut known.view.clone(), &name, now + LOOKUP_TIMEOUT).await?;
            known.requested.store(true, Relaxed);
            // its ports may have changed, or a bind error may have cleared
            if let Some(observer) = self.observer.get() {
                observer.name_in_use(&known);
            }
            return Ok(known);
        }
        let deadline = now + LOOKUP_TIMEOUT;
        // wait instead of failing, since applications may resolve many names at startup
        let _permit = timeout_at(deadline, self.pending.acquire()).await.map_err(|_| {
            MeshNameError::Unavailable(format!(
                "too many concurrent name lookups (limit {MAX_PENDING})"
            ))
        })?;
        let found = self.look_up(&name, deadline).await;
        let mut table = self.table.write();
        let (found, evicted) = match found? {
            Ok(found) => table.add(found),
            Err(missing) => {
                table.add_unknown(name, missing, Instant::now());
                return Err(MeshNameError::Unknown);
            }
        };
        drop(table);
        found.requested.store(true, Relaxed);
        if let Some(observer) = self.observer.get() {
            if let Some(name) = evicted {
                observer.name_evicted(&name);
            }
            observer.name_in_use(&found);
        }
        Ok(found)
    }

    /// Finds the local endpoint of `service` with the address `ip`.
    ///
    /// # Errors
    /// No gateway responded.
    pub(crate) async fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> Result<Option<EndpointView>, EndpointLookupError> {
        self.directory.endpoint_at(service, ip).await
    }

    /// Restores names from before the restart, since applications may have cached their addresses.
    /// If there are too many, skips the oldest.
    pub(crate) fn restore(&self, remembered: Vec<(VipName, Vip)>) {
        let capacity = self.table().capacity();
        let excess = remembered.len().saturating_sub(capacity);
        for (name, vip) in remembered.into_iter().skip(excess) {
            let subscribed = self.directory.subscribe(&name);
            let subscribed = self.directory.with_address(&name, vip, subscribed);
            let name = ActiveName::new(name, vip, subscribed);
            let (name, _) = self.table.write().add(name);
            if let Some(observer) = self.observer.get() {
                observer.name_in_use(&name);
            }
        }
    }

    /// Sets the observer. Only the first call has an effect.
    pub(crate) fn set_observer(&self, observer: Arc<dyn NameObserver>) {
        let _ = self.observer.set(observer);
    }

    /// Periodically notifies the observer of all names until `stop`, since ports change and busy
    /// ports become free.
    pub(crate) async fn run_refresh(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = causeway_runtime::clock::next_tick(REFRESH_INTERVAL) => {}
                () = stop.cancelled() => return,
            }
            self.table.write().expire_unknown(Instant::now());
            let all = self.table().all().collect::<Vec<_>>();
            if let Some(observer) = self.observer.get() {
                all.iter().for_each(|name| observer.name_in_use(name));
            }
        }
    }

    /// Looks up a new name. The inner error says what is missing.
    async fn look_up(
        &self,
        name: &VipName,
        deadline: Instant,
    ) -> Result<Result<ActiveName, MissingNamePart>, MeshNameError> {
        let mut subscribed = self.directory.subscribe(name);
        let offers = wait_for_ports(&mut subscribed.view, name, deadline).await?;
        if offers.is_empty() {
            return Ok(Err(MissingNamePart::Offers(subscribed)));
        }
        let result = timeout_at(deadline, self.directory.vip(name.clone())).await;
        let slow = |_| {
            MeshNameError::Unavailable(format!(
                "no gateway allocated a virtual address for {name} in time"
            ))
        };
        match result.map_err(slow)?.map_err(lookup_error) {
            Ok(vip) => {
                let subscribed = self.directory.with_address(name, vip, subscribed);
                Ok(Ok(ActiveName::new(name.clone(), vip, subscribed)))
            }
            Err(MeshNameError::Unknown) => Ok(Err(MissingNamePart::Vip)),
            Err(error) => Err(error),
        }
    }

    /// Queues a preconnect for `name`, unless one was queued recently.
    fn warm(&self, name: &Arc<ActiveName>) {
        if name.try_begin_warming(Instant::now()) {
            // if the queue is full, the first connection dials on demand
            let _ = self.warm.try_send(Arc::clone(name));
        }
    }

    fn table(&self) -> RwLockReadGuard<'_, NameCache> {
        self.table.read()
    }
}

/// Waits until `deadline` for a gateway to send the view, and returns its ports.
async fn wait_for_ports(
    view: &mut ServiceWatch,
    name: &VipName,
    deadline: Instant,
) -> Result<PortSet, MeshNameError> {
    let _ = timeout_at(deadline, view.wait_for(Option::is_some)).await;
    let ports = view.borrow().as_deref().map(offered_ports);
    ports.ok_or_else(|| {
        MeshNameError::Unavailable(format!(
            "no gateway has sent information about {} yet",
            name.service
        ))
    })
}

fn lookup_error(error: VipQueryError) -> MeshNameError {
    match error {
        VipQueryError::Unknown { .. } => MeshNameError::Unknown,
        other => MeshNameError::Unavailable(other.to_string()),
    }
}

/// The latest view of a service; `None` until a gateway has sent one.
pub(crate) type ServiceWatch = watch::Receiver<Option<Arc<ServiceView>>>;

#[cfg(test)]
mod tests;
