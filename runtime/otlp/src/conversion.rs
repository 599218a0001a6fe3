//! Converts the registry's text format to OTLP metrics, and builds the parts that spans share.
//!
//! The registry has no other way to read its values. Names stay those of the Prometheus samples, so
//! the same queries work for both. Counters and histograms are cumulative.

use opentelemetry_proto::tonic::common::v1::{InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::metrics::v1::{
    AggregationTemporality, Gauge, Histogram, HistogramDataPoint, Metric, NumberDataPoint, Sum,
    metric::Data, number_data_point,
};
use opentelemetry_proto::tonic::resource::v1::Resource;
use std::time::Duration;

/// The times of all data points, in Unix nanoseconds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PointTimes {
    pub(crate) start: u64,
    pub(crate) now: u64,
}

/// One line of the text format.
struct SampleLine<'a> {
    name: &'a str,
    labels: Vec<(&'a str, String)>,
    value: f64,
}

/// Converts the text format line by line, to one metric per series.
pub(crate) struct SeriesReader {
    times: PointTimes,
    /// The name and description of the current family.
    family: Metric,
    kind: String,
    histogram: HistogramDataPoint,
}

impl SeriesReader {
    pub(crate) fn new(times: PointTimes) -> Self {
        let (family, kind, histogram) = Default::default();
        Self { times, family, kind, histogram }
    }

    /// Returns the series that `line` completes.
    pub(crate) fn read(&mut self, line: &str) -> Option<Metric> {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            self.family.description = rest.split_once(' ')?.1.to_owned();
            return None;
        }
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            let (name, kind) = rest.split_once(' ')?;
            self.family.name = name.to_owned();
            self.kind = kind.to_owned();
            return None;
        }
        let sample = SampleLine::parse(line)?;
        let times = self.times;
        let aggregation_temporality = AggregationTemporality::Cumulative.into();
        let data = match self.kind.as_str() {
            "histogram" => Data::Histogram(Histogram {
                data_points: vec![add_to_histogram(&mut self.histogram, sample, times)?],
                aggregation_temporality,
            }),
            "counter" => Data::Sum(Sum {
                data_points: vec![sample.into_point(times)],
                aggregation_temporality,
                is_monotonic: true,
            }),
            _ => Data::Gauge(Gauge { data_points: vec![sample.into_point(times)] }),
        };
        Some(Metric { data: Some(data), ..self.family.clone() })
    }
}

/// Joins neighbors with the same name.
pub(crate) fn merge(metrics: &mut Vec<Metric>) {
    metrics.dedup_by(|next, first| {
        match (&mut first.data, &mut next.data) {
            _ if first.name != next.name => return false,
            (Some(Data::Sum(a)), Some(Data::Sum(b))) => a.data_points.append(&mut b.data_points),
            (Some(Data::Gauge(a)), Some(Data::Gauge(b))) => {
                a.data_points.append(&mut b.data_points);
            }
            (Some(Data::Histogram(a)), Some(Data::Histogram(b))) => {
                a.data_points.append(&mut b.data_points);
            }
            _ => return false,
        }
        true
    });
}

/// Returns the point once it is complete. The encoder writes the bucket `+Inf` last.
fn add_to_histogram(
    point: &mut HistogramDataPoint,
    mut sample: SampleLine<'_>,
    times: PointTimes,
) -> Option<HistogramDataPoint> {
    if sample.name.ends_with("_sum") {
        point.sum = Some(sample.value);
    }
    let at = sample.labels.iter().position(|(key, _)| *key == "le")?;
    let bound: f64 = sample.labels.remove(at).1.parse().ok()?;
    #[expect(clippy::cast_possible_truncation, reason = "counts are whole numbers")]
    let cumulative = sample.value as u64;
    point.bucket_counts.push(cumulative.saturating_sub(point.count));
    point.count = point.count.max(cumulative);
    if bound.is_finite() {
        point.explicit_bounds.push(bound);
        return None;
    }
    Some(HistogramDataPoint {
        attributes: attributes(sample.labels),
        start_time_unix_nano: times.start,
        time_unix_nano: times.now,
        ..std::mem::take(point)
    })
}

