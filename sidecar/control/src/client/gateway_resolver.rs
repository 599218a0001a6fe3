//! Resolves gateway host names and passes the addresses to the overlay.
//!
//! An unresponsive gateway may come back at another address, so its name is soon resolved again. An
//! address that responds stays in use regardless of DNS.

mod schedule;

use super::shared_state::ClientState;
use causeway_model::{GatewayFacts, HostPort};
use causeway_runtime::clock::next_tick;
use causeway_transport::tunnel::resolve_gateway;
use causeway_transport::{GatewayPathStatus, MAX_ADDRESSES, OverlayGateway};
use schedule::{GatewayLiveness, ResolveSchedule};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;

/// How often to check whether a lookup is due.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// The same while all addresses respond.
const SETTLED_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for one DNS lookup.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);

/// The last resolved addresses of each host name.
#[derive(Debug, Default)]
struct GatewayAddressCache {
    by_host: BTreeMap<HostPort, Vec<SocketAddr>>,
}

/// Keeps the overlay's gateways up to date until `token` is cancelled.
pub(super) async fn run(shared: Arc<ClientState>, token: CancellationToken) {
    let mut gateways = shared.config.published.gateways.subscribe();
    let mut paths = shared.overlay.gateway_changes();
    let mut placement = shared.addresses.placement();
    let mut near = Vec::new();
    let mut cache = GatewayAddressCache::default();
    let mut last = Vec::new();
    let mut schedule = ResolveSchedule::default();
    loop {
        let facts = gateways.borrow_and_update().clone();
        if std::mem::replace(&mut near, shared.workload.near_gateways(&facts)) != near {
            shared.overlay.set_near_gateways(near.clone());
        }
        // pass on literal addresses first: the DNS server may only be reachable through the mesh
        update_overlay(&shared, cache.targets(&facts, &shared.overlay.gateways()), &mut last);
        let named = cache.retain_current(&facts);
        if named
            && schedule.is_due(
                Instant::now(),
                GatewayLiveness::from_statuses(&shared.overlay.gateways()),
                rand::random(),
            )
        {
            let resolved = cache.refresh(&facts).await;
            schedule.on_resolved(Instant::now(), resolved);
            update_overlay(&shared, cache.targets(&facts, &shared.overlay.gateways()), &mut last);
        }
        let is_settled = shared.overlay.has_live_gateway()
            && shared.overlay.gateways().iter().all(|path| path.alive);
        let poll = async {
            match named {
                true if is_settled => next_tick(SETTLED_POLL_INTERVAL).await,
                true => tokio::time::sleep(POLL_INTERVAL).await,
                false => std::future::pending().await,
            }
        };
        tokio::select! {
            () = token.cancelled() => return,
            // cannot fail: the shared state owns the sender
            _ = gateways.changed() => schedule.reset(),
            _ = placement.changed() => {}
            _ = paths.changed(), if named => {}
            () = poll => {}
        }
    }
}

fn update_overlay(
    shared: &ClientState,
    targets: Vec<OverlayGateway>,
    last: &mut Vec<OverlayGateway>,
) {
    if !targets.is_empty() && targets != *last {
        tracing::debug!(gateways = targets.len(), "overlay gateways changed");
        shared.overlay.set_gateways(targets.clone());
        *last = targets;
    }
}

/// Whether all names were resolved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ResolveOutcome {
    All,
    Partial,
}

/// The host names among the gateway addresses.
fn names(facts: &[GatewayFacts]) -> BTreeSet<HostPort> {
    let hosts = facts.iter().flat_map(|gateway| &gateway.cluster_addrs);
    hosts.filter(|host| host.socket_addr().is_none()).cloned().collect()
}

impl GatewayAddressCache {
    /// Drops names that are not in `facts`. Returns whether `facts` contains any names.
    fn retain_current(&mut self, facts: &[GatewayFacts]) -> bool {
        let names = names(facts);
        self.by_host.retain(|host, _| names.contains(host));
        !names.is_empty()
    }

