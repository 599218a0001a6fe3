//! The services that the application asks for by name: what is known of each, and its virtual address.
//!
//! Owns which names are in use (from the first question or connection on), that an unknown one is not asked for again and again but
//! known as soon as somebody offers it, and how many there may be. Answers are `causeway-dns`'s, connections the outbound side's.

mod addresses;
mod cache;
mod resolver;

pub(crate) use addresses::{AddressOrigin, KnownAddresses};
pub(crate) use resolver::MeshNameResolver;

use crate::membership::ServiceWatch;
use cache::{MissingNamePart, NameCache};
use causeway_control::{EndpointLookupError, VipQueryError};
use causeway_model::{PortSet, ServiceName, Vip, VipName};
use causeway_wire::view::{EndpointView, ServiceView};
use std::any::Any;
use std::fmt;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock, PoisonError, RwLock, RwLockReadGuard};
use std::time::Duration;
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{Instant, timeout_at};
use tokio_util::sync::CancellationToken;

/// How long a name may take that nothing is known of.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
/// How many names may be looked up at once.
const MAX_PENDING: usize = 256;
/// A name in use makes its connections ready at most once in so long.
const WARM_INTERVAL: Duration = Duration::from_secs(5);
/// How often the follower is told of the names in use.
const REFRESH_INTERVAL: Duration = Duration::from_secs(1);
/// How many names may wait for their connections to be made ready.
pub(crate) const WARM_QUEUE_LEN: usize = 64;

type DirectoryFuture<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// What the control plane knows of names.
pub(crate) trait ServiceDirectory: Send + Sync + 'static {
    /// Uses the service of `name` until what is returned is dropped. Offers of clusters that are not meant are left out.
    fn subscribe(&self, name: &VipName) -> SubscribedService;
    /// The virtual address of `name`, which gets one if it has none.
    fn vip(&self, name: VipName) -> DirectoryFuture<Result<Vip, VipQueryError>>;
    /// What a virtual address is of.
    fn name_of(&self, vip: Vip) -> DirectoryFuture<Result<VipName, VipQueryError>>;
    /// The workload of this cluster that serves `service` and has the address `ip`, if there is one.
    fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> DirectoryFuture<Result<Option<EndpointView>, EndpointLookupError>>;
}

/// A service in use.
pub(crate) struct SubscribedService {
    pub(crate) view: ServiceWatch,
    /// Keeps it in use.
    pub(crate) guard: Box<dyn Any + Send + Sync>,
}

/// A name in use.
pub(crate) struct ActiveName {
    pub(crate) name: VipName,
    pub(crate) vip: Vip,
    pub(crate) view: ServiceWatch,
    ports: Mutex<Option<(Arc<ServiceView>, PortSet)>>,
    warmed: Mutex<Option<Instant>>,
    /// Why its virtual address must not be given to anybody now.
    unavailable_reason: Mutex<Option<Arc<str>>>,
    /// Somebody asked for it since the start.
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
            warmed: Mutex::default(),
            unavailable_reason: Mutex::default(),
            requested: AtomicBool::new(false),
            _guard: guard,
        }
    }

    /// Says why what is sent to its virtual address would not come here, or that it does.
    pub(crate) fn set_unavailable_reason(&self, why: Option<String>) {
        *self.unavailable_reason.lock().unwrap_or_else(PoisonError::into_inner) = why.map(Into::into);
    }

    /// Why its virtual address must not be given to anybody now: whoever connects there would reach another program, or nobody.
    pub(crate) fn unavailable_reason(&self) -> Option<Arc<str>> {
        self.unavailable_reason.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Whether somebody asked for it since the start, and it was not only remembered.
    pub(crate) fn is_requested(&self) -> bool {
        self.requested.load(Relaxed)
    }

    /// Its ports, in all clusters that offer it; `None` while nobody offers it.
    pub(crate) fn ports(&self) -> Option<PortSet> {
        let view = self.view.borrow().clone()?;
        let mut known = self.ports.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((of, ports)) = &*known
            && Arc::ptr_eq(of, &view)
        {
            return Some(ports.clone()).filter(|ports| !ports.is_empty());
        }
        let ports = offered_ports(&view);
        *known = Some((view, ports.clone()));
        Some(ports).filter(|ports| !ports.is_empty())
    }

    /// Whether this cluster has the service, and somebody serves it. One that only other clusters have is not what a Kubernetes cluster
    /// calls so, and neither is one whose pods have all left the mesh.
    pub(crate) fn is_local(&self) -> bool {
        let view = self.view.borrow();
        let offers = view.as_deref().map_or(&[][..], |view| &view.offers);
        offers.iter().any(|offer| offer.handle.is_none()) && offers.iter().any(|offer| offer.total > 0)
    }

    /// Whether its connections should be made ready: not while that was done a moment ago.
    fn try_begin_warming(&self, now: Instant) -> bool {
        let mut warmed = self.warmed.lock().unwrap_or_else(PoisonError::into_inner);
        let due = warmed.is_none_or(|at| now.saturating_duration_since(at) >= WARM_INTERVAL);
        if due {
            *warmed = Some(now);
        }
        due
    }
}

