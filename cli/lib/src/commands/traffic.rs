//! Flags and formatting shared by the commands that show traffic statistics.

pub(super) mod cells;
pub(super) mod locality;
pub(super) mod tables;

use crate::api::{AdminRequest, LiveClient};
use crate::output;
use causeway_api::stats::{ServiceStats, StatsResponse};
use causeway_model::{ClusterName, Label};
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
#[derive(Debug, clap::Args)]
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

    /// Warns if no service is in the namespace. The gateway refuses other unknown names.
    pub(super) fn warn_of_unknown_namespace(&self, api: &LiveClient) {
        self.namespace.iter().for_each(|name| warn_of_unknown_namespace(api, name.as_str()));
    }

    pub(super) fn is_empty(&self) -> bool {
        self.namespace.is_none() && self.cluster.is_none()
    }
}

pub(super) fn warn_of_unknown_namespace(api: &LiveClient, name: &str) {
    let Ok(all) = api.get::<StatsResponse>(&AdminRequest::get("/v1/stats")) else { return };
    let known = all.services.iter().filter_map(|stats| Some(stats.service.split_once('.')?.1));
    if !known.clone().any(|known| known == name) {
        let suggestion = did_you_mean(closest_name(name, known));
        output::warn(&format!("there is no namespace {name:?}{suggestion}"));
    }
}

/// The order of services.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub(super) enum TrafficOrder {
    /// Services with problems first, then the busiest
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
            let a = key(a);
            let b = key(b);
            a.0.cmp(&b.0).then(a.1.total_cmp(&b.1))
        });
    }
}
