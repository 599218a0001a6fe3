//! What a sidecar knows about destinations outside the mesh, and its policies for them.
//!
//! The rules are in `causeway-policy`, and the pipeline is `outbound::intercept::outside_call`.

mod resolved_hosts;
mod stated_name;

pub(crate) use resolved_hosts::ResolvedHosts;
pub(crate) use stated_name::peek_stated_name;

use crate::config::OutsidePolicy;
use causeway_control::SharedEgressPolicies;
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
    refused_at: Mutex<BTreeMap<String, Instant>>,
}

impl EgressControl {
    pub(crate) fn new(outside: OutsidePolicy, hosts: ResolvedHosts) -> Self {
        Self { outside, hosts, policies: Default::default(), refused_at: Mutex::default() }
    }

    /// Resolves allowed names until `rules` allow `to`. The application may have its address from a
    /// cache or a hosts file.
    pub(crate) async fn find_names(&self, rules: EgressRules<'_>, to: &mut OutsideDestination) {
        let mut listed = rules.hosts(to.addr.port());
        let names: Vec<String> = match to.stated_name() {
            Some(name) => Vec::from_iter(listed.any(|it| it.covers(name)).then(|| name.to_owned())),
            None => listed
                .filter(|it| it.wildcard_suffix().is_none())
                .map(ToString::to_string)
                .collect(),
        };
        let lookups = futures_util::stream::iter(names).map(|name| self.hosts.resolve(name));
        let mut lookups = lookups.buffer_unordered(CONCURRENT_LOOKUPS);
        let search = async {
            while rules.decide(to) == EgressVerdict::Refused && lookups.next().await.is_some() {
                to.names = self.hosts.names(to.addr.ip());
            }
        };
        let _ = tokio::time::timeout(LOOKUP_TIMEOUT, search).await;
    }

    /// Remembers that `rules` have refused `to`, and says why.
    pub(crate) fn refuse(&self, rules: EgressRules<'_>, to: &OutsideDestination) -> String {
        let (mut recent, host) =
            (self.refused_at.lock(), format!("{} port {}", to.host(), to.addr.port()));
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
    let policies: Vec<_> = rules.counted().take(MAX_NAMED).map(|it| it.0.to_string()).collect();
    let (policies, host, port) = (policies.join(", "), to.host(), to.addr.port());
    let other = to.stated_name().filter(|name| *name != host);
    let other = other.map(|name| format!(", which DNS has not returned for {name:?}"));
    format!(
        "egress policy {policies} does not allow port {port} of {host}{}",
        other.unwrap_or_default()
    )
}