impl fmt::Debug for ActiveName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Name").field("name", &self.name).field("vip", &self.vip).finish_non_exhaustive()
    }
}

/// The ports of all offers. Where two clusters differ about a port, the nearest one counts.
fn offered_ports(view: &ServiceView) -> PortSet {
    let mut ports = std::collections::BTreeMap::new();
    for port in view.offers.iter().flat_map(|offer| offer.ports.iter()) {
        ports.entry(port.key()).or_insert(port);
    }
    let list: Vec<_> = ports.into_values().take(PortSet::MAX).collect();
    // each key is there once
    PortSet::try_from(list).unwrap_or_default()
}

/// Why a virtual address leads nowhere.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum NameTableError {
    /// There is no such service, or nothing has that address.
    #[error("nothing in the mesh has that name or address")]
    Unknown,
    /// Nobody could say.
    #[error("{0}")]
    Unavailable(String),
}

/// The names in use.
pub(crate) struct NameTable {
    directory: Arc<dyn ServiceDirectory>,
    table: RwLock<NameCache>,
    pending: Arc<Semaphore>,
    /// Names whose connections are to be made ready.
    warm: mpsc::Sender<Arc<ActiveName>>,
    /// Is told of each name that comes into use, before anybody learns its address, and of each that is given up.
    observer: OnceLock<Arc<dyn NameObserver>>,
}

/// Who follows which names are in use.
pub(crate) trait NameObserver: Send + Sync + 'static {
    /// `name` is in use. Called again and again; tells the name whether its virtual address [leads here](Name::set_hindrance).
    fn name_in_use(&self, name: &Arc<ActiveName>);
    /// It is not in use any more.
    fn name_evicted(&self, name: &VipName);
}

impl NameTable {
    /// No names yet. Those whose connections are to be made ready are sent to `warm`.
    pub(crate) fn new(
        directory: Arc<dyn ServiceDirectory>,
        capacity: usize,
        warm: mpsc::Sender<Arc<ActiveName>>,
    ) -> Arc<Self> {
        let pending = Arc::new(Semaphore::new(MAX_PENDING));
        let table = RwLock::new(NameCache::new(capacity));
        Arc::new(Self { directory, table, pending, warm, observer: OnceLock::new() })
    }

    /// The name in use with that virtual address, which an application may have learned long ago.
    ///
    /// # Errors
    /// It is nobody's, or nobody can say now whose it is.
    pub(crate) async fn by_vip(&self, vip: Vip) -> Result<Arc<ActiveName>, NameTableError> {
        if let Some(name) = self.table().by_vip(vip) {
            return Ok(name);
        }
        let name = self.name_of(vip).await?;
        self.find(name).await
    }

    /// The name that a virtual address was given to, which that does not bring into use.
    async fn name_of(&self, vip: Vip) -> Result<VipName, NameTableError> {
        self.directory.name_of(vip).await.map_err(lookup_error)
    }

