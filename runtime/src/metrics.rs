//! The process's metrics registry, encoded as OpenMetrics or in the Prometheus text format.
//!
//! Provides the `causeway` prefix, the standard `process_*` metrics and `causeway_build_info`. Each
//! component defines its own metrics struct and registers it here.

mod metric_set;
mod process;
mod text_format;

pub(crate) use text_format::prefers_text;

use process::ProcessCollector;
use prometheus_client::encoding::text::{encode_eof, encode_registry};
use prometheus_client::metrics::info::Info;
use prometheus_client::registry::Registry;
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use text_format::TextLineWriter;

/// The content type of [`Metrics::encode`].
pub const CONTENT_TYPE: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";
/// The content type of [`Metrics::encode_text`].
pub const TEXT_CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The metrics of this process. Clones are handles to the same registry.
#[derive(Clone)]
pub struct Metrics {
    registries: Arc<Mutex<MetricRegistries>>,
}

struct MetricRegistries {
    /// Standard metric names, which have no prefix.
    standard: Registry,
    prefixed: Registry,
}

impl Default for Metrics {
    fn default() -> Self {
        Self::new()
    }
}

impl Metrics {
    /// Creates a registry with the metrics that every process has.
    pub fn new() -> Self {
        let mut registries = MetricRegistries {
            standard: Registry::default(),
            prefixed: Registry::with_prefix("causeway"),
        };
        registries.standard.register_collector(Box::<ProcessCollector>::default());
        let build = Info::new(crate::release::labels());
        registries.prefixed.register("build", "Build information", build);
        Self { registries: Arc::new(Mutex::new(registries)) }
    }

    /// Registers metrics under the prefix `causeway`. Register each name only once, because
    /// Prometheus rejects duplicates. Using this `Metrics` inside `register` deadlocks.
    pub fn registry<R>(&self, register: impl FnOnce(&mut Registry) -> R) -> R {
        register(&mut self.lock().prefixed)
    }

    /// Registers metrics under the prefix `causeway_PREFIX`, as in [`Metrics::registry`].
    pub fn sub<R>(&self, prefix: &str, register: impl FnOnce(&mut Registry) -> R) -> R {
        register(self.lock().prefixed.sub_registry_with_prefix(prefix))
    }

    /// Registers metrics whose names another project defines, as in [`Metrics::registry`].
    pub fn unprefixed<R>(&self, register: impl FnOnce(&mut Registry) -> R) -> R {
        register(&mut self.lock().standard)
    }

    /// Encodes all metrics as [`TEXT_CONTENT_TYPE`].
    pub fn encode_text(&self) -> String {
        let mut text = String::new();
        self.for_each_text_line(|line| text.extend([line, "\n"]));
        text
    }

    /// Passes each line of [`Self::encode_text`] to `visit`, without keeping the text. `visit` runs
    /// while metrics are locked, so it must not block.
    pub fn for_each_text_line(&self, visit: impl FnMut(&str)) {
        self.write(&mut TextLineWriter::new(visit));
    }

    /// Encodes all metrics as [`CONTENT_TYPE`].
    pub fn encode(&self) -> String {
        let mut text = String::new();
        self.write(&mut text);
        text
    }

    fn write(&self, out: &mut impl fmt::Write) {
        let registries = self.lock();
        let encoded = encode_registry(out, &registries.standard)
            .and_then(|()| encode_registry(out, &registries.prefixed))
            .and_then(|()| encode_eof(out));
        if let Err(error) = encoded {
            // the writers cannot fail, so a metric did; the output then has no EOF marker
            tracing::error!(%error, "cannot encode a metric");
        }
    }

    fn lock(&self) -> MutexGuard<'_, MetricRegistries> {
        self.registries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for Metrics {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Metrics").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use prometheus_client::metrics::counter::Counter;
    use prometheus_client::metrics::gauge::Gauge;

    #[test]
    fn registered_metrics_carry_the_prefix() {
        let metrics = Metrics::new();
        let packets = Counter::<u64>::default();
        let up = Gauge::<i64>::default();
        metrics.sub("forwarder", |r| r.register("packets", "Packets forwarded", packets.clone()));
        metrics.registry(|r| r.register("up", "Always 1", up.clone()));
        packets.inc_by(3);
        up.set(1);
        let text = metrics.encode();
        assert!(text.contains("\ncauseway_forwarder_packets_total 3\n"), "{text}");
        assert!(text.contains("\ncauseway_up 1\n"), "{text}");
        assert!(
            text.contains(concat!(
                "causeway_build_info{version=\"",
                env!("CARGO_PKG_VERSION"),
                "\",commit=\"unknown\"} 1\n"
            )),
            "{text}"
        );
        assert!(text.ends_with("# EOF\n"), "{text}");
    }

    #[test]
    fn process_metrics_have_no_prefix() {
        let text = Metrics::new().encode();
        let value = |name: &str| -> f64 {
            let line = text
                .lines()
                .find(|line| line.starts_with(name) && line[name.len()..].starts_with(' '));
            line.unwrap_or_else(|| panic!("no {name} in {text}"))
                .rsplit(' ')
                .next()
                .unwrap()
                .parse()
                .unwrap()
        };
        assert!(value("process_resident_memory_bytes") > 1e6);
        assert!(value("process_virtual_memory_bytes") > value("process_resident_memory_bytes"));
        assert!(value("process_cpu_seconds_total") >= 0.0);
        assert!(value("process_cpu_wait_seconds_total") >= 0.0);
        assert!(value("process_open_fds") >= 3.0);
        assert!(value("process_max_fds") >= value("process_open_fds"));
        assert!(value("process_threads") >= 1.0);
        let now = crate::clock::since_epoch().as_secs_f64();
        let age = now - value("process_start_time_seconds");
        assert!((-2.0..3600.0).contains(&age), "{age}");
    }
}
