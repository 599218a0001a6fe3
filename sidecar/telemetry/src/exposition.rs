//! Encodes the tables as Prometheus metrics, at scrape time and without holding their lock.
//!
//! The encoder of `prometheus-client` escapes label values.

mod callers;
mod causeway;
mod istio;
mod labels;

pub(crate) use callers::CallerCollector;
pub(crate) use causeway::TrafficCollector;
pub(crate) use istio::IstioCollector;

use crate::histogram::{BucketCounts, BucketScale};
use prometheus_client::encoding::{DescriptorEncoder, EncodeLabelSet, NoLabelSet};
use prometheus_client::metrics::MetricType;
use std::fmt;

/// The labels of a series.
type SeriesLabels = Vec<(&'static str, String)>;

/// The name and help text of a metric.
type MetricHeading<'a> = (&'a str, &'a str);

/// Encodes a counter or gauge. Like a registered family, one without series is left out.
fn encode_values<L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): MetricHeading<'_>,
    kind: MetricType,
    series: impl IntoIterator<Item = (L, u64)>,
) -> fmt::Result {
    let mut series = series.into_iter().peekable();
    if series.peek().is_none() {
        return Ok(());
    }
    let is_gauge = matches!(kind, MetricType::Gauge);
    let mut family = encoder.encode_descriptor(name, help, None, kind)?;
    for (labels, value) in series {
        let mut metric = family.encode_family(&labels)?;
        if is_gauge {
            metric.encode_gauge(&i64::try_from(value).unwrap_or(i64::MAX))?;
        } else {
            metric.encode_counter::<NoLabelSet, u64, u64>(&value, None)?;
        }
    }
    Ok(())
}

/// Encodes a histogram, unless it has no series.
fn encode_histograms<'a, L: EncodeLabelSet>(
    encoder: &mut DescriptorEncoder<'_>,
    (name, help): MetricHeading<'_>,
    scale: &BucketScale,
    series: impl IntoIterator<Item = (L, &'a BucketCounts)>,
) -> fmt::Result {
    let mut series = series.into_iter().peekable();
    if series.peek().is_none() {
        return Ok(());
    }
    let mut family = encoder.encode_descriptor(name, help, None, MetricType::Histogram)?;
    for (labels, counts) in series {
        let sum = counts.sum(scale);
        let buckets = counts.buckets(scale);
        let mut metric = family.encode_family(&labels)?;
        metric.encode_histogram::<NoLabelSet>(sum, counts.count(), &buckets, None)?;
    }
    Ok(())
}
