//! Flags and formatting shared by the commands that show traffic statistics.

pub(super) mod cells;
pub(super) mod tables;

use crate::api::{AdminRequest, LiveClient};
use crate::output;
use causeway_api::stats::{ServiceStats, StatsResponse};
use causeway_model::{ClusterName, Label, ServiceName};
use causeway_runtime::ConfigDuration;
use causeway_runtime::suggest::{closest_name, did_you_mean};
use cells::TrafficState;
use std::ops::RangeInclusive;

/// The windows that gateways keep, in seconds.
const WINDOWS: RangeInclusive<u32> = 2..=3600;

/// A parser for a duration of whole seconds in `allowed`.
pub(super) fn seconds_in(
    allowed: RangeInclusive<u32>,
) -> impl Fn(&str) -> Result<u32, String> + Clone {
    move |text| {
        let whole = text.parse::<ConfigDuration>().ok().filter(|time| time.subsec_nanos() == 0);
        let seconds = whole.and_then(|time| u32::try_from(time.as_secs()).ok());
        seconds.filter(|seconds| allowed.contains(seconds)).ok_or_else(|| {
            let [low, high] =
                [allowed.start(), allowed.end()].map(|s| output::duration((*s).into()));
            format!("expected whole seconds from {low} to {high}, with a unit")
        })
    }
}

/// Parses `--window`.
pub(super) fn window(text: &str) -> Result<u32, String> {
    seconds_in(WINDOWS)(text)
}

/// Flags that select services.
#[derive(Debug, Default, clap::Args)]
pub(super) struct TrafficFilter {
    /// Only services in this namespace
    #[arg(short = 'n', long, value_name = "NAMESPACE")]
    namespace: Option<Label>,
    /// Only services in this cluster
    #[arg(long, value_name = "CLUSTER")]
    cluster: Option<ClusterName>,
}

impl TrafficFilter {
    /// A request for `path` with these filters.
    pub(super) fn request(&self, path: &str, window: u32) -> AdminRequest {
        AdminRequest::get(path)
            .query("window", Some(&window.to_string()))
            .query("namespace", self.namespace.as_ref().map(Label::as_str))
            .query("cluster", self.cluster.as_ref().map(ClusterName::as_str))
    }

    /// Warns about the names in these filters and in `service` that the gateway does not know.
    pub(super) fn warn_of_unknown_names(&self, api: &LiveClient, service: Option<&ServiceName>) {
        if self.namespace.is_none() && self.cluster.is_none() && service.is_none() {
            return;
        }
        let Ok(all) = api.get::<StatsResponse>(&AdminRequest::get("/v1/stats")) else { return };
        let services = || all.services.iter().map(|stats| stats.service.as_str());
        let namespaces = services().filter_map(|name| Some(name.split_once('.')?.1));
        let clusters = all.clusters.iter().map(|stats| stats.cluster.as_str());
        warn_if_unknown("service", service, &services().collect::<Vec<_>>());
        warn_if_unknown("namespace", self.namespace.as_ref(), &namespaces.collect::<Vec<_>>());
        warn_if_unknown("cluster", self.cluster.as_ref(), &clusters.collect::<Vec<_>>());
    }
}

fn warn_if_unknown(noun: &str, name: Option<&impl ToString>, known: &[&str]) {
    if let Some(name) = name.map(ToString::to_string).filter(|name| !known.contains(&&**name)) {
        let suggestion = did_you_mean(closest_name(&name, known.iter().copied()));
        output::warn(&format!("there is no {noun} {name:?}{suggestion}"));
    }
}

/// The order of services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum TrafficOrder {
    /// Failing and slow services first, then the busiest
    #[default]
    State,
    /// By name
    Name,
    /// Highest rate first
    Rate,
    /// Lowest success rate first
    Success,
    /// Highest median latency first
    P50,
    /// Highest 95th percentile first
    P95,
    /// Highest 99th percentile first
    P99,
}

impl TrafficOrder {
    /// Sorts `services`. Equal ones keep the gateway's order, which is by name.
    pub(super) fn sort(self, services: &mut [ServiceStats]) {
        let key = |stats: &ServiceStats| {
            let traffic = &stats.traffic;
            let value = match self {
                Self::Name => None,
                Self::State | Self::Rate => Some(-cells::per_second(traffic)),
                Self::Success => traffic.success_ratio,
                Self::P50 => traffic.p50_ms.map(|ms| -ms),
                Self::P95 => traffic.p95_ms.map(|ms| -ms),
                Self::P99 => traffic.p99_ms.map(|ms| -ms),
            };
            let state = (self == Self::State).then(|| TrafficState::of_service(stats));
            (state, value.unwrap_or(f64::INFINITY))
        };
        services.sort_by(|a, b| {
            let (a, b) = (key(a), key(b));
            a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))
        });
    }
}
