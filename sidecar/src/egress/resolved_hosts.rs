//! The names that DNS has resolved to each address.

use futures_util::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long an answer counts. Applications keep addresses beyond their TTL.
const LIFETIME: Duration = Duration::from_secs(3600);
const MAX_ADDRESSES: usize = 4096;
const MAX_NAMES_PER_ADDRESS: usize = 16;
/// The least time between the sidecar's own lookups of a name, and their number in that time.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
const MAX_LOOKUPS: usize = 256;

#[derive(Default)]
struct HostIndex {
    /// With the time of the answer, the latest first.
    names: FxHashMap<IpAddr, Vec<(Arc<str>, Instant)>>,
    lookups: FxHashMap<String, (Shared<BoxFuture<'static, ()>>, Instant)>,
}

/// Clones share state.
#[derive(Clone, Default)]
pub(crate) struct ResolvedHosts(Arc<Mutex<HostIndex>>);

impl ResolvedHosts {
    /// Records an answer. Drops the older half of the addresses if there are too many.
    pub(crate) fn insert(&self, host: &str, ips: impl Iterator<Item = IpAddr>) {
        let (all, host) = (&mut self.0.lock().names, Arc::<str>::from(host));
        for ip in ips {
            let names = all.entry(ip.to_canonical()).or_default();
            names.retain(|(name, _)| *name != host);
            names.truncate(MAX_NAMES_PER_ADDRESS - 1);
            names.insert(0, (host.clone(), Instant::now()));
        }
        if all.len() > MAX_ADDRESSES {
            let latest = |names: &Vec<(_, Instant)>| names.first().map(|(_, at)| *at);
            let mut times: Vec<_> = all.values().map(latest).collect();
            let median = *times.select_nth_unstable(all.len() / 2).1;
            all.retain(|_, names| latest(names) > median);
        }
    }

    /// The names of `ip`, the latest first.
    pub(crate) fn names(&self, ip: IpAddr) -> Vec<Arc<str>> {
        let index = self.0.lock();
        let names = index.names.get(&ip.to_canonical()).into_iter().flatten();
        names.filter(|(_, at)| at.elapsed() < LIFETIME).map(|(name, _)| name.clone()).collect()
    }

    /// Asks the system's resolver for `host`, unless that was done recently.
    pub(super) async fn resolve(&self, host: String) {
        if let Some(lookup) = self.start_lookup(&host) {
            lookup.await;
        }
    }

    fn start_lookup(&self, host: &str) -> Option<Shared<BoxFuture<'static, ()>>> {
        let lookups = &mut self.0.lock().lookups;
        lookups.retain(|_, (_, at)| at.elapsed() < LOOKUP_INTERVAL);
        if lookups.len() < MAX_LOOKUPS && !lookups.contains_key(host) {
            let (hosts, name) = (self.clone(), host.to_owned());
            let lookup = async move {
                let found = tokio::net::lookup_host((&*name, 0)).await;
                hosts.insert(&name, found.into_iter().flatten().map(|addr| addr.ip()));
            };
            lookups.insert(host.to_owned(), (lookup.boxed().shared(), Instant::now()));
        }
        lookups.get(host).map(|(lookup, _)| lookup.clone())
    }
}
