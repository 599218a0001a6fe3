//! Types for service queries, pages, details and watch events.

use crate::error::ApiWarning;
use crate::states::LinkState;
use causeway_model::{MaybeKnown, TextEnum};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::net::{Ipv4Addr, Ipv6Addr};

/// Query parameters of `/v1/services`. All offer filters must match the same offer.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ServiceQuery {
    /// `SERVICE.NAMESPACE`, or `SERVICE` in any namespace. `*` is a wildcard in either part:
    /// `pay*.shop`.
    pub name: Option<String>,
    /// Only those in this namespace.
    pub namespace: Option<String>,
    /// Only those with an offer in this region.
    pub region: Option<String>,
    /// Only those with an offer that has endpoints in this zone.
    pub zone: Option<String>,
    /// Only those with an offer from this cluster.
    pub cluster: Option<String>,
    /// Only those with an offer of this health.
    pub health: Option<OfferHealth>,
    /// Only those with an offer imported over a stale link.
    pub stale: bool,
    /// Only those with an offer of this origin.
    pub origin: Option<OfferOrigin>,
    /// Include services that have had no endpoint for a day. By default they are listed only when
    /// the query names one service or selects services without endpoints.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub idle: bool,
    /// Only those with this port: `80`, or `80/http` to match the protocol too.
    pub port: Option<String>,
    /// Sort order. Any order other than by name scans all services and returns a single page.
    pub sort: ServiceOrder,
    /// Page size. Defaults to 100; at most 1000.
    pub limit: Option<usize>,
    /// Start after this name, which need not exist.
    pub after: Option<String>,
    /// Stream changes after the initial snapshot.
    pub watch: bool,
    /// Resume a watch from this cursor, which may come from another gateway of the cluster.
    pub resume: Option<String>,
    /// With `resume`: send a full snapshot that is at least as new as the cursor. For clients that
    /// lost their cache.
    pub anew: bool,
}

/// Health of an offer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OfferHealth {
    /// At least one endpoint accepts new requests.
    Healthy,
    /// There are endpoints, but none accepts new requests.
    Unhealthy,
    /// There is no endpoint.
    None,
}

/// Where an offer comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum OfferOrigin {
    /// This cluster.
    Local,
    /// A linked cluster.
    Imported,
}

impl TextEnum for OfferOrigin {
    fn as_str(self) -> &'static str {
        match self {
            Self::Local => "local",
            Self::Imported => "imported",
        }
    }

    fn from_text(text: &str) -> Option<Self> {
        [Self::Local, Self::Imported].into_iter().find(|origin| origin.as_str() == text)
    }
}

/// Sort order of services. Ties are ordered by name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum ServiceOrder {
    /// By namespace, then name.
    #[default]
    Name,
    /// By the cluster of the nearest offer.
    Cluster,
    /// Fewest healthy endpoints first.
    Healthy,
    /// Longest-stale offer first.
    Stale,
}

/// Sort key of a service.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ServiceSortKey {
    rank: (u64, Reverse<u64>, String),
    namespace: String,
    service: String,
}

impl ServiceOrder {
    /// Returns the sort key of `service` in this order.
    pub fn key(self, service: &ServiceInfo) -> ServiceSortKey {
        let none = (0, Reverse(0), String::new());
        let rank = match self {
            Self::Name => none,
            Self::Cluster => (
                0,
                Reverse(0),
                service.offers.first().map(|o| o.cluster.clone()).unwrap_or_default(),
            ),
            Self::Healthy => {
                (service.offers.iter().map(|offer| u64::from(offer.healthy)).sum(), none.1, none.2)
            }
            // An offer that is stale for under a second still sorts before fresh ones.
            Self::Stale => {
                let stalest = service.offers.iter().filter_map(|offer| offer.stale_for).max();
                (0, Reverse(stalest.map_or(0, |age| age.saturating_add(1))), none.2)
            }
        };
        let (name, namespace) = service.name.split_once('.').unwrap_or((&service.name, ""));
        ServiceSortKey { rank, namespace: namespace.to_owned(), service: name.to_owned() }
    }
}

/// A page of services.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
pub struct ServicePage {
    /// The responding gateway.
    pub node: String,
    /// Registry revision of this page.
    pub revision: u64,
    /// Processing time, in microseconds.
    pub took_us: u64,
    /// Number of services scanned.
    pub looked_at: u64,
    /// Total number of matches; only known if the sort order required a full scan.
    pub matched: Option<u64>,
    /// The services, in the requested order.
    pub services: Vec<ServiceInfo>,
    /// Value of `after` for the next page; `None` on the last page. A page that hits the scan limit
    /// can be short and still have a next page.
    pub next: Option<String>,
    /// Number of services omitted because they have had no endpoint for a day.
    #[serde(default, skip_serializing_if = "is_zero")]
    pub idle: u64,
    /// Warnings about names in the request; only set on an empty page.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<ApiWarning>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde requires this signature")]
fn is_zero(number: &u64) -> bool {
    *number == 0
}

/// A watch event, sent as one JSON object per line.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(tag = "type", rename_all = "lowercase")]
pub enum ServiceEvent {
    /// Starts a full snapshot that ends at `synced`. Services that are not in it have been removed.
    Snapshot {
        /// The sending gateway.
        node: String,
        /// Its registry revision.
        revision: u64,
    },
    /// The following events are the changes since the given cursor.
    Resumed {
        /// The sending gateway.
        node: String,
        /// Its registry revision.
        revision: u64,
    },
    /// A service was added or changed.
    Set {
        /// The service.
        service: ServiceInfo,
    },
    /// A service was removed.
    Removed {
        /// Its name.
        name: String,
    },
    /// The initial state is complete; later events are changes.
    Synced {
        /// Registry revision.
        revision: u64,
    },
    /// A checkpoint. Pass the cursor as `resume` to continue from here.
    Cursor {
        /// Registry revision.
        revision: u64,
        /// The cursor.
        cursor: String,
    },
}

/// A service across all clusters.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceInfo {
    /// `SERVICE.NAMESPACE`
    pub name: String,
    /// Its offers, nearest first.
    pub offers: Vec<OfferInfo>,
}

