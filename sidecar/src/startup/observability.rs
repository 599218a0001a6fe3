//! Sets up the access log, traffic metrics and the OTLP export.

use super::error::SidecarError;
use crate::config::{AccessLogFormat, SidecarConfig};
use crate::metrics::SidecarMetrics;
use crate::trace::Tracer;
use causeway_control::ControlClient;
use causeway_otlp::{KeyValue, OtlpExporter};
use causeway_runtime::{LogFormat, Metrics, logs};
use causeway_transport::Overlay;

/// Applies the settings of the access log, and registers the metrics of traffic.
pub(super) fn configure(config: &SidecarConfig, metrics: &SidecarMetrics, all: &Metrics) {
    match config.access_log.format {
        Some(AccessLogFormat::Text) => logs::set_access_format(LogFormat::Text),
        Some(AccessLogFormat::Json) => logs::set_access_format(LogFormat::Json),
        Some(AccessLogFormat::Combined) | None => {}
    }
    metrics.access_log.configure(&config.access_log);
    logs::register_metrics(all);
    logs::queue_debug_lines();
    all.registry(|registry| metrics.register(registry));
    metrics.traffic.register(all, config.metrics_naming);
    metrics.traffic.set_description(config.description());
    metrics.traffic.set_report_paths(config.report_paths);
}

/// Starts exporting spans and metrics, if there is an OTLP endpoint.
///
/// # Errors
/// A file that the settings name is unusable.
pub(super) fn start_export(
    config: &SidecarConfig,
    control: &ControlClient,
    overlay: &Overlay,
    metrics: &SidecarMetrics,
    all: &Metrics,
) -> Result<Option<OtlpExporter>, SidecarError> {
    let exporter = OtlpExporter::start(&config.otlp, resource(control), all)?;
    if let Some(exporter) = &exporter {
        metrics.tracer.get_or_init(|| Tracer {
            sampler: config.sampler,
            spans: exporter.spans(),
            cluster: control.cluster().id,
            overlay: overlay.clone(),
            extra: Default::default(),
            skipped: metrics.proxy.spans_skipped.clone(),
        });
    }
    Ok(exporter)
}

/// Describes this workload to the collector.
fn resource(control: &ControlClient) -> Vec<KeyValue> {
    let identity = control.svid().current().id().clone();
    let locality = control.locality();
    let name = match identity.path().trim_start_matches('/').split('/').collect::<Vec<_>>()[..] {
        ["ns", namespace, "sa", account] => format!("{account}.{namespace}"),
        _ => identity.to_string(),
    };
    vec![
        KeyValue::new("service.name", name),
        KeyValue::new("service.instance.id", control.workload().to_string()),
        KeyValue::new("cloud.region", locality.region),
        KeyValue::new("cloud.availability_zone", locality.zone),
        KeyValue::new("causeway.cluster", control.cluster().name.to_string()),
        KeyValue::new("causeway.identity", identity.to_string()),
    ]
}
