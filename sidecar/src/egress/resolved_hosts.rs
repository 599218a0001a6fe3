//! The names that DNS has resolved to each address.

mod saved;

use super::LOOKUP_TIMEOUT;
use causeway_dns::ClusterIpLookup;
use causeway_policy::SearchList;
use causeway_runtime::InSpan;
use causeway_runtime::logs::current_span;
use futures_util::future::{BoxFuture, FutureExt, Shared};
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use saved::HostsFile;
use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long an answer counts. Applications keep addresses beyond their TTL.
const LIFETIME: Duration = Duration::from_secs(3600);
const MAX_ADDRESSES: usize = 4096;
const MAX_NAMES_PER_ADDRESS: usize = 16;
/// The least time between the sidecar's own lookups of a name, and their number in that time.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
const MAX_LOOKUPS: usize = 256;

type HostLookup = Shared<BoxFuture<'static, ()>>;

#[derive(Default)]
struct HostIndex {
    /// With the time of the answer, the latest first.
    names: FxHashMap<IpAddr, Vec<(Arc<str>, Instant)>>,
    lookups: FxHashMap<String, (HostLookup, Instant)>,
}

/// Clones share state.
#[derive(Clone, Default)]
pub(crate) struct ResolvedHosts {
    index: Arc<Mutex<HostIndex>>,
    pub(crate) search: SearchList,
    /// Where they are kept for the next process, if anywhere.
    file: Option<Arc<HostsFile>>,
}

impl ResolvedHosts {
    /// Continues with the answers that were saved in `state_dir`.
    pub(crate) fn with_system_search_list(state_dir: Option<&Path>) -> Self {
        let text = std::fs::read_to_string("/etc/resolv.conf")
            .inspect_err(|error| {
                tracing::debug!(%error, "no search domains from /etc/resolv.conf");
            })
            .unwrap_or_default();
        let hosts = Self {
            index: Arc::default(),
            search: SearchList::from_resolv_conf(&text),
            file: state_dir.map(|dir| Arc::new(HostsFile::new(dir))),
        };
        hosts.load();
        hosts
    }

    /// Records an answer. Drops the older half of the addresses if there are too many.
    pub(crate) fn insert(&self, host: &str, ips: impl Iterator<Item = IpAddr>) {
        self.insert_at(host, ips, Instant::now());
    }

    fn insert_at(&self, host: &str, ips: impl Iterator<Item = IpAddr>, at: Instant) {
        let all = &mut self.index.lock().names;
        let host = Arc::<str>::from(host);
        for ip in ips {
            let names = all.entry(ip.to_canonical()).or_default();
            let known = names.extract_if(.., |(name, _)| *name == host).next();
            if let Some(file) = &self.file {
                file.record_answer(known.is_none());
            }
            let at = known.map_or(at, |(_, before)| before.max(at));
            names.insert(names.partition_point(|(_, other)| *other > at), (host.clone(), at));
            names.truncate(MAX_NAMES_PER_ADDRESS);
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
        let index = self.index.lock();
        let names = index.names.get(&ip.to_canonical()).into_iter().flatten();
        names.filter(|(_, at)| at.elapsed() < LIFETIME).map(|(name, _)| name.clone()).collect()
    }

    /// Looks up `host`, unless that was done recently. All callers share the lookup's deadline.
    pub(super) async fn resolve(&self, host: &str, cluster_dns: Option<&ClusterIpLookup>) {
        if let Some((lookup, began)) = self.start_lookup(host, cluster_dns) {
            let deadline = began + LOOKUP_TIMEOUT;
            if tokio::time::timeout_at(deadline.into(), lookup).await.is_err() {
                tracing::debug!(host, "the lookup of an allowed host timed out");
            }
        }
    }

    fn start_lookup(
        &self,
        host: &str,
        cluster_dns: Option<&ClusterIpLookup>,
    ) -> Option<(HostLookup, Instant)> {
        let lookups = &mut self.index.lock().lookups;
        lookups.retain(|_, (_, at)| at.elapsed() < LOOKUP_INTERVAL);
        if lookups.len() < MAX_LOOKUPS && !lookups.contains_key(host) {
            // A task, because applications' queries may join it after its callers have left.
            let lookup = self.clone().look_up(host.to_owned(), cluster_dns.cloned());
            let task = tokio::spawn(lookup.in_span(current_span()));
            lookups.insert(host.to_owned(), (task.map(drop).boxed().shared(), Instant::now()));
        }
        lookups.get(host).cloned()
    }

    async fn look_up(self, host: String, cluster_dns: Option<ClusterIpLookup>) {
        // The system's resolver would hide an alias to another host.
        if let Some(dns) = cluster_dns
            && self.search.autopath_name(&host).is_some()
        {
            return dns.look_up_host(&host).await;
        }
        let found = tokio::net::lookup_host((&*host, 0)).await;
        if let Err(error) = &found {
            tracing::debug!(host, %error, "cannot resolve an allowed host");
        }
        self.insert(&host, found.into_iter().flatten().map(|addr| addr.ip()));
    }

    /// Makes the lookup of `host` return what `answer` does.
    #[cfg(test)]
    pub(crate) fn mock(&self, host: &str, answer: impl Future<Output = IpAddr> + Send + 'static) {
        let hosts = self.clone();
        let name = host.to_owned();
        let lookup = answer.map(move |ip| hosts.insert(&name, [ip].into_iter())).boxed().shared();
        self.index.lock().lookups.insert(host.to_owned(), (lookup, Instant::now()));
    }
}