impl<'a> SampleLine<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let (series, value) = line.rsplit_once(' ')?;
        let (name, mut rest) = series.split_once('{').unwrap_or((series, ""));
        let mut labels = Vec::new();
        while let Some((key, quoted)) = rest.split_once("=\"") {
            let (value, after) = unescape(quoted)?;
            labels.push((key.trim_start_matches(','), value));
            rest = after;
        }
        Some(Self { name, labels, value: value.parse().ok()? })
    }

    fn into_point(self, times: PointTimes) -> NumberDataPoint {
        NumberDataPoint {
            attributes: attributes(self.labels),
            start_time_unix_nano: times.start,
            time_unix_nano: times.now,
            value: Some(number_data_point::Value::AsDouble(self.value)),
            ..NumberDataPoint::default()
        }
    }
}

/// Reads up to the closing quote. Returns the value and the text after it.
fn unescape(quoted: &str) -> Option<(String, &str)> {
    let mut value = String::new();
    let mut chars = quoted.chars();
    loop {
        match chars.next()? {
            '"' => return Some((value, chars.as_str())),
            '\\' => value.push(chars.next().map(|next| if next == 'n' { '\n' } else { next })?),
            other => value.push(other),
        }
    }
}

/// Leaves out empty labels, which Prometheus treats as absent.
fn attributes(labels: Vec<(&str, String)>) -> Vec<KeyValue> {
    let present = labels.into_iter().filter(|(_, value)| !value.is_empty());
    present.map(|(key, value)| attribute(key, value.into())).collect()
}

pub(crate) fn resource(pairs: &[opentelemetry::KeyValue]) -> Resource {
    let attributes = pairs.iter().map(|pair| attribute(pair.key.as_str(), pair.value.clone()));
    Resource { attributes: attributes.collect(), ..Resource::default() }
}

pub(crate) fn scope() -> InstrumentationScope {
    InstrumentationScope { name: "causeway".into(), ..InstrumentationScope::default() }
}

pub(crate) fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn attribute(key: &str, value: opentelemetry::Value) -> KeyValue {
    KeyValue { key: key.to_owned(), value: Some(value.into()), ..KeyValue::default() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use causeway_runtime::Metrics;
    use prometheus_client::metrics::{counter::Counter, family::Family, histogram};
    use proptest::prelude::*;

    type Labels = [(&'static str, String); 1];

    fn converted(metrics: &Metrics, name: &str) -> Data {
        let mut reader = SeriesReader::new(PointTimes { start: 1, now: 2 });
        let mut all = Vec::new();
        metrics.for_each_text_line(|line| all.extend(reader.read(line)));
        merge(&mut all);
        all.into_iter().find(|metric| metric.name == name).unwrap().data.unwrap()
    }

    #[test]
    fn histograms_have_counts_per_bucket_and_series() {
        let family: Family<Labels, histogram::Histogram> =
            Family::new_with_constructor(|| histogram::Histogram::new([1.0, 2.0]));
        for (label, value) in [("a", 0.5), ("a", 0.5), ("a", 7.0), ("b", 1.5)] {
            family.get_or_create(&[("x", label.to_owned())]).observe(value);
        }
        let metrics = Metrics::new();
        metrics.registry(|registry| registry.register("h", "Help", family));
        let Data::Histogram(Histogram { mut data_points, .. }) = converted(&metrics, "causeway_h")
        else {
            panic!("not a histogram");
        };
        data_points.sort_by_key(|point| point.count);
        let [b, a] = &data_points[..] else { panic!("{data_points:?}") };
        assert_eq!((a.count, a.sum, &a.bucket_counts[..]), (3, Some(8.0), &[2, 0, 1][..]));
        assert_eq!((b.count, b.sum, &b.bucket_counts[..]), (1, Some(1.5), &[0, 1, 0][..]));
        assert_eq!(a.explicit_bounds, [1.0, 2.0]);
        assert_eq!(a.attributes, [attribute("x", "a".into())]);
        assert!(matches!(converted(&metrics, "causeway_build_info"), Data::Gauge(_)));
    }

    proptest! {
        #[test]
        fn any_label_value_survives(label in "[a\"\\\\\n\r ,={}#né]{1,12}", count: u32) {
            let family = Family::<Labels, Counter>::default();
            family.get_or_create(&[("x", label.clone())]).inc_by(count.into());
            let metrics = Metrics::new();
            metrics.registry(|registry| registry.register("c", "Help", family));
            let Data::Sum(sum) = converted(&metrics, "causeway_c_total") else { panic!("no sum") };
            let point = &sum.data_points[0];
            prop_assert_eq!(&point.attributes, &[attribute("x", label.into())]);
            prop_assert_eq!(point.value, Some(number_data_point::Value::AsDouble(count.into())));
        }
    }
}
