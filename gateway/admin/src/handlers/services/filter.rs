//! Filters for service queries.

use super::pattern::ServiceNamePattern;
use crate::error::ApiError;
use crate::extract::{parse_field, parse_optional_field};
use crate::scope::NamespaceScope;
use causeway_api::{OfferHealth, OfferInfo, OfferOrigin, ServiceInfo, ServiceQuery};
use causeway_model::{ClusterName, Label, ServiceName, ServicePort};

/// Selects services whose name matches and that have at least one matching offer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct ServiceFilter {
    /// `None` if no name can match.
    pub(super) names: Option<ServiceNamePattern>,
    region: Option<String>,
    zone: Option<String>,
    cluster: Option<ClusterName>,
    health: Option<OfferHealth>,
    stale: bool,
    origin: Option<OfferOrigin>,
    port: Option<PortFilter>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PortFilter {
    Number(u16),
    /// Port and protocol, formatted as in an offer.
    Exact(String),
}

impl ServiceFilter {
    pub(super) fn from_query(query: &ServiceQuery) -> Result<Self, ApiError> {
        let pattern: ServiceNamePattern =
            parse_optional_field("name", query.name.as_deref())?.unwrap_or_default();
        let namespace: Option<Label> =
            parse_optional_field("namespace", query.namespace.as_deref())?;
        Ok(Self {
            names: match namespace {
                Some(namespace) => pattern.within(&namespace),
                None => Some(pattern),
            },
            region: query.region.clone(),
            zone: query.zone.clone(),
            cluster: parse_optional_field("cluster", query.cluster.as_deref())?,
            health: query.health,
            stale: query.stale,
            origin: query.origin,
            port: query.port.as_deref().map(port).transpose()?,
        })
    }

    pub(super) fn limited_to(self, scope: &NamespaceScope) -> Self {
        Self { names: self.names.map(|pattern| pattern.limited_to(scope)), ..self }
    }

    /// Whether `name` matches the name pattern.
    pub(super) fn names(&self, name: &ServiceName) -> bool {
        self.names.as_ref().is_some_and(|pattern| pattern.matches(name))
    }

    /// Whether `service` matches the offer filters. The name is not checked.
    pub(super) fn matches(&self, service: &ServiceInfo) -> bool {
        self.has_no_offer_filter() || service.offers.iter().any(|offer| self.matches_offer(offer))
    }

    fn has_no_offer_filter(&self) -> bool {
        *self == Self { names: self.names.clone(), ..Self::default() }
    }

    fn matches_offer(&self, offer: &OfferInfo) -> bool {
        let is = |wanted: &Option<String>, found: &str| {
            wanted.as_ref().is_none_or(|wanted| wanted == found)
        };
        is(&self.region, &offer.region)
            && self.zone.as_ref().is_none_or(|zone| offer.zones.contains(zone))
            && self.cluster.as_ref().is_none_or(|cluster| cluster.as_str() == offer.cluster)
            && self.health.is_none_or(|health| health == health_of(offer))
            && (!self.stale || offer.stale_for.is_some())
            && self.origin.is_none_or(|origin| offer.origin == origin)
            && self
                .port
                .as_ref()
                .is_none_or(|port| offer.ports.iter().any(|found| port.matches(found)))
    }
}

impl PortFilter {
    fn matches(&self, found: &str) -> bool {
        match self {
            Self::Number(port) => {
                found.split('/').next().and_then(|text| text.parse().ok()) == Some(*port)
            }
            Self::Exact(port) => port == found,
        }
    }
}

fn port(text: &str) -> Result<PortFilter, ApiError> {
    let parsed: ServicePort = parse_field("port", text)?;
    Ok(if text.contains('/') {
        PortFilter::Exact(parsed.to_string())
    } else {
        PortFilter::Number(parsed.port)
    })
}

