//! Addresses that services have outside the mesh, as the DNS server of their Kubernetes cluster gives them.

use causeway_model::ServiceName;
use rustc_hash::FxHashMap;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, PoisonError};

/// The most addresses that are remembered.
const MAX_ADDRESSES: usize = 16_384;

/// What an address was given for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AddressOrigin {
    pub(crate) service: ServiceName,
    /// It is that of a single pod, and not of the service.
    pub(crate) is_pod: bool,
}

#[derive(Debug, Default)]
struct AddressIndex {
    by_ip: FxHashMap<IpAddr, (AddressOrigin, u64)>,
    /// How many were learned.
    learned: u64,
}

/// What each was last given for. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct KnownAddresses(Arc<Mutex<AddressIndex>>);

impl KnownAddresses {
    /// Remembers that `service` has `ips`. Of too many the half that was learned first is forgotten.
    pub(super) fn learn(&self, service: &ServiceName, ips: &[IpAddr], are_pods: bool) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        for ip in ips {
            known.learned += 1;
            let (get, at) = (AddressOrigin { service: service.clone(), is_pod: are_pods }, known.learned);
            known.by_ip.insert(*ip, (get, at));
        }
        if known.by_ip.len() > MAX_ADDRESSES {
            let mut ages: Vec<u64> = known.by_ip.values().map(|(_, at)| *at).collect();
            let middle = ages.len() / 2;
            let oldest_kept = *ages.select_nth_unstable(middle).1;
            known.by_ip.retain(|_, (_, at)| *at >= oldest_kept);
        }
    }

    /// What `ip` was last given for.
    pub(crate) fn get(&self, ip: IpAddr) -> Option<AddressOrigin> {
        let known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        known.by_ip.get(&ip).map(|(get, _)| get.clone())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::Ipv4Addr;

    #[test]
    fn the_newest_are_remembered() {
        let known = KnownAddresses::default();
        let of = |service: &str, is_pod| AddressOrigin { service: service.parse().unwrap(), is_pod };
        let (db, web) = (of("db.shop", true), of("web.shop", false));
        let ip = |n: usize| IpAddr::from(Ipv4Addr::from(u32::try_from(n).unwrap()));
        for n in 0..=MAX_ADDRESSES {
            known.learn(&db.service, &[ip(n)], true);
        }
        assert_eq!((known.get(ip(0)), known.get(ip(MAX_ADDRESSES))), (None, Some(db)));
        known.learn(&web.service, &[ip(MAX_ADDRESSES)], false);
        assert_eq!(known.get(ip(MAX_ADDRESSES)), Some(web), "another one has it now");
    }
}
