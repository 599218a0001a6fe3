//! The trust domains that the served services are exported to.

use causeway_model::{ServiceName, TrustDomain};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// Maximum number of services tracked, far more than a workload serves.
const MAX_SERVICES: usize = 1024;

/// The trust domains that each service is exported to. A missing service is not exported.
pub type ExportedDomains = Arc<BTreeMap<ServiceName, BTreeSet<TrustDomain>>>;

/// Merges an update and returns whether anything changed. A gateway lists every served service that
/// it knows, even unexported ones, so unlisted services keep their previous value.
pub(super) fn merge_exports(
    known: &mut ExportedDomains,
    received: Vec<(ServiceName, Vec<TrustDomain>)>,
) -> bool {
    let mut all: BTreeMap<ServiceName, BTreeSet<TrustDomain>> = BTreeMap::new();
    for (service, domains) in received {
        all.entry(service).or_default().extend(domains);
    }
    all.retain(|service, domains| known.get(service) != Some(domains));
    if all.is_empty() {
        return false;
    }
    let known = Arc::make_mut(known);
    for (service, domains) in all {
        if known.contains_key(&service) || known.len() < MAX_SERVICES {
            known.insert(service, domains);
        }
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_services_keep_their_exports_and_empty_lists_clear_them() {
        let name = |text: &str| text.parse::<ServiceName>().unwrap();
        let domain = |text: &str| text.parse::<TrustDomain>().unwrap();
        let mut known = ExportedDomains::default();
        let first = vec![
            (name("web.shop"), vec![domain("phx.mesh")]),
            (name("pay.shop"), vec![domain("lhr.mesh")]),
        ];
        assert!(merge_exports(&mut known, first.clone()));
        assert!(!merge_exports(&mut known, first));
        // A gateway that has just started has no exports yet.
        assert!(!merge_exports(&mut known, Vec::new()));
        assert!(merge_exports(&mut known, vec![(name("web.shop"), Vec::new())]));
        assert!(known[&name("web.shop")].is_empty());
        assert_eq!(known[&name("pay.shop")].len(), 1);
    }

    #[test]
    fn stored_entries_are_bounded() {
        let mut known = ExportedDomains::default();
        for round in 0..3 {
            let received =
                (0..700).map(|n| (format!("s{round}-{n}.shop").parse().unwrap(), Vec::new()));
            merge_exports(&mut known, received.collect());
        }
        assert_eq!(known.len(), MAX_SERVICES);
    }
}