fn health_of(offer: &OfferInfo) -> OfferHealth {
    match (offer.healthy, offer.total) {
        (_, 0) => OfferHealth::None,
        (0, _) => OfferHealth::Unhealthy,
        _ => OfferHealth::Healthy,
    }
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::{offer, service};
    use super::*;

    fn selects(query: &ServiceQuery, service: &ServiceInfo) -> bool {
        ServiceFilter::from_query(query).unwrap().matches(service)
    }

    #[test]
    fn names_ports_and_clusters_are_checked() {
        let field =
            |query: ServiceQuery| ServiceFilter::from_query(&query).unwrap_err().problem.message;
        let query = ServiceQuery::default;
        assert!(field(ServiceQuery { name: Some("A.b".into()), ..query() }).starts_with("name: "));
        assert!(
            field(ServiceQuery { namespace: Some("a.b".into()), ..query() })
                .starts_with("namespace: ")
        );
        assert!(
            field(ServiceQuery { cluster: Some("A".into()), ..query() }).starts_with("cluster: ")
        );
        assert!(field(ServiceQuery { port: Some("0".into()), ..query() }).starts_with("port: "));
    }

    #[test]
    fn one_offer_must_match_all_filters() {
        let both = service("a.b", vec![offer("iad", "us-ashburn-1"), offer("phx", "us-phoenix-1")]);
        let query = |region: Option<&str>, cluster: Option<&str>| ServiceQuery {
            region: region.map(str::to_owned),
            cluster: cluster.map(str::to_owned),
            ..ServiceQuery::default()
        };
        for (region, cluster, expected) in [
            (None, None, true),
            (Some("us-phoenix-1"), None, true),
            (None, Some("iad"), true),
            (Some("us-phoenix-1"), Some("phx"), true),
            (Some("us-phoenix-1"), Some("iad"), false),
            (Some("eu-frankfurt-1"), None, false),
        ] {
            assert_eq!(selects(&query(region, cluster), &both), expected, "{region:?} {cluster:?}");
        }
        let none = service("a.b", Vec::new());
        assert!(
            selects(&ServiceQuery::default(), &none) && !selects(&query(None, Some("iad")), &none)
        );
    }

    #[test]
    fn health_staleness_origin_zone_and_port() {
        let with = |healthy, total| OfferInfo { healthy, total, ..offer("phx", "r") };
        let of = |offer: OfferInfo| service("a.b", vec![offer]);
        let health = |health| ServiceQuery { health: Some(health), ..ServiceQuery::default() };
        for (found, healthy, total) in [
            (OfferHealth::Healthy, 1, 2),
            (OfferHealth::Unhealthy, 0, 2),
            (OfferHealth::None, 0, 0),
        ] {
            for asked in [OfferHealth::Healthy, OfferHealth::Unhealthy, OfferHealth::None] {
                assert_eq!(selects(&health(asked), &of(with(healthy, total))), asked == found);
            }
        }
        let stale = ServiceQuery { stale: true, ..ServiceQuery::default() };
        assert!(!selects(&stale, &of(with(1, 1))));
        assert!(selects(&stale, &of(OfferInfo { stale_for: Some(0), ..with(1, 1) })));
        let origin = |origin| ServiceQuery { origin: Some(origin), ..ServiceQuery::default() };
        assert!(
            selects(&origin(OfferOrigin::Imported), &of(with(1, 1)))
                && !selects(&origin(OfferOrigin::Local), &of(with(1, 1)))
        );
        let zone = |zone: &str| ServiceQuery { zone: Some(zone.into()), ..ServiceQuery::default() };
        assert!(
            selects(&zone("AD-1"), &of(with(1, 1))) && !selects(&zone("AD-2"), &of(with(1, 1)))
        );
        for (port, expected) in [("80", true), ("80/tcp", true), ("80/http", false), ("8", false)] {
            let query = ServiceQuery { port: Some(port.into()), ..ServiceQuery::default() };
            assert_eq!(selects(&query, &of(with(1, 1))), expected, "{port}");
        }
    }
}