    /// The name in use, which it is from now on.
    ///
    /// # Errors
    /// There is no such service, or nobody can say now whether there is.
    pub(crate) async fn find(&self, name: VipName) -> Result<Arc<ActiveName>, NameTableError> {
        let now = Instant::now();
        let known = {
            let table = self.table();
            let known = table.by_name(&name);
            if known.is_none() && table.is_unknown(&name, now) {
                return Err(NameTableError::Unknown);
            }
            known
        };
        if let Some(known) = known {
            // of one that was remembered nothing may be known yet
            wait_for_ports(&mut known.view.clone(), &name, now + LOOKUP_TIMEOUT).await?;
            known.requested.store(true, Relaxed);
            // it may have other ports by now, or what hindered it is gone
            if let Some(observer) = self.observer.get() {
                observer.name_in_use(&known);
            }
            return Ok(known);
        }
        let deadline = now + LOOKUP_TIMEOUT;
        // an application that asks for all of its names at its start waits a moment, and is not told that there are none
        let _permit = timeout_at(deadline, self.pending.acquire()).await.map_err(|_| {
            NameTableError::Unavailable(format!("{MAX_PENDING} other names are being looked up"))
        })?;
        let found = self.look_up(&name, deadline).await;
        let mut table = self.table.write().unwrap_or_else(PoisonError::into_inner);
        let (found, evicted) = match found? {
            Ok(found) => table.add(found),
            Err(missing) => {
                table.add_unknown(name, missing, Instant::now());
                return Err(NameTableError::Unknown);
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

    /// The workload of this cluster that serves `service` and has the address `ip`, if there is one.
    ///
    /// # Errors
    /// Nobody can say now.
    pub(crate) async fn endpoint_at(
        &self,
        service: ServiceName,
        ip: IpAddr,
    ) -> Result<Option<EndpointView>, EndpointLookupError> {
        self.directory.endpoint_at(service, ip).await
    }

    /// Uses names that were asked for before this start: applications may still know their virtual addresses. Of too many those that
    /// were learned first are left out.
    pub(crate) fn restore(&self, remembered: Vec<(VipName, Vip)>) {
        let capacity = self.table().capacity();
        let fewer = remembered.len().saturating_sub(capacity);
        for (name, vip) in remembered.into_iter().skip(fewer) {
            let subscribed = self.directory.subscribe(&name);
            let name = ActiveName::new(name, vip, subscribed);
            let (name, _) = self.table.write().unwrap_or_else(PoisonError::into_inner).add(name);
            if let Some(observer) = self.observer.get() {
                observer.name_in_use(&name);
            }
        }
    }

    /// Tells `follow` of the names in use from now on. Only the first one is told.
    pub(crate) fn set_observer(&self, observer: Arc<dyn NameObserver>) {
        let _ = self.observer.set(observer);
    }

    /// Tells the follower of the names in use again and again, until `stop`: their ports change, and what could not be had may be free.
    pub(crate) async fn run_refresh(self: Arc<Self>, stop: CancellationToken) {
        loop {
            tokio::select! {
                () = tokio::time::sleep(REFRESH_INTERVAL) => {}
                () = stop.cancelled() => return,
            }
            self.table.write().unwrap_or_else(PoisonError::into_inner).expire_unknown(Instant::now());
            let all = self.table().all().collect::<Vec<_>>();
            if let Some(observer) = self.observer.get() {
                all.iter().for_each(|name| observer.name_in_use(name));
            }
        }
    }

    /// The name, or what it lacks.
    async fn look_up(
        &self,
        name: &VipName,
        deadline: Instant,
    ) -> Result<Result<ActiveName, MissingNamePart>, NameTableError> {
        let mut subscribed = self.directory.subscribe(name);
        let offers = wait_for_ports(&mut subscribed.view, name, deadline).await?;
        if offers.is_empty() {
            return Ok(Err(MissingNamePart::Offers(subscribed)));
        }
        let result = timeout_at(deadline, self.directory.vip(name.clone())).await;
        let slow =
            |_| NameTableError::Unavailable(format!("no gateway gave {name} a virtual address in time"));
        match result.map_err(slow)?.map_err(lookup_error) {
            Ok(vip) => Ok(Ok(ActiveName::new(name.clone(), vip, subscribed))),
            Err(NameTableError::Unknown) => Ok(Err(MissingNamePart::Vip)),
            Err(error) => Err(error),
        }
    }

    /// Has the connections of `name` made ready, unless that was done a moment ago.
    fn warm(&self, name: &Arc<ActiveName>) {
        if name.try_begin_warming(Instant::now()) {
            // when many wait, the first connection makes its own
            let _ = self.warm.try_send(Arc::clone(name));
        }
    }

    fn table(&self) -> RwLockReadGuard<'_, NameCache> {
        self.table.read().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The ports of all offers, once a gateway has said what they are. What is there at the deadline counts, and what comes later is asked
/// for again.
async fn wait_for_ports(
    view: &mut ServiceWatch,
    name: &VipName,
    deadline: Instant,
) -> Result<PortSet, NameTableError> {
    let _ = timeout_at(deadline, view.wait_for(Option::is_some)).await;
    let ports = view.borrow().as_deref().map(offered_ports);
    ports.ok_or_else(|| {
        NameTableError::Unavailable(format!("no gateway has said anything of {} yet", name.service))
    })
}

fn lookup_error(error: VipQueryError) -> NameTableError {
    match error {
        VipQueryError::Unknown { .. } => NameTableError::Unknown,
        other => NameTableError::Unavailable(other.to_string()),
    }
}

#[cfg(test)]
mod tests;
