//! What a sidecar knows about destinations outside the mesh, and its policies for them.
//!
//! The rules are in `causeway-policy`, and the pipeline is `outbound::intercept::outside_call`.

mod exits;
mod resolved_hosts;

pub(crate) use exits::closed_exits;
pub(crate) use resolved_hosts::ResolvedHosts;

use crate::config::OutsidePolicy;
use causeway_control::SharedEgressPolicies;
use causeway_dns::ClusterIpLookup;
use causeway_policy::{EgressRules, EgressVerdict, OutsideDestination};
use futures_util::StreamExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long a connection may wait for lookups, and how many run at once.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(2);
const CONCURRENT_LOOKUPS: usize = 8;
/// How long a refusal counts as a problem, and how many destinations are named.
const RECENT: Duration = Duration::from_secs(15);
const MAX_NAMED: usize = 4;

/// The state of egress control.
pub(crate) struct EgressControl {
    pub(crate) outside: OutsidePolicy,
    pub(crate) policies: SharedEgressPolicies,
    pub(crate) hosts: ResolvedHosts,
    pub(crate) cluster_dns: Option<ClusterIpLookup>,
    refused_at: Mutex<BTreeMap<String, Instant>>,
}

impl EgressControl {
    pub(crate) fn new(outside: OutsidePolicy, hosts: ResolvedHosts) -> Self {
        let (policies, refused_at) = Default::default();
        Self { outside, hosts, policies, cluster_dns: None, refused_at }
    }

    /// Resolves allowed names until `rules` allow `to`. The application may have its address from a
    /// cache or a hosts file.
    pub(crate) async fn find_names(&self, rules: EgressRules<'_>, to: &mut OutsideDestination) {
        if rules.decide(to) == EgressVerdict::Refused {
            let names = to.names_to_resolve(rules.hosts(to.addr.port()));
            self.resolve_while(EgressVerdict::Refused, rules, names, to).await;
        }
    }

    /// Resolves the hosts of rules with `via`, so that a wider rule does not bypass their exits.
    pub(crate) async fn find_exit(&self, rules: EgressRules<'_>, to: &mut OutsideDestination) {
        let names = to.names_to_resolve(rules.exit_hosts(to.addr.port()));
        if !names.is_empty() {
            self.resolve_while(EgressVerdict::Allowed, rules, names, to).await;
        }
    }

    /// Adds those of `names` that have its address to `to`, until the verdict changes. Keeps the
    /// other names, because a connection may outlive their records.
    async fn resolve_while(
        &self,
        verdict: EgressVerdict<'_>,
        rules: EgressRules<'_>,
        names: Vec<String>,
        to: &mut OutsideDestination,
    ) {
        let lookups = futures_util::stream::iter(names).map(|name| async move {
            self.hosts.resolve(&name, self.cluster_dns.as_ref()).await;
            name
        });
        let mut lookups = lookups.buffer_unordered(CONCURRENT_LOOKUPS);
        let search = async {
            while rules.decide(to) == verdict
                && let Some(name) = lookups.next().await
            {
                let mut known = self.hosts.names(to.addr.ip()).into_iter();
                if let Some(found) = known.find(|known| **known == *name) {
                    to.names.insert(0, found);
                }
            }
        };
        if let Err(error) = tokio::time::timeout(LOOKUP_TIMEOUT, search).await {
            tracing::debug!(%error, "deciding without the remaining DNS answers");
        }
    }

    /// Remembers that `rules` have refused `to`, and says why.
    pub(crate) fn refuse(&self, rules: EgressRules<'_>, to: &OutsideDestination) -> String {
        let mut recent = self.refused_at.lock();
        let host = format!("{} port {}", to.host(), to.addr.port());
        if recent.len() < MAX_NAMED || recent.contains_key(&host) {
            recent.insert(host, Instant::now());
        }
        denial_text(rules, to)
    }

    pub(crate) fn recent_refusals(&self) -> Option<String> {
        let mut recent = self.refused_at.lock();
        recent.retain(|_, at| at.elapsed() < RECENT);
        let hosts: Vec<&str> = recent.keys().map(String::as_str).collect();
        (!hosts.is_empty()).then(|| format!("no egress policy allows {}", hosts.join(", ")))
    }
}

/// Why `rules` refuse `to`.
pub(crate) fn denial_text(rules: EgressRules<'_>, to: &OutsideDestination) -> String {
    let policies: Vec<_> = rules.refusing(to).take(MAX_NAMED).map(ToString::to_string).collect();
    let policies = policies.join(", ");
    let host = to.host();
    let port = to.addr.port();
    let other = to.stated_name().filter(|name| *name != host);
    let other = other.map(|name| format!(", which DNS has not returned for {name:?}"));
    format!(
        "egress policy {policies} does not allow port {port} of {host}{}",
        other.unwrap_or_default()
    )
}
