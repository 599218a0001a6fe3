//! Kubernetes addresses of services, learned from the cluster DNS server's answers.

use causeway_model::ServiceName;
use parking_lot::Mutex;
use rustc_hash::FxHashMap;
use std::net::IpAddr;
use std::sync::Arc;

/// Maximum number of cached addresses.
const MAX_ADDRESSES: usize = 16_384;

/// The service for which DNS returned an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AddressOrigin {
    pub(crate) service: ServiceName,
    /// The address belongs to one pod rather than the Service.
    pub(crate) is_pod: bool,
}

#[derive(Debug, Default)]
struct AddressIndex {
    by_ip: FxHashMap<IpAddr, (AddressOrigin, u64)>,
    /// Insertion counter, used as the age of entries.
    learned: u64,
}

/// The latest origin of each address. Clones share state.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownAddresses(Arc<Mutex<AddressIndex>>);

impl KnownAddresses {
    /// Records that `service` has `ips`. Drops the older half when the cache is full.
    pub(super) fn learn(&self, service: &ServiceName, ips: &[IpAddr], are_pods: bool) {
        let mut known = self.0.lock();
        for ip in ips {
            known.learned += 1;
            let origin = AddressOrigin { service: service.clone(), is_pod: are_pods };
            let at = known.learned;
            known.by_ip.insert(*ip, (origin, at));
        }
        if known.by_ip.len() > MAX_ADDRESSES {
            let mut ages: Vec<u64> = known.by_ip.values().map(|(_, at)| *at).collect();
            let middle = ages.len() / 2;
            let oldest_kept = *ages.select_nth_unstable(middle).1;
            known.by_ip.retain(|_, (_, at)| *at >= oldest_kept);
        }
    }

    /// The latest origin of `ip`.
    pub(crate) fn get(&self, ip: IpAddr) -> Option<AddressOrigin> {
        let known = self.0.lock();
        known.by_ip.get(&ip).map(|(origin, _)| origin.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn the_newest_addresses_are_kept() {
        let known = KnownAddresses::default();
        let of =
            |service: &str, is_pod| AddressOrigin { service: service.parse().unwrap(), is_pod };
        let db = of("db.shop", true);
        let web = of("web.shop", false);
        let ip = |n: usize| IpAddr::from(Ipv4Addr::from(u32::try_from(n).unwrap()));
        for n in 0..=MAX_ADDRESSES {
            known.learn(&db.service, &[ip(n)], true);
        }
        assert_eq!((known.get(ip(0)), known.get(ip(MAX_ADDRESSES))), (None, Some(db)));
        known.learn(&web.service, &[ip(MAX_ADDRESSES)], false);
        assert_eq!(known.get(ip(MAX_ADDRESSES)), Some(web), "another one has it now");
    }
}