impl ServiceInfo {
    /// Returns a copy with stale durations set to zero, so that it does not change over time alone.
    /// Stale offers stay marked as stale.
    #[must_use]
    pub fn without_ages(&self) -> Self {
        let mut state = self.clone();
        for offer in &mut state.offers {
            offer.stale_for = offer.stale_for.map(|_| 0);
        }
        state
    }
}

/// One cluster's offer of a service.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OfferInfo {
    /// The cluster.
    pub cluster: String,
    /// Its region.
    pub region: String,
    /// The zones that endpoints run in.
    pub zones: Vec<String>,
    /// `80/tcp` and so on.
    pub ports: Vec<String>,
    /// Number of endpoints that accept new requests.
    pub healthy: u32,
    /// Total number of endpoints.
    pub total: u32,
    /// `local` or `imported`.
    pub origin: MaybeKnown<OfferOrigin>,
    /// Export targets of a local offer; `*` means every linked cluster.
    pub exported_to: Vec<String>,
    /// The SPIFFE IDs that may serve it.
    pub identities: Vec<String>,
    /// How long the link it was imported over has been stale, in seconds.
    pub stale_for: Option<u64>,
    /// Endpoints known to this gateway; for an imported service, only those in use.
    pub endpoints: Vec<EndpointInfo>,
}

/// An endpoint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct EndpointInfo {
    /// Workload ID of the instance.
    pub workload: String,
    /// Its region.
    pub region: String,
    /// Its zone.
    pub zone: String,
    /// `healthy`, `draining` or `unhealthy`.
    pub health: String,
    /// Its weight.
    pub weight: u16,
}

/// Full details of a service, as seen by one gateway.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceDetail {
    /// `SERVICE.NAMESPACE`
    pub name: String,
    /// The responding gateway.
    pub node: String,
    /// Registry revision of this response.
    pub revision: u64,
    /// Processing time, in microseconds.
    pub took_us: u64,
    /// Virtual addresses allocated so far for the service and its cluster-pinned names.
    pub vips: Vec<ServiceVip>,
    /// Its offers, nearest first.
    pub offers: Vec<OfferDetail>,
    /// Offers that this cluster excludes.
    pub left_out: Vec<ExcludedOffer>,
}

/// The virtual address that applications use for a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceVip {
    /// `SERVICE.NAMESPACE`, or `SERVICE.NAMESPACE@CLUSTER` when it is pinned to a cluster.
    pub name: String,
    /// Its IPv4 address.
    pub v4: Ipv4Addr,
    /// Its IPv6 address.
    pub v6: Ipv6Addr,
}

/// An offer and the paths to its cluster.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct OfferDetail {
    /// The offer. A local offer lists up to 1,000 endpoints.
    #[serde(flatten)]
    pub offer: OfferInfo,
    /// The link it was imported over; `None` for a local offer.
    pub link: Option<ServiceLink>,
    /// The cluster's gateways, as seen from the responding gateway.
    pub gateways: Vec<PathGateway>,
}

/// The link that an offer was imported over.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct ServiceLink {
    /// `up`, `stale` (unresponsive) or `down` (no peer gateway responds).
    pub state: MaybeKnown<LinkState>,
    /// How long the link has been stale, in seconds.
    pub stale_for: Option<u64>,
    /// When the link was established, in Unix seconds.
    pub established_at: u64,
}

/// A gateway on the path to a cluster's endpoints.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct PathGateway {
    /// Node ID.
    pub node: String,
    /// Its address; `None` for the responding gateway.
    pub addr: Option<String>,
    /// Whether it responds to probes.
    pub answers: bool,
    /// Round-trip time, in microseconds.
    pub rtt_us: Option<u32>,
}

/// An offer that is excluded from its service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ExcludedOffer {
    /// The offering cluster.
    pub cluster: String,
    /// Stable, machine-readable code.
    pub reason: String,
    /// Explanation for the operator.
    pub why: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn service(name: &str, cluster: &str, healthy: u32, stale_for: Option<u64>) -> ServiceInfo {
        let offer = OfferInfo {
            cluster: cluster.into(),
            region: String::new(),
            zones: Vec::new(),
            ports: Vec::new(),
            healthy,
            total: healthy,
            origin: "imported".into(),
            exported_to: Vec::new(),
            identities: Vec::new(),
            stale_for,
            endpoints: Vec::new(),
        };
        ServiceInfo { name: name.into(), offers: vec![offer] }
    }

    #[test]
    fn the_worst_service_sorts_first_and_names_break_ties() {
        let mut services = [
            service("b.a", "phx", 3, None),
            service("a.b", "iad", 0, Some(0)),
            service("a.a", "fra", 3, Some(9)),
        ];
        let mut order = |by: ServiceOrder| {
            services.sort_by_key(|service| by.key(service));
            services.each_ref().map(|service| service.name.clone())
        };
        assert_eq!(
            order(ServiceOrder::Name),
            ["a.a", "b.a", "a.b"],
            "namespaces first, as pages are"
        );
        assert_eq!(order(ServiceOrder::Cluster), ["a.a", "a.b", "b.a"]);
        assert_eq!(order(ServiceOrder::Healthy), ["a.b", "a.a", "b.a"]);
        assert_eq!(order(ServiceOrder::Stale), ["a.a", "a.b", "b.a"]);
    }
}