    /// Resolves the names in `facts`. A name that fails keeps its previous addresses.
    async fn refresh(&mut self, facts: &[GatewayFacts]) -> ResolveOutcome {
        let mut resolving = JoinSet::new();
        for host in names(facts) {
            resolving.spawn(async move {
                let outcome = tokio::time::timeout(RESOLVE_TIMEOUT, resolve_gateway(&host)).await;
                let outcome = outcome.unwrap_or_else(|_| {
                    Err(std::io::Error::other(format!(
                        "cannot resolve {host} within {RESOLVE_TIMEOUT:?}"
                    )))
                });
                (host, outcome)
            });
        }
        let mut all = true;
        while let Some(ended) = resolving.join_next().await {
            let Ok((host, outcome)) = ended else { continue };
            all &= self.record(host, outcome);
        }
        if all { ResolveOutcome::All } else { ResolveOutcome::Partial }
    }

    /// Records the result of a lookup and returns whether it succeeded.
    fn record(&mut self, host: HostPort, outcome: std::io::Result<Vec<SocketAddr>>) -> bool {
        match outcome {
            Ok(mut addrs) if !addrs.is_empty() => {
                // DNS servers rotate their answers, which is not a change
                addrs.sort_unstable();
                addrs.dedup();
                self.by_host.insert(host, addrs);
                true
            }
            Ok(_) => false,
            Err(error) => {
                let kept = self.by_host.contains_key(&host);
                tracing::warn!(%error, kept, "cannot resolve a gateway's name, retrying");
                false
            }
        }
    }

    /// The known addresses of each gateway, best first.
    ///
    /// Only a few are used, so the first address of every host comes before the second of any. An
    /// address that is alive in `statuses` is kept unless it now belongs to another gateway.
    fn targets(
        &self,
        facts: &[GatewayFacts],
        statuses: &[GatewayPathStatus],
    ) -> Vec<OverlayGateway> {
        let addrs = |gateway: &GatewayFacts| {
            let by_host = |host: &HostPort| {
                let known = self.by_host.get(host).into_iter().flatten().copied();
                host.socket_addr().into_iter().chain(known).enumerate().collect::<Vec<_>>()
            };
            let mut known: Vec<(usize, SocketAddr)> =
                gateway.cluster_addrs.iter().flat_map(by_host).collect();
            known.sort_by_key(|(position, _)| *position);
            let mut addrs: Vec<SocketAddr> = Vec::new();
            for (_, addr) in known {
                if !addrs.contains(&addr) {
                    addrs.push(addr);
                }
            }
            OverlayGateway { node: gateway.node, addrs }
        };
        let mut targets: Vec<OverlayGateway> = facts.iter().map(addrs).collect();
        for status in statuses.iter().filter(|status| status.alive) {
            let listed = targets.iter().any(|target| target.addrs.contains(&status.addr));
            if let Some(target) =
                targets.iter_mut().find(|target| target.node == status.node && !listed)
            {
                target.addrs.insert(target.addrs.len().min(MAX_ADDRESSES - 1), status.addr);
            }
        }
        targets.retain(|target| !target.addrs.is_empty());
        targets
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_model::{GatewayRole, Locality, NodeId};

    fn gateway(node: u64, addrs: &[&str]) -> GatewayFacts {
        GatewayFacts {
            node: NodeId(node),
            role: GatewayRole::Gateway,
            locality: Locality { region: "r".to_owned(), zone: "z".to_owned() },
            cluster_addrs: addrs.iter().map(|addr| addr.parse().unwrap()).collect(),
            link_addrs: Vec::new(),
        }
    }

    fn addrs(addrs: &[&str]) -> Vec<SocketAddr> {
        addrs.iter().map(|addr| addr.parse().unwrap()).collect()
    }

    fn answers(node: u64, addr: &str, alive: bool) -> GatewayPathStatus {
        GatewayPathStatus {
            over_tcp: false,
            node: NodeId(node),
            addr: addr.parse().unwrap(),
            alive,
            generation: 0,
            cookie: [0; 16],
            srtt: None,
            loss: 0.0,
            last_answer: None,
        }
    }

    #[test]
    fn addresses_need_no_resolver() {
        let mut cache = GatewayAddressCache::default();
        let facts = [gateway(1, &["10.0.0.1:7443", "10.0.0.2:7443", "10.0.0.1:7443"])];
        let target =
            OverlayGateway { node: NodeId(1), addrs: addrs(&["10.0.0.1:7443", "10.0.0.2:7443"]) };
        assert_eq!(cache.targets(&facts, &[]), [target]);
        assert!(!cache.retain_current(&facts));
    }

    #[test]
    fn a_name_that_stops_resolving_keeps_its_addresses() {
        let mut cache = GatewayAddressCache::default();
        let host = "gw.example.org:7443";
        let facts = [gateway(1, &["gw.example.org:7443"])];
        assert!(cache.targets(&facts, &[]).is_empty(), "nothing is known yet");
        assert!(
            cache.record(host.parse().unwrap(), Ok(addrs(&["10.0.0.2:7443", "10.0.0.1:7443"])))
        );
        let known = cache.targets(&facts, &[]);
        assert_eq!(known[0].addrs, addrs(&["10.0.0.1:7443", "10.0.0.2:7443"]));
        assert!(!cache.record(host.parse().unwrap(), Err(std::io::Error::other("no resolver"))));
        assert!(!cache.record(host.parse().unwrap(), Ok(Vec::new())));
        assert_eq!(cache.targets(&facts, &[]), known);
        assert!(
            cache.record(host.parse().unwrap(), Ok(addrs(&["10.0.0.1:7443", "10.0.0.2:7443"])))
        );
        assert_eq!(cache.targets(&facts, &[]), known, "another order is no change");
        assert!(cache.retain_current(&facts) && !cache.by_host.is_empty());
        assert!(!cache.retain_current(&[]) && cache.by_host.is_empty());
    }

    #[test]
    fn a_responsive_address_stays_until_another_gateway_has_it() {
        let cache = GatewayAddressCache::default();
        let statuses = [
            answers(1, "10.0.0.1:7443", true),
            answers(1, "10.0.0.9:7443", false),
            answers(2, "10.0.0.2:7443", true),
            answers(3, "10.0.0.3:7443", true),
        ];
        let facts =
            [gateway(1, &["10.0.0.5:7443"]), gateway(2, &[]), gateway(4, &["10.0.0.3:7443"])];
        let targets = cache.targets(&facts, &statuses);
        let found: Vec<_> =
            targets.into_iter().map(|target| (target.node.0, target.addrs)).collect();
        let one = addrs(&["10.0.0.5:7443", "10.0.0.1:7443"]);
        assert_eq!(
            found,
            [(1, one), (2, addrs(&["10.0.0.2:7443"])), (4, addrs(&["10.0.0.3:7443"]))]
        );
    }

    #[test]
    fn one_name_does_not_displace_other_hosts_or_responsive_addresses() {
        let mut cache = GatewayAddressCache::default();
        let many = addrs(&["10.0.0.1:1", "10.0.0.2:1", "10.0.0.3:1", "10.0.0.4:1", "10.0.0.5:1"]);
        assert!(cache.record("gw.example.org:1".parse().unwrap(), Ok(many)));
        let facts = [gateway(1, &["gw.example.org:1", "10.0.0.9:1"])];
        let targets = cache.targets(&facts, &[answers(1, "10.0.0.8:1", true)]);
        let used = &targets[0].addrs[..MAX_ADDRESSES];
        assert_eq!(used, addrs(&["10.0.0.1:1", "10.0.0.9:1", "10.0.0.2:1", "10.0.0.8:1"]));
    }
}
